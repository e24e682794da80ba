use std::collections::BTreeMap;

use queueing::reason::*;
use queueing::{Admitted, Decision, Workload};
use serde_json::json;

use crate::tests::queues::lab::quota::{Job, STOP_SECONDS, cpus, group, job};
use crate::tests::queues::lab::{FOREVER, Lab, object};

fn one_queue(spec: serde_json::Value) -> Lab {
    let mut lab = Lab::without_nodes();
    lab.queue_with("q", spec);
    lab
}

#[test]
fn jobs_run_by_priority_and_then_by_sequence() {
    let mut lab = one_queue(json!({"resourceGroups": [group("raftsman.io/jobs", 1, json!({}))]}));
    lab.enqueue("z", job("q", 5, 10));
    lab.enqueue("b", Job { requests: vec![("nvidia.com/gpu", 1)], pods: (3, 3), ..job("q", 0, 10) });
    lab.enqueue("a", job("q", 1, 10));
    lab.enqueue("urgent", Job { priority: 1, ..job("q", 1, 10) });
    lab.advance(100);
    assert_eq!(["urgent", "z", "b", "a"].map(|name| lab.started_at(name)), [0, 10, 20, 30].map(Some));
}

#[test]
fn only_best_effort_lets_later_jobs_pass_and_an_oversized_job_blocks_nobody() {
    for (strategy, running) in [("BestEffortFIFO", vec!["first", "small"]), ("StrictFIFO", vec!["first"])] {
        let mut lab = one_queue(cpus(4, json!({"queueingStrategy": strategy})));
        for (name, cpu) in [("huge", 5), ("first", 2), ("large", 4), ("small", 1)] {
            lab.request(name, job("q", cpu, FOREVER));
        }
        assert_eq!(lab.admitted(), running);
        assert_eq!((lab.reason("huge"), lab.reason("large")), (EXCEEDS_MAX_QUOTA, WAITING_FOR_QUOTA));
        let short = &lab.engine().explain(&"huge".into()).unwrap().short[0];
        assert_eq!((short.requested, short.maximum), (5000, 4000));
    }
}

#[test]
fn an_unlisted_device_blocks_a_job_unless_the_queue_says_otherwise() {
    for (check, running) in
        [("", vec!["memory"]), ("IgnoreUndeclared", vec!["gpu", "memory"]), ("BlockUndeclared", vec![])]
    {
        let mut lab = one_queue(json!({}));
        let (annotations, spec) =
            (json!({"raftsman.io/quota-check": check}), cpus(4, json!({"namespaceSelector": {}})));
        lab.engine()
            .set_cluster_queue("q", Some(&object(&json!({"metadata": {"annotations": annotations}, "spec": spec}))));
        lab.request("memory", Job { requests: vec![("memory", 1 << 30)], ..job("q", 0, 10) });
        lab.request("gpu", Job { requests: vec![("nvidia.com/gpu", 1)], ..job("q", 0, 10) });
        assert_eq!(lab.admitted(), running, "{check}");
    }
}

#[test]
fn flavors_are_tried_in_order_if_they_suit_the_pods() {
    let flavor = |name: &str| json!({"name": name, "resources": [{"name": "cpu", "nominalQuota": "1"}]});
    let flavors = ["tainted", "spot", "steady"].map(flavor);
    let mut lab = one_queue(json!({"resourceGroups": [{"coveredResources": ["cpu"], "flavors": flavors}]}));
    let with = |spec| Job { spec: Some(Box::new(object(&spec))), ..job("q", 1, FOREVER) };
    let term = json!({"matchExpressions": [{"key": "kind", "operator": "NotIn", "values": ["spot"]}]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    lab.request("picky", with(json!({"affinity": {"nodeAffinity": affinity}})));
    assert_eq!(lab.reason("picky"), MISCONFIGURED);
    assert_eq!(lab.engine().queue_report("q").unwrap().inactive.unwrap().reason, FLAVOR_NOT_FOUND);
    let taints = json!([{"key": "special", "effect": "NoSchedule"}]);
    for (name, spec) in [
        ("tainted", json!({"nodeTaints": taints})),
        (
            "spot",
            json!({"nodeLabels": {"kind": "spot"}, "nodeTaints": taints, "tolerations": [{"operator": "Exists"}]}),
        ),
        ("steady", json!({"nodeLabels": {"kind": "steady"}})),
    ] {
        lab.engine().set_flavor(name, Some(&object(&json!({"spec": spec}))));
    }
    lab.request("other", with(json!({"nodeSelector": {"kind": "other"}})));
    lab.request("any", with(json!({"nodeSelector": {"zone": "a"}})));
    lab.request("tolerant", with(json!({"tolerations": [{"key": "special", "operator": "Exists"}]})));
    let flavor_of = |name: &str| lab.quota.running[name].admission.flavors["cpu"].as_str();
    assert_eq!(["picky", "any", "tolerant"].map(flavor_of), ["steady", "spot", "tainted"]);
    assert_eq!(lab.reason("other"), NO_MATCHING_FLAVOR);
    let admission = &lab.quota.running["any"].admission;
    assert_eq!((admission.node_selector["kind"].as_str(), admission.tolerations.len()), ("spot", 1));
}

#[test]
fn a_job_that_can_shrink_gets_as_many_pods_as_fit() {
    let mut lab = one_queue(json!({"resourceGroups": [group("pods", 10, json!({}))]}));
    lab.request("three", Job { pods: (3, 3), ..job("q", 1, FOREVER) });
    lab.request("too-many", Job { pods: (8, 20), ..job("q", 1, FOREVER) });
    lab.request("elastic", Job { pods: (2, 20), ..job("q", 1, FOREVER) });
    assert_eq!((lab.admitted(), lab.quota.running["elastic"].admission.count), (vec!["elastic", "three"], 7));
}

#[test]
fn an_admitted_job_grows_into_free_quota() {
    let mut lab = one_queue(cpus(4, json!({})));
    lab.request("a", job("q", 1, FOREVER));
    let admitted = Admitted { wanted: 9, ..lab.quota.running["a"].admitted.clone() };
    lab.engine().set("a".into(), Some(Workload::Admitted(admitted)));
    let now = lab.instant();
    let decisions = lab.engine().decide(&mut queueing::nodes::Unlimited, now);
    assert!(matches!(&decisions[..], [Decision::Grow { pods: 3, .. }]), "{decisions:?}");
}

#[test]
fn holding_stops_admissions_and_draining_evicts() {
    let local = |stop: &str| object(&json!({"spec": {"clusterQueue": "q", "stopPolicy": stop}}));
    for (is_local, reason) in [(false, CLUSTER_QUEUE_STOPPED), (true, LOCAL_QUEUE_STOPPED)] {
        let mut lab = one_queue(cpus(4, json!({})));
        let stop = |lab: &mut Lab, stop: &str| {
            if is_local {
                lab.engine().set_local_queue("ns", "q", Some(&local(stop)));
            } else {
                lab.queue_with("q", cpus(4, json!({"stopPolicy": stop})));
            }
            lab.settle();
        };
        lab.request("a", job("q", 1, FOREVER));
        stop(&mut lab, "Hold");
        lab.request("b", job("q", 1, FOREVER));
        assert_eq!((lab.admitted(), lab.reason("b")), (vec!["a"], SUSPENDED));
        stop(&mut lab, "HoldAndDrain");
        assert_eq!(lab.reason("a"), reason);
        lab.advance(STOP_SECONDS);
        assert_eq!((lab.admitted(), lab.reason("a")), (vec![], SUSPENDED));
        stop(&mut lab, "None");
        assert_eq!(lab.admitted(), ["a", "b"]);
    }
}

#[test]
fn a_namespace_must_be_selected() {
    let mut lab = one_queue(cpus(4, json!({"namespaceSelector": {"matchLabels": {"team": "a"}}})));
    lab.request("a", job("q", 1, 10));
    assert_eq!(lab.reason("a"), MISCONFIGURED);
    lab.engine().set_namespace("ns", Some(&BTreeMap::from([("team".into(), "a".into())])));
    lab.settle();
    assert_eq!(lab.admitted(), ["a"]);
}

#[test]
fn a_shrunk_or_deleted_queue_loses_nothing() {
    let mut lab = one_queue(cpus(4, json!({})));
    lab.request("a", job("q", 4, 100));
    lab.request("b", job("q", 2, 10));
    lab.queue_with("q", cpus(1, json!({})));
    lab.settle();
    assert_eq!((lab.admitted(), lab.reason("b")), (vec!["a"], EXCEEDS_MAX_QUOTA));
    lab.engine().set_cluster_queue("q", None);
    lab.engine().set_local_queue("ns", "q", None);
    lab.settle();
    assert_eq!((lab.admitted(), lab.reason("b")), (vec!["a"], MISCONFIGURED));
    lab.queue_with("q", cpus(4, json!({})));
    lab.advance(200);
    assert_eq!(lab.started_at("b"), Some(100), "the new queue counts the Job that still runs");
}

#[test]
fn a_large_job_does_not_starve_among_small_ones_however_long_they_run() {
    for seconds in [7, 3600] {
        let mut lab = one_queue(cpus(4, json!({})));
        (1..=4).for_each(|number| lab.request(&format!("early{number}"), job("q", 1, seconds * number / 4)));
        lab.enqueue("large", job("q", 4, 1));
        (0..500).for_each(|number| lab.enqueue(&format!("small{number}"), job("q", 1, seconds + number % 5)));
        lab.advance(60 + 4 * seconds);
        assert!(lab.started_at("large").is_some(), "{seconds}");
    }
}

#[test]
fn a_reservation_lets_pass_what_cannot_delay_it_and_yields_once_if_its_start_is_known() {
    let mut lab = one_queue(json!({"resourceGroups": [group("cpu", 4, json!({})), group("memory", 4, json!({}))]}));
    lab.request("driver", Job { time_limit: Some(1000), ..job("q", 2, 1000) });
    lab.request("large", job("q", 4, 1));
    lab.advance(61);
    lab.request("executor", job("q", 1, 5));
    lab.request("too-long", Job { time_limit: Some(2000), ..job("q", 1, 5) });
    lab.request("short", Job { time_limit: Some(900), ..job("q", 1, 5) });
    lab.request("no-cpu", Job { requests: vec![("memory", 1)], ..job("q", 0, 5) });
    assert_eq!(lab.admitted(), ["driver", "no-cpu", "short"]);
    lab.request("twice-as-long", Job { time_limit: Some(1700), ..job("q", 1, 5) });
    lab.advance(200);
    lab.request("too-late", Job { time_limit: Some(1700), ..job("q", 1, 5) });
    lab.advance(2000);
    let starts = ["twice-as-long", "large", "executor", "too-long", "too-late"].map(|name| lab.started_at(name));
    assert_eq!(starts, [121, 1000, 1001, 1001, 1001].map(Some));
}

#[test]
fn a_reservation_without_a_known_start_yields_to_anything() {
    let mut lab = one_queue(cpus(4, json!({})));
    lab.request("driver", job("q", 2, 1000));
    lab.request("large", job("q", 4, 1));
    lab.advance(61);
    lab.request("executor", job("q", 1, 5));
    lab.advance(2000);
    assert_eq!(["executor", "large"].map(|name| lab.started_at(name)), [121, 1000].map(Some));
}

#[test]
fn nothing_is_reserved_for_a_job_that_its_namespace_forbids() {
    let mut lab = one_queue(cpus(4, json!({})));
    lab.request("first", job("q", 2, 1000));
    lab.request("large", Job { is_forbidden: true, ..job("q", 4, 1) });
    lab.advance(61);
    lab.request("small", job("q", 1, 5));
    assert_eq!(lab.admitted(), ["first", "small"]);
}
