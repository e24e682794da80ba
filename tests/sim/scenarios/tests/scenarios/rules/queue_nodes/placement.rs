//! Quota is granted only together with nodes.

use std::thread::sleep;

use serde_json::{Value, json};
use tests::fields::name;
use tests::jobs::{create_all, names, pods};
use tests::patience::seconds;
use tests::process::assert_has;
use tests::queue_fixture::{Fixture, job};
use tests::queues::{kueue, local_queue, wait_held};
use tests::quotas::object;

use super::{cordon, on_nodes, owner_and_guest};
use crate::rules::{SOON, label};

/// Creates the queue `q` with the flavors `old` and `new`, of one node each. Returns the node of `new`.
fn two_flavors(lab: &Fixture) -> String {
    let mut nodes = names(lab, "nodes");
    let flavors = [("old", &nodes[0]), ("new", &nodes[1])].map(|(flavor, node)| {
        label(lab, "node", node, "model", flavor);
        lab.create(&kueue("ResourceFlavor", flavor, json!({"nodeLabels": {"model": flavor}})));
        json!({"name": flavor, "resources": [{"name": "cpu", "nominalQuota": "64"}]})
    });
    let spec = json!({"namespaceSelector": {}, "resourceGroups": [{"coveredResources": ["cpu"], "flavors": flavors}]});
    create_all(lab, [kueue("ClusterQueue", "q", spec), local_queue("q", "q")]);
    lab.wait_for_condition("localqueue", "q", "Active", SOON);
    nodes.remove(1)
}

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

#[test]
fn a_job_gets_the_flavor_whose_nodes_it_selects() {
    on_nodes(2, |lab| {
        label(lab, "node", &two_flavors(lab), "fabric", "fast");
        lab.submit(job("typo", "q", 8).pod(json!({"nodeSelector": {"fabric": "fsat"}})));
        lab.start(job("train", "q", 8).pod(json!({"nodeSelector": {"fabric": "fast"}})));
        assert_eq!(lab.get("job", "train")["status"]["queue"]["admission"]["flavors"]["cpu"], "new");
        assert_has(&wait_held(lab, "typo", "Unschedulable"), &["flavor old: 0/2 nodes", "flavor new: 0/2 nodes"]);
        lab.assert_no_victims();
    });
}

#[test]
fn an_evicted_job_returns_to_the_flavor_of_its_volume() {
    on_nodes(2, |lab| {
        let node = two_flavors(lab);
        lab.create(&object("PersistentVolumeClaim", "checkpoints", claim_spec()));
        lab.start(job("filler", "q", 64));
        lab.start(job("train", "q", 8).volume(json!({"persistentVolumeClaim": {"claimName": "checkpoints"}})));
        lab.queue("hold q --drain");
        wait_held(lab, "train", "Suspended");
        lab.delete("job", "filler");
        lab.queue("resume q");
        lab.runs(&["train"]);
        assert_eq!(lab.node_of("train"), node);
        assert_eq!(lab.victims(), ["train"]);
    });
}

#[test]
fn a_job_holds_no_quota_until_its_claim_exists() {
    on_nodes(1, |lab| {
        lab.queue("create q --jobs 1 --strict");
        lab.submit(job("early", "q", 1).volume(json!({"persistentVolumeClaim": {"claimName": "late"}})));
        lab.start(job("next", "q", 1).simulate("run=1s"));
        lab.runs(&[]);
        assert_has(&wait_held(lab, "early", "Unschedulable"), &["\"late\" not found"]);
        lab.create(&object("PersistentVolumeClaim", "late", claim_spec()));
        lab.runs(&["early"]);
        lab.assert_no_victims();
    });
}

/// Such a claim is created only after its Pod.
#[test]
fn jobs_with_ephemeral_claims_start_and_reclaim() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 64, 0);
        let scratch = json!({"ephemeral": {"volumeClaimTemplate": {"spec": claim_spec()}}});
        lab.start(job("borrower", "guest", 64).volume(scratch.clone()));
        lab.start(job("mine", "owner", 32).indexed(2, 2).volume(scratch).simulate("run=2s"));
        lab.runs(&["borrower"]);
        assert_eq!(lab.victims(), ["borrower"]);
    });
}

#[test]
fn a_bare_pod_that_fits_no_node_takes_no_quota() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 1, 0);
        lab.create(&job("picky", "owner", 1).pod(json!({"nodeSelector": {"disk": "fast"}})).bare_pod());
        lab.wait_for_event("picky", "node affinity/selector");
        lab.start(job("borrower", "guest", 1));
        lab.assert_no_victims();
        label(lab, "node", &lab.node_of("borrower"), "disk", "fast");
        lab.runs(&["picky"]);
        assert_eq!(lab.victims(), ["borrower"]);
    });
}

#[test]
fn a_busy_cordoned_node_takes_nothing_from_the_others() {
    on_nodes(2, |lab| {
        lab.queue("create q --cohort all");
        lab.start(job("long", "q", 64));
        cordon(lab, &lab.node_of("long"), true);
        sleep(seconds(3));
        lab.start(job("next", "q", 64));
        lab.delete("job", "long");
        lab.submit(job("last", "q", 1));
        wait_held(lab, "last", "WaitingForNodes");
        assert!(pods(lab, "last").is_empty());
        lab.assert_no_victims();
    });
}

#[test]
fn an_unqueued_pod_does_not_wait_for_a_queues_backlog() {
    on_nodes(1, |lab| {
        lab.queue("create q --cpu 64");
        (10..50).for_each(|number| lab.submit(job(&format!("j{number}"), "q", 32).simulate("run=3s")));
        lab.runs(&["j10", "j11"]);
        lab.create(&job("unqueued", "", 32).bare_pod());
        lab.runs(&["j12", "unqueued"]);
        lab.runs(&["j13", "unqueued"]);
        lab.assert_no_victims();
    });
}

#[test]
fn a_gang_keeps_its_quota_and_nodes_while_it_restarts() {
    on_nodes(2, |lab| {
        lab.queue("create q --cpu 128");
        let scheduling = json!({"schedulingPolicy": {"gang": {}}, "restart": "All"});
        lab.start(job("gang", "q", 64).indexed(2, 2).spec(json!({"backoffLimit": 1, "scheduling": scheduling})));
        lab.submit(job("queued", "q", 64));
        lab.submit(job("unqueued", "", 64));
        lab.patch("pod", &format!("{}/status", name(&pods(lab, "gang")[0])), &json!({"status": {"phase": "Failed"}}));
        lab.runs(&[]);
        lab.wait(10, |running| running == ["gang"; 2]);
        let status = &lab.get("job", "gang")["status"];
        assert!(status["failed"] == 1 && status["queue"]["evictions"].is_null(), "{status}");
    });
}
