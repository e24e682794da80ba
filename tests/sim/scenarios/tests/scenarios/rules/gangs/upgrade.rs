//! A gang that is created as soon as the cluster version allows it.

use std::time::{Duration, Instant};

use tests::patience::{eventually, seconds};
use tests::sim::scenario;
use tests::simulated;

use super::gang;
use crate::rules::{SOON, assert_elapsed};

#[test]
fn the_first_gang_after_an_upgrade_is_a_gang() {
    scenario(|| {
        let mut members = simulated::prepare(3);
        (0..2).for_each(|member| members.launch(member));
        members.launch_as(2, "new", &["--max-cluster-version", "1"], &[]);
        (0..3).for_each(|member| members.wait_ready(member));
        members.stop(2);
        members.restart(2);

        // `eventually` pauses for so long that the controllers would poll the version first.
        let (client, job, begun) = (members.admin(0, "default"), gang("first", 2, 1, "run=1h"), Instant::now());
        std::thread::sleep(seconds(8));
        while let Err(error) = client.try_create(&job) {
            assert!(begun.elapsed() < seconds(30), "{error:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
        // The old server's registration expires 15 seconds after its last renewal, which is at most five seconds old.
        assert_elapsed(begun, 9.0..18.0);
        let pod = eventually(SOON, || client.try_list("pods", "job-name=first")?.pop().ok_or("no Pod".to_owned()));
        assert_eq!(pod["spec"]["gang"]["minCount"], 2, "{pod}");
    });
}

#[test]
fn a_job_that_waits_through_an_upgrade_reports_why() {
    scenario(|| {
        let mut members = simulated::prepare(1);
        members.launch_as(0, "new", &["--max-cluster-version", "1"], &[]);
        members.wait_ready(0);
        members.stop(0);
        members.restart(0);
        members.wait_ready(0);
        // The old server's registration still holds the version back, and no node exists.
        let client = members.admin(0, "default");
        client.create(&tests::queue_fixture::job("stuck", "", 1).0);
        assert!(client.get("job", "stuck")["status"]["createdBy"].is_null(), "the version has risen already");
        client.wait_for("job", "stuck", seconds(40), |job| job["status"]["waiting"]["reason"] == "Unschedulable");
    });
}
