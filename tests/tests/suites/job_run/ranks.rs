//! The ranks of `--gang` find each other. `pod_network::traffic` has the same on two nodes.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;
use tests::process::{Ran, assert_has};

use super::{offline, run};

const PRINT: &str = "echo $PET_NODE_RANK of $PET_NNODES at $MASTER_ADDR:$MASTER_PORT $PET_MASTER_ADDR:$PET_MASTER_PORT";

/// Asserts that the latest attempt of both ranks was given the address of its rank 0. Returns the port.
#[track_caller]
fn port_of_success(client: &Client, job: &str) -> String {
    client.wait_for_job(job, "Complete", seconds(120));
    let mut pods = client.list("pods", format!("job-name={job}").as_str());
    pods.retain(|pod| pod["status"]["phase"] == "Succeeded");
    let first = pods.iter().find(|pod| pod["spec"]["hostname"] == format!("{job}-0")).unwrap();
    let address = first["status"]["podIP"].as_str().unwrap();
    let logs = pods.iter().map(|pod| client.kubectl(&["logs", pod["metadata"]["name"].as_str().unwrap()]).ok());
    let logs: BTreeSet<String> = logs.collect();
    let port = logs.first().unwrap().trim().rsplit(':').next().unwrap().to_owned();
    assert_eq!(logs, [0, 1].map(|rank| format!("{rank} of 2 at {address}:{port} {address}:{port}\n")).into());
    port
}

#[test]
fn the_retry_of_a_partly_succeeded_gang_runs_all_ranks_with_the_users_port() {
    let client = Cluster::shared("ranks-retry");
    let script = format!("{PRINT}; [ $PET_NODE_RANK = 0 ] || [ -n \"$FIXED\" ]");
    run(&client, "job run -d --name ring --array 2 --gang --no-restart-all", &script).ok();
    client.wait_for_job("ring", "Failed", seconds(120));
    client.raftsman(&["job", "retry", "ring", "-e", "FIXED=1", "-e", "MASTER_PORT=1234"]).ok();
    assert_eq!(port_of_success(&client, "ring-r1"), "1234");
}

#[test]
fn the_run_of_a_cron_job_has_a_rendezvous() {
    let client = Cluster::shared("ranks-cron");
    run(&client, "cron create nightly --schedule @yearly --array 2 --gang", PRINT).ok();
    client.raftsman(&["cron", "run", "nightly", "--name", "now"]).ok();
    assert!((20_000..30_000).contains(&port_of_success(&client, "now").parse::<u16>().unwrap()));
}

#[test]
fn a_retry_that_a_service_would_not_select_must_be_forced() {
    let client = Cluster::shared("ranks-service");
    let spec = json!({"clusterIP": "None", "selector": {"job-name": "ring"}});
    client.create(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "workers"}, "spec": spec}));
    run(&client, "job run --name ring --array 2 --gang", "exit 3").fails(3);
    let stranded = "the Service workers selects job-name=ring, so it will not reach the Pods of ring-r1";
    assert_has(&client.raftsman(&["job", "retry", "ring"]).fails(1), &[stranded, "--force"]);
    assert_eq!(client.list("jobs", "").len(), 1);
    let forced = client.raftsman(&["job", "retry", "ring", "--force"]);
    assert_has(&forced.stderr, &["Warning", stranded]);
    assert_has(&forced.ok(), &["ring-r1"]);
}

#[test]
fn a_gang_whose_tasks_all_run_at_once_restarts_whole_unless_told_otherwise() {
    for (flags, has_rendezvous, restarts_all) in [
        ("--gang", true, true),
        ("--gang --parallel 9", true, true),
        ("--gang --no-restart-all", true, false),
        ("--gang --parallel 2", false, false),
        ("--parallel 4", false, false),
    ] {
        let printed = Ran::run(&mut offline(&format!("job run --image i --dry-run -o json --array 4 {flags}"))).ok();
        let spec = &printed.parse::<Value>().unwrap()["spec"];
        assert_eq!(spec["template"]["metadata"]["annotations"]["raftsman.io/rendezvous"] == "true", has_rendezvous);
        assert_eq!(spec["scheduling"]["restart"] == "All", restarts_all, "{flags}");
    }
}
