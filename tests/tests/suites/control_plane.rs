//! Jobs over a change of leader: three members, two agents; the leader is killed, frozen and stopped while a Job runs.
//!
//! ```text
//!  leader   --x kill -9          --x SIGSTOP        --x SIGTERM
//!  Job      =======================================================>  every Pod once, all counted
//! ```

use tests::cluster::Client;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::runs::Runs;

const NODES: [&str; 2] = ["n1", "n2"];
const LEASES: [&str; 2] = ["controllers", "scheduler"];
const PODS: usize = 24;

/// A member whose process runs and that does not lead: who is asked by the test.
fn witness(members: &Members, leader: usize) -> Client {
    members.admin((leader + 1) % members.count(), "default")
}

/// Waits until so many of the Job's Pods have succeeded.
fn wait_succeeded(client: &Client, name: &str, count: u64) {
    client.wait_for("job", name, seconds(90), |job| job["status"]["succeeded"].as_u64() >= Some(count));
}

#[test]
fn a_job_goes_on_whatever_happens_to_the_leader() {
    let nodes = NODES.map(str::to_owned).to_vec();
    let mut members = Members::start_with(Setup { nodes, ..Setup::of(Program::Server) });
    let _agents = NODES.map(|node| members.agent(node));
    let leader = members.leader_with(&LEASES);
    let client = witness(&members, leader);
    let runs = Runs::new(members.folder(), "survivor", PODS);
    client.create_from(&runs.manifest(4, 1));

    wait_succeeded(&client, "survivor", 3);
    members.kill(leader);
    let second = members.leader();
    let client = witness_of(&members, &[leader, second]);
    wait_succeeded(&client, "survivor", 8);
    members.restart(leader);

    let frozen = members.leader();
    members.freeze(frozen);
    let client = witness(&members, frozen);
    wait_succeeded(&client, "survivor", 16);
    members.thaw(frozen);

    let last = members.leader();
    let client = witness(&members, last);
    assert_eq!(members.stop(last), Some(0), "{}", members.log(last));
    client.wait_for_job("survivor", "Complete", seconds(120));
    runs.expect_each_once(&client);
    members.leader_with(&LEASES);
}

/// A member that is none of these.
fn witness_of(members: &Members, without: &[usize]) -> Client {
    let index = (0..members.count()).find(|index| !without.contains(index)).expect("three are more than two");
    members.admin(index, "default")
}
