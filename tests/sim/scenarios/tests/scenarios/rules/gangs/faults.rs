//! The leader dies while it binds a large gang, and a node dies under a terminating victim.
//!
//! `RAFTSMAN_GANG_SIZE=n` sets the size of the gang. By default it has few Pods, which exceed a group by their bytes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Instant;

use client::api::meta::Object;
use client::api::proto::core_v1::Pod;
use client::watch::Event;
use serde_json::json;
use tests::dice::rounds;
use tests::fields::condition;
use tests::hearing::{Heard, connect, hear};
use tests::jobs::create_class;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::sim::scenario;
use tests::simulated;
use tokio::runtime::Runtime;

use super::{gang, whole_node_pod};
use crate::rules::{SOON, assert_elapsed};

/// The scheduler's process dies when it has bound a group of a gang and another group is left.
const DIE_BETWEEN_GROUPS: (&str, &str) = ("FAILPOINTS", "gang-between-groups=return");

/// What the watch has shown of a Pod.
#[derive(Clone, Debug, Default)]
struct Member {
    reserved: String,
    node: String,
}

#[test]
fn a_new_leader_completes_a_gang_from_its_stored_reservation() {
    scenario(|| {
        let size = rounds("RAFTSMAN_GANG_SIZE", 16);
        let mut members = Members::prepare(Setup::of(Program::Server));
        (0..3).for_each(|index| members.launch_as(index, "new", &[], &[DIE_BETWEEN_GROUPS]));
        (0..3).for_each(|index| members.wait_ready(index));
        // Only the binds matter here, so the nodes have no agents.
        let client = members.admin(members.leader_with(&["scheduler"]), "default");
        for name in ["n1", "n2"] {
            client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}));
            let status = json!({"status": {"allocatable": {"cpu": "64", "pods": "100000"}}});
            client.patch("node", &format!("{name}/status"), &status);
        }
        let (runtime, seen) = (Runtime::new().unwrap(), Arc::new(Mutex::new(HashMap::<String, Member>::new())));
        let (listing, is_watching) = mpsc::channel();
        let shared = Arc::clone(&seen);
        runtime.spawn(hear(runtime.block_on(connect(&members)), move |heard: Heard<Pod>| {
            let pod = match heard {
                Heard::Anew => return listing.send(()).unwrap_or_default(),
                Heard::Change(Event::Added(pod) | Event::Modified(pod)) => pod,
                Heard::Change(_) => return,
            };
            let (mut seen, status) = (shared.lock().unwrap(), pod.status.clone().unwrap_or_default());
            let member = seen.entry(pod.name().to_owned()).or_default();
            member.node.clone_from(&pod.spec.as_ref().unwrap().node_name);
            if member.node.is_empty() {
                member.reserved = status.nominated_node_name;
            }
        }));
        let mut job = gang("large", size, 0, "run=1h");
        job["spec"]["template"]["metadata"]["annotations"]["padding"] = json!("x".repeat(1_500_000 / size));
        job["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
        is_watching.recv_timeout(SOON).unwrap();
        members.admin(members.follower(), "default").create(&job);

        // Whichever member schedules dies, and comes back without the failpoint.
        let pods: Vec<Member> = eventually(seconds(60), || {
            for index in 0..3 {
                if !members.runs(index) {
                    members.launch(index);
                }
            }
            let seen = seen.lock().unwrap();
            let bound = seen.values().filter(|member| !member.node.is_empty()).count();
            if bound == size { Ok(seen.values().cloned().collect()) } else { Err(format!("{bound} Pods are bound")) }
        });
        assert_eq!(pods.len(), size, "no Pod is replaced");
        assert!(pods.iter().all(|pod| pod.node == pod.reserved), "{pods:?}");
        let has_died = |index| members.log(index).contains("failpoint gang-between-groups");
        assert!((0..3).any(has_died), "no leader died between two groups");
    });
}

#[test]
fn a_preemptor_tries_elsewhere_when_the_node_of_its_victim_dies() {
    scenario(|| {
        let mut members = simulated::prepare(1);
        members.restart(0);
        let client = members.admin(0, "default");
        create_class(&client, "middle", 10);
        create_class(&client, "high", 100);
        let mut nodes = Vec::new();
        for (node, name, class) in [("n1", "first", ""), ("n2", "second", "middle")] {
            let mut agent = simulated::launch_node(&members, node);
            agent.wait_ready();
            nodes.push(agent);
            let mut pod = whole_node_pod(name, class);
            pod["spec"]["terminationGracePeriodSeconds"] = json!(3600);
            client.create(&pod);
            client.wait_for_pod(name, "Running");
        }

        // The control plane notices this 20 seconds after the last heartbeat.
        let lease = members.admin(0, "kube-node-lease");
        let before = lease.get("lease", "n1");
        lease.wait_for("lease", "n1", seconds(15), |now| *now != before);
        let killed = Instant::now();
        nodes[0].kill();
        client.create(&whole_node_pod("urgent", "high"));
        let urgent = client.wait_for_pod("urgent", "Running");
        assert_elapsed(killed, 19.0..22.0);
        assert_eq!(urgent["spec"]["nodeName"], "n2");
        let first = client.get("pod", "first");
        assert_eq!(condition(&first["status"], "DisruptionTarget")["reason"], "PreemptionByScheduler", "{first}");
    });
}
