//! Only the Pods that a placement needs are stopped, and that costs no retry.

use std::collections::BTreeMap;
use std::thread::sleep;

use serde_json::json;
use tests::fields::{condition, name};
use tests::jobs::{create_class, is_running, pods, wait_complete, wait_until};
use tests::patience::seconds;
use tests::process::assert_has;
use tests::queue_fixture::{Fixture, Manifest, job};
use tests::queues::wait_held;
use tests::quotas::{quota, wait_for_usage};

use super::{cordon, on_nodes, on_server, owner_and_guest};
use crate::rules::{label, post};

/// Starts the Jobs `j0`, `j1` and so on, which alternate between the nodes. Returns their names by node.
fn fill(lab: &Fixture, count: u32, manifest: impl Fn(&str) -> Manifest) -> BTreeMap<String, Vec<String>> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for name in (0..count).map(|number| format!("j{number}")) {
        lab.start(manifest(&name));
        by_node.entry(lab.node_of(&name)).or_default().push(name);
    }
    by_node
}

#[test]
fn reclaiming_for_a_whole_node_job_empties_one_node() {
    on_nodes(2, |lab| {
        owner_and_guest(lab, 64, 64);
        let by_node = fill(lab, 8, |name| job(name, "guest", 16));
        lab.start(job("train", "owner", 64));
        assert_eq!(lab.victims(), by_node[&lab.node_of("train")]);
    });
}

#[test]
fn an_urgent_job_has_the_same_victims_for_quota_and_for_its_node() {
    on_nodes(2, |lab| {
        lab.queue("create q --cpu 128 --preempt");
        create_class(lab, "high", 1000);
        let by_node = fill(lab, 4, |name| job(name, "q", 32));
        lab.start(job("urgent", "q", 64).class("high").simulate("run=2s"));
        let node = lab.node_of("urgent");
        lab.runs(&["j0", "j1", "j2", "j3"]);
        assert_eq!(lab.victims(), by_node[&node]);
    });
}

#[test]
fn a_new_leader_finishes_a_preemption_without_further_victims() {
    on_server(|members, lab| {
        let _agents = ["n1", "n2"].map(|node| members.simulated_agent(node));
        owner_and_guest(lab, 64, 64);
        // On each node, one Job stops at once. It must not return to the room that it has left.
        let by_node = fill(lab, 4, |name| job(name, "guest", 32).stops_after(if name < "j2" { 1 } else { 25 }));
        lab.submit(job("train", "owner", 64));
        let train = wait_until(lab, "train", |status| status["queue"]["hold"]["preempting"] == true);
        let node = train["status"]["queue"]["hold"]["nodes"][0].as_str().unwrap();
        assert_eq!(lab.victims(), by_node[node]);
        lab.submit(job("unqueued", "", 32));
        members.kill(0);
        members.restart(0);
        lab.wait(23, |running| running.contains(&"train"));
        assert_eq!(lab.node_of("train"), node);
        assert_eq!(lab.victims(), by_node[node]);
    });
}

#[test]
fn a_job_preempts_only_once_it_fits_a_node() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 32, 0);
        lab.start(job("borrower", "guest", 32));
        lab.submit(job("picky", "owner", 32).pod(json!({"nodeSelector": {"model": "a100"}})));
        assert_has(&wait_held(lab, "picky", "Unschedulable"), &["node affinity/selector"]);
        lab.assert_no_victims();
        let node = lab.node_of("borrower");
        label(lab, "node", &node, "model", "t4");
        lab.assert_no_victims();
        label(lab, "node", &node, "model", "a100");
        lab.runs(&["picky"]);
        assert_eq!(lab.victims(), ["borrower"]);
    });
}

#[test]
fn a_job_preempts_only_once_its_resource_quota_has_room() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 32, 0);
        lab.start(job("borrower", "guest", 32));
        let team = Fixture::new(lab.new_namespace("team"));
        team.queue("create owner --cluster-queue owner");
        team.start(job("other", "", 1));
        team.create(&quota("pods", json!({"pods": "1"})));
        wait_for_usage(&team, "pods", &json!({"pods": "1"}));
        team.submit(job("mine", "owner", 32));
        lab.assert_no_victims();
        team.delete("job", "other");
        team.runs(&["mine"]);
        assert_eq!(lab.victims(), ["borrower"]);
    });
}

#[test]
fn a_class_that_never_preempts_only_goes_first() {
    on_nodes(1, |lab| {
        lab.queue("create q --cpu 64 --preempt");
        lab.create(&json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": {"name": "polite"}, "value": 10, "preemptionPolicy": "Never"}));
        lab.start(job("low", "q", 64));
        lab.submit(job("older", "q", 64));
        lab.submit(job("polite", "q", 64).class("polite"));
        lab.assert_no_victims();
        lab.delete("job", "low");
        lab.runs(&["polite"]);
    });
}

#[test]
fn an_array_loses_one_task_and_runs_it_again() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 4, 60);
        lab.start(job("array", "guest", 4).indexed(100, 16));
        lab.start(job("tiny", "owner", 1));
        assert_eq!(lab.victims(), ["array"]);
        lab.delete("job", "tiny");
        lab.runs(&["array"; 16]);
        let pods = pods(lab, "array");
        for prefix in (0..16).map(|index| format!("array-{index}-")) {
            assert!(pods.iter().any(|pod| is_running(pod) && name(pod).starts_with(&prefix)), "{prefix} is missing");
        }
        assert_eq!(lab.victims(), ["array"]);
    });
}

#[test]
fn a_borrower_that_stops_sooner_is_preferred() {
    on_nodes(1, |lab| {
        owner_and_guest(lab, 2, 0);
        lab.start(job("quick", "guest", 1));
        lab.start(job("stubborn", "guest", 1).stops_after(86_400));
        lab.start(job("mine", "owner", 1));
        assert_eq!(lab.victims(), ["quick"]);
    });
}

#[test]
fn a_borrower_on_an_unreachable_node_is_not_chosen() {
    on_server(|members, lab| {
        let _agent = members.simulated_agent("n1");
        owner_and_guest(lab, 64, 0);
        lab.start(job("healthy", "guest", 32));
        let mut doomed = members.simulated_agent("n2");
        lab.start(job("lost", "guest", 32).pod(json!({"nodeSelector": {"kubernetes.io/hostname": "n2"}})));
        doomed.kill();
        lab.wait_for("node", "n2", seconds(30), |node| condition(&node["status"], "Ready")["status"] != "True");
        lab.start(job("mine", "owner", 32));
        assert_eq!(lab.victims(), ["healthy"]);
    });
}

#[test]
fn the_owner_of_a_gpu_reclaims_it_while_borrowing_cpus() {
    on_nodes(1, |lab| {
        let (gpu, node) = (json!({"nvidia.com/gpu": "1"}), &lab.list("nodes", "")[0]);
        lab.patch("node", &format!("{}/status", name(node)), &json!({"status": {"capacity": gpu, "allocatable": gpu}}));
        for (queue, cpus, gpus) in [("owner", 0, 1), ("guest", 0, 0), ("common", 64, 0)] {
            lab.queue(&format!("create {queue} --cpu {cpus} --gpu {gpus} --cohort lab"));
        }
        let with_gpu = json!({"resources": {"requests": {"cpu": "2"}, "limits": gpu}});
        lab.start(job("borrower", "guest", 2).container(with_gpu.clone()));
        lab.start(job("cpu-only", "guest", 2));
        lab.start(job("mine", "owner", 2).container(with_gpu));
        assert_eq!(lab.victims(), ["borrower"]);
    });
}

#[test]
fn a_drained_pod_runs_again_whatever_its_exit_code() {
    on_nodes(1, |lab| {
        lab.queue("create q --jobs 5");
        // These exit 0 during their grace period.
        let trainer = |name| job(name, "q", 1).stops_after(30).simulate("run=3s,stop=30s");
        let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
        lab.start(trainer("plain"));
        lab.start(trainer("ruled").spec(json!({"podFailurePolicy": {"rules": [rule]}})));
        lab.start(job("killed", "q", 1));
        lab.submit(job("publish", "", 1).simulate("").spec(json!({"dependsOn": [{"name": "ruled"}]})));
        let node = lab.node_of("plain");
        cordon(lab, &node, true);
        for pod in lab.list("pods", "") {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name(&pod)}});
            post(lab, name(&pod), "eviction", &eviction);
        }
        sleep(seconds(5));
        assert!(pods(lab, "publish").is_empty(), "the dependent has started");
        cordon(lab, &node, false);
        lab.runs(&["killed", "plain", "ruled"]);
        wait_complete(lab, "publish");
        assert_eq!(lab.victims(), ["killed", "plain", "ruled"]);
    });
}
