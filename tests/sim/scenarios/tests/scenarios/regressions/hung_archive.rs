//! Each listing of the log archive waited in full for a server that accepted connections, but did not respond.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use tests::cluster::Client;
use tests::patience::seconds;
use tests::sim::scenario;
use tests::simulated::job;
use tests::team::Team;

/// The Job `prints` has succeeded, and server c is frozen.
fn with_frozen_server() -> Team {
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
    team
}

fn time_to_print_logs(client: &Client) -> Duration {
    let (begun, logs) = (Instant::now(), client.raftsman(&["job", "logs", "prints"]));
    assert!(!logs.stderr.contains("may be incomplete"), "the others have copies: {}", logs.stderr);
    assert_eq!(logs.ok(), "result\n");
    begun.elapsed()
}

#[test]
fn only_the_first_listing_waits_long_for_a_frozen_server() {
    scenario(|| {
        let team = with_frozen_server();
        let [_, second] = [(); 2].map(|()| time_to_print_logs(&team.admin_at("a")));
        assert!(second < seconds(4), "{second:?}");
        team.daemon("c").signal(libc::SIGCONT);
    });
}

#[test]
fn concurrent_listings_wait_for_one_handshake_with_a_frozen_server() {
    scenario(|| {
        let mut team = with_frozen_server();
        // It then has no connection to c.
        team.kill("a");
        team.restart("a");
        sleep(seconds(10));
        let clients = [(); 3].map(|()| team.admin_at("a"));
        let readers = clients.map(|client| std::thread::spawn(move || time_to_print_logs(&client)));
        let times = readers.map(|reader| reader.join().unwrap());
        assert!(times.iter().all(|took| *took < seconds(7)), "{times:?}");
        team.daemon("c").signal(libc::SIGCONT);
    });
}
