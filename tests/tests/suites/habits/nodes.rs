//! Cordoning and draining several nodes.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::objects::Selector;
use tests::patience::{eventually, seconds};

use super::{assert_has, json_of, lines, sh};

#[test]
fn nodes_are_cordoned_drained_and_uncordoned() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--nodes", "3", "--node-name", "n"]);
    let client = cluster.client();
    let running = || {
        client.wait_for_all("pods", Selector::Fields("status.phase=Running"), seconds(60), |pods| match pods {
            [pod] => Ok(pod["spec"]["nodeName"].clone()),
            _ => Err(format!("{} Pods run", pods.len())),
        })
    };
    ["n-0", "n-1", "n-2"].iter().for_each(|name| drop(client.wait_for("node", name, seconds(60), |_| true)));
    assert_eq!(sh(&client, "r nodes ls -o name").ok().lines().count(), 3);
    client.kubectl(&["label", "node", "n-0", "n-1", "rack=a"]).ok();
    assert_eq!(sh(&client, "r node cordon n-2").ok(), "node/n-2 cordoned\n");
    let again = sh(&client, "r node cordon gone node/n-2");
    assert_eq!(again.stdout, "node/n-2 already cordoned\n");
    assert_has(&again.fails(1), "nodes \"gone\" not found");
    assert_has(&client.kubectl(&["get", "node", "n-2"]).ok(), "SchedulingDisabled");

    client.create(&tests::simulated::job("long", "run=1h", json!({})));
    let first = running();
    assert_ne!(first, "n-2");
    assert_has(&sh(&client, "r node drain -l rack=a --dry-run").ok(), "evicted (dry run)");
    assert_has(&sh(&client, "r node drain n-0 30").fails(1), "No node was drained");
    assert_eq!(running(), first);
    assert_ne!(json_of(&client, "r node get n-0 -o json")["spec"]["unschedulable"], true);

    let flags = "--timeout 1m30s --grace-period=-1 --force --ignore-daemonsets --delete-emptydir-data";
    let drained = sh(&client, &format!("r node drain -l rack=a {flags}")).ok();
    assert!(drained.starts_with(&lines("node", &["n-0", "n-1"], " cordoned")), "{drained}");
    assert!(drained.matches(" evicted").count() == 1 && drained.ends_with("node/n-1 drained\n"), "{drained}");
    assert_eq!(sh(&client, "r node drain n-0 --timeout 600 -o name").ok(), "node/n-0\n");
    let piped = sh(&client, "r node list -l '!rack' -o name | xargs raftsman node uncordon").ok();
    assert_eq!(piped, "node/n-2 uncordoned\n");
    assert_eq!(running(), "n-2");

    for flags in ["--at 1800", "--at 2020-01-01T00:00:00Z", "--at 400d", &format!("--reason {}", "x".repeat(257))] {
        assert_has(&sh(&client, &format!("r node cordon n-2 {flags}")).fails(2), "invalid value");
    }
    let planned = sh(&client, "r node cordon n-2 --at 1h --reason disks");
    assert_has(&planned.stderr, "on node n-2 may not end in time: it has no deadline");
    assert_has(&planned.ok(), "node/n-2 cordoned from ");
    client.create(&tests::simulated::job("short", "run=0s", json!({"activeDeadlineSeconds": 600})));
    client.wait_for("job", "short", seconds(60), |job| job["status"]["succeeded"] == 1);
    client.create(&tests::simulated::job("endless", "run=1h", json!({})));
    eventually(seconds(60), || {
        let why = sh(&client, "r job why endless").stdout;
        if why.contains("node n-2 is cordoned from") && why.contains("disks") { Ok(()) } else { Err(why) }
    });
    assert_has(&sh(&client, "r node drain n-2 --at 2s").ok(), " evicted");
    let spec = || json_of(&client, "r node get n-2 -o json")["spec"].take();
    assert_eq!(spec()["cordon"], json!({"reason": "disks"}));
    client.kubectl(&["uncordon", "n-2"]).ok();
    assert_eq!(spec()["cordon"], Value::Null);
}

#[test]
fn a_second_drain_shortens_the_grace_period_of_terminating_pods() {
    let cluster = Cluster::start(&["--node-name", "n"]);
    let client = cluster.client();
    let script = "trap '' TERM; echo ready; sleep 3600";
    let mut job: Value = serde_json::from_str(&tests::cluster::job("stubborn", script, "")).unwrap();
    job["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(3600);
    client.create(&job);
    eventually(seconds(90), || {
        let logs = client.kubectl(&["logs", "job/stubborn"]).stdout;
        if logs.contains("ready") { Ok(()) } else { Err(logs) }
    });
    client.kubectl(&["delete", "job", "stubborn", "--cascade=orphan"]).ok();
    client.kubectl(&["delete", "pods", "--all", "--wait=false"]).ok();
    assert_has(&sh(&client, "r node drain n --timeout 1").fails(1), "or set --grace-period");
    let pods = client.kubectl(&["get", "pods", "-o=json"]).ok();
    assert!(pods.contains("stubborn") && !pods.contains("DisruptionTarget"), "it stops for its deletion: {pods}");
    let lifted = "set -o pipefail; r node drain n --timeout 60 | { read -r evicted; r node uncordon n; cat; }";
    assert_has(&sh(&client, lifted).fails(1), "it has been uncordoned");
    assert_has(&sh(&client, "r node drain n --timeout 60 --grace-period 1").ok(), "node/n drained");
}
