//! Queues decide quota, flavor, nodes and victims together.

mod fair_share;
mod placement;
mod time_limits;
mod victims;

use serde_json::json;
use tests::cluster::Cluster;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::queue_fixture::Fixture;
use tests::sim::scenario;

use crate::rules::SOON;

/// Runs a scenario on a `dev` cluster with this many simulated nodes.
fn on_nodes(count: usize, script: impl FnOnce(&Fixture)) {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated", "--nodes", &count.to_string()]);
        let lab = Fixture::new(cluster.client());
        lab.wait_for_all("nodes", "", SOON, |nodes| if nodes.len() == count { Ok(()) } else { Err("too few".into()) });
        script(&lab);
    });
}

/// Runs a scenario on one server. The script starts the agents `n1` and `n2`, so each process can fail alone.
fn on_server(script: impl FnOnce(&mut Members, &Fixture)) {
    scenario(|| {
        let (nodes, flags) = (vec!["n1".into(), "n2".into()], vec!["--node-grace=20".into()]);
        let mut members = Members::start_with(Setup { count: 1, nodes, flags, ..Setup::of(Program::Server) });
        let lab = Fixture::new(members.admin(0, "default"));
        script(&mut members, &lab);
    });
}

/// Creates the queues `owner` and `guest` in one cohort, with these CPUs.
fn owner_and_guest(lab: &Fixture, owner: u32, guest: u32) {
    lab.queue(&format!("create owner --cpu {owner} --cohort lab"));
    lab.queue(&format!("create guest --cpu {guest} --cohort lab"));
}

/// Sets an annotation of a ClusterQueue, and gives the controllers time to see it.
fn set_policy(lab: &Fixture, queue: &str, key: &str, value: &str) {
    lab.patch("clusterqueue", queue, &json!({"metadata": {"annotations": {format!("raftsman.io/{key}"): value}}}));
    std::thread::sleep(seconds(1));
}

fn cordon(lab: &Fixture, node: &str, unschedulable: bool) {
    lab.patch("node", node, &json!({"spec": {"unschedulable": unschedulable}}));
}
