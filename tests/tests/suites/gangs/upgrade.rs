//! A gang that is created as soon as the cluster version allows it.

use std::time::{Duration, Instant};

use tests::patience::{eventually, seconds};
use tests::simulated;

use super::gang;

#[test]
fn the_first_gang_after_an_upgrade_is_a_gang() {
    let mut members = simulated::prepare(3);
    (0..2).for_each(|member| members.launch(member));
    members.launch_as(2, "new", &["--max-cluster-version", "1"], &[]);
    (0..3).for_each(|member| members.wait_ready(member));
    members.stop(2);
    members.restart(2);

    // `eventually` pauses for so long that the controllers would poll the version first.
    let (client, job, begun) = (members.admin(0, "default"), gang("first", 2, 1, "run=1h"), Instant::now());
    while let Err(error) = client.try_create(&job) {
        assert!(begun.elapsed() < seconds(120), "{error:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
    let pod = eventually(seconds(60), || client.try_list("pods", "job-name=first")?.pop().ok_or("no Pod".to_owned()));
    assert_eq!(pod["spec"]["gang"]["minCount"], 2, "{pod}");
}
