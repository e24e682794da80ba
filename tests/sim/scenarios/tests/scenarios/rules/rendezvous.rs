//! The ranks of a CLI gang get the address of rank 0, unless a server or an agent is too old for that.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary};
use tests::sim::scenario;

use super::in_cluster;

const ADDRESS: &str = "raftsman.io/rendezvous-address";

fn run(client: &Client, words: &str) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(words.split(' ')).env("RAFTSMAN_KUBECONFIG", client.kubeconfig()))
}

fn finished_pods(client: &Client, job: &str) -> Vec<Value> {
    client.wait_for_job(job, "Complete", seconds(60));
    client.list("pods", format!("job-name={job}").as_str())
}

/// A node that never starts its Pods.
fn add_node(client: &Client, name: &str, features: &[&str]) {
    let room = json!({"cpu": "4", "memory": "1Gi", "pods": "10", "nvidia.com/gpu": "1"});
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let status = json!({"capacity": room, "conditions": ready, "declaredFeatures": features});
    client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status}));
}

#[test]
fn a_queued_gang_gets_the_address_of_rank_0() {
    in_cluster(|client| {
        run(&client, "queue create q --cpu 4").ok();
        run(&client, "job run -d --name train --image x --queue q --cpu 1 --array 3 --gang").ok();
        let pods = finished_pods(&client, "train");
        assert_eq!(pods.len(), 3);
        for pod in &pods {
            assert_eq!(
                pod["metadata"]["annotations"][ADDRESS].as_str(),
                Some(pod["status"]["podIP"].as_str().unwrap())
            );
        }
    });
}

#[test]
fn a_gang_runs_without_a_rendezvous_until_the_servers_are_upgraded() {
    scenario(|| {
        let flags = vec!["--max-cluster-version=5".into()];
        let members =
            Members::start_with(Setup { count: 1, nodes: vec!["n1".into()], flags, ..Setup::of(Program::Server) });
        let _agent = members.simulated_agent("n1");
        let client = members.admin(0, "default");
        let submitted = run(&client, "job run -d --name train --image x --array 2 --gang");
        assert_has(&submitted.stderr, &["the ranks get no MASTER_ADDR"]);
        for pod in finished_pods(&client, "train") {
            assert!(pod["spec"]["requiredNodeFeatures"].is_null() && pod["metadata"]["annotations"][ADDRESS].is_null());
        }
    });
}

#[test]
fn a_gang_can_use_a_node_whose_agent_is_not_upgraded() {
    in_cluster(|client| {
        add_node(&client, "old", &["StallDeadline"]);
        run(&client, "job run -d --name small --image x --array 1 --gang").ok();
        assert!(finished_pods(&client, "small")[0]["metadata"]["annotations"][ADDRESS].is_string());
        run(&client, "job run -d --name train --image x --array 1 --gang --gpus 1").ok();
        client.wait_for_event_of("Job", "train", "upgrade the agent on old");
        eventually(seconds(30), || {
            let pods = client.list("pods", "job-name=train");
            pods.iter().any(|pod| pod["spec"]["nodeName"] == "old").then_some(()).ok_or(format!("{pods:?}"))
        });
    });
}
