//! Each listing of the log archive waited in full for a server that accepted connections, but did not respond.

use std::thread::sleep;
use std::time::Instant;

use serde_json::json;
use tests::patience::seconds;
use tests::process::assert_has;
use tests::sim::scenario;
use tests::simulated::job;
use tests::team::Team;

#[test]
fn only_the_first_listing_waits_long_for_a_frozen_server() {
    scenario(|| {
        let mut team = Team::prepare(tests::joining::simulated());
        team.init("a", &[]);
        team.join_server("b", &[]);
        team.join_server("c", &[]);
        team.join_agent("n1", &[]);
        let client = team.admin_at("a");
        let mut printing = job("prints", "run=1s", json!({}));
        printing["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate-log"] = json!("result\n");
        client.create(&printing);
        client.wait_for_job("prints", "Complete", seconds(30));
        sleep(seconds(10));

        team.daemon("c").signal(libc::SIGSTOP);
        let [_, second] = [(); 2].map(|()| {
            let (begun, logs) = (Instant::now(), client.raftsman(&["job", "logs", "prints"]));
            assert_has(&logs.stderr, &["log archive of server c cannot be reached"]);
            assert_eq!(logs.ok(), "result\n");
            begun.elapsed()
        });
        assert!(second < seconds(4), "{second:?}");
        team.daemon("c").signal(libc::SIGCONT);
    });
}
