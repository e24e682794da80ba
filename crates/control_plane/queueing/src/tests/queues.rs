use std::collections::BTreeMap;

use serde_json::json;

use super::world::{FOREVER, Job, STOP_SECONDS, World, cpus, group, job, object};
use crate::reason::*;
use crate::{Admitted, Decision, Workload};

fn one_queue(spec: serde_json::Value) -> World {
    let mut world = World::new();
    world.queue("q", spec);
    world
}

#[test]
fn jobs_run_by_priority_and_then_by_sequence() {
    let mut world = one_queue(json!({"resourceGroups": [group("raftsman.io/jobs", 1, json!({}))]}));
    world.submit("z", job("q", 5, 10));
    world.submit("b", Job { requests: vec![("nvidia.com/gpu", 1)], pods: (3, 3), ..job("q", 0, 10) });
    world.submit("a", job("q", 1, 10));
    world.submit("urgent", Job { priority: 1, ..job("q", 1, 10) });
    world.advance(100);
    assert_eq!(["urgent", "z", "b", "a"].map(|name| world.started_at(name)), [0, 10, 20, 30].map(Some));
}

#[test]
fn only_best_effort_lets_later_jobs_pass_and_an_oversized_job_blocks_nobody() {
    for (strategy, running) in [("BestEffortFIFO", vec!["first", "small"]), ("StrictFIFO", vec!["first"])] {
        let mut world = one_queue(cpus(4, json!({"queueingStrategy": strategy})));
        for (name, cpu) in [("huge", 5), ("first", 2), ("large", 4), ("small", 1)] {
            world.run(name, job("q", cpu, FOREVER));
        }
        assert_eq!(world.running(), running);
        assert_eq!((world.reason("huge"), world.reason("large")), (EXCEEDS_MAX_QUOTA, WAITING_FOR_QUOTA));
        let short = &world.engine.explain(&"huge".into()).unwrap().short[0];
        assert_eq!((short.requested, short.maximum), (5000, 4000));
    }
}

#[test]
fn an_unlisted_device_blocks_a_job_unless_the_queue_says_otherwise() {
    for (check, running) in
        [("", vec!["memory"]), ("IgnoreUndeclared", vec!["gpu", "memory"]), ("BlockUndeclared", vec![])]
    {
        let mut world = one_queue(json!({}));
        let (annotations, spec) =
            (json!({"raftsman.io/quota-check": check}), cpus(4, json!({"namespaceSelector": {}})));
        world
            .engine
            .set_cluster_queue("q", Some(&object(&json!({"metadata": {"annotations": annotations}, "spec": spec}))));
        world.run("memory", Job { requests: vec![("memory", 1 << 30)], ..job("q", 0, 10) });
        world.run("gpu", Job { requests: vec![("nvidia.com/gpu", 1)], ..job("q", 0, 10) });
        assert_eq!(world.running(), running, "{check}");
    }
}

#[test]
fn flavors_are_tried_in_order_if_they_suit_the_pods() {
    let flavor = |name: &str| json!({"name": name, "resources": [{"name": "cpu", "nominalQuota": "1"}]});
    let flavors = ["tainted", "spot", "steady"].map(flavor);
    let mut world = one_queue(json!({"resourceGroups": [{"coveredResources": ["cpu"], "flavors": flavors}]}));
    let with = |spec| Job { spec: Some(Box::new(object(&spec))), ..job("q", 1, FOREVER) };
    let term = json!({"matchExpressions": [{"key": "kind", "operator": "NotIn", "values": ["spot"]}]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    world.run("picky", with(json!({"affinity": {"nodeAffinity": affinity}})));
    assert_eq!(world.reason("picky"), MISCONFIGURED);
    assert_eq!(world.engine.queue_report("q").unwrap().inactive.unwrap().reason, FLAVOR_NOT_FOUND);
    let taints = json!([{"key": "special", "effect": "NoSchedule"}]);
    for (name, spec) in [
        ("tainted", json!({"nodeTaints": taints})),
        (
            "spot",
            json!({"nodeLabels": {"kind": "spot"}, "nodeTaints": taints, "tolerations": [{"operator": "Exists"}]}),
        ),
        ("steady", json!({"nodeLabels": {"kind": "steady"}})),
    ] {
        world.engine.set_flavor(name, Some(&object(&json!({"spec": spec}))));
    }
    world.run("other", with(json!({"nodeSelector": {"kind": "other"}})));
    world.run("any", with(json!({"nodeSelector": {"zone": "a"}})));
    world.run("tolerant", with(json!({"tolerations": [{"key": "special", "operator": "Exists"}]})));
    let flavor_of = |name: &str| world.running[name].admission.flavors["cpu"].as_str();
    assert_eq!(["picky", "any", "tolerant"].map(flavor_of), ["steady", "spot", "tainted"]);
    assert_eq!(world.reason("other"), NO_MATCHING_FLAVOR);
    let admission = &world.running["any"].admission;
    assert_eq!((admission.node_selector["kind"].as_str(), admission.tolerations.len()), ("spot", 1));
}

#[test]
fn a_job_that_can_shrink_gets_as_many_pods_as_fit() {
    let mut world = one_queue(json!({"resourceGroups": [group("pods", 10, json!({}))]}));
    world.run("three", Job { pods: (3, 3), ..job("q", 1, FOREVER) });
    world.run("too-many", Job { pods: (8, 20), ..job("q", 1, FOREVER) });
    world.run("elastic", Job { pods: (2, 20), ..job("q", 1, FOREVER) });
    assert_eq!((world.running(), world.running["elastic"].admission.count), (vec!["elastic", "three"], 7));
}

#[test]
fn an_admitted_job_grows_into_free_quota() {
    let mut world = one_queue(cpus(4, json!({})));
    world.run("a", job("q", 1, FOREVER));
    let admitted = Admitted { wanted: 9, ..world.running["a"].admitted.clone() };
    world.engine.set("a".into(), Some(Workload::Admitted(admitted)));
    let decisions = world.engine.decide(&mut crate::nodes::Unlimited, Default::default());
    assert!(matches!(&decisions[..], [Decision::Grow { pods: 3, .. }]), "{decisions:?}");
}

#[test]
fn holding_stops_admissions_and_draining_evicts() {
    let local = |stop: &str| object(&json!({"spec": {"clusterQueue": "q", "stopPolicy": stop}}));
    for (is_local, reason) in [(false, CLUSTER_QUEUE_STOPPED), (true, LOCAL_QUEUE_STOPPED)] {
        let mut world = one_queue(cpus(4, json!({})));
        let stop = |world: &mut World, stop: &str| {
            if is_local {
                world.engine.set_local_queue("ns", "q", Some(&local(stop)));
            } else {
                world.queue("q", cpus(4, json!({"stopPolicy": stop})));
            }
            world.decide();
        };
        world.run("a", job("q", 1, FOREVER));
        stop(&mut world, "Hold");
        world.run("b", job("q", 1, FOREVER));
        assert_eq!((world.running(), world.reason("b")), (vec!["a"], SUSPENDED));
        stop(&mut world, "HoldAndDrain");
        assert_eq!(world.reason("a"), reason);
        world.advance(STOP_SECONDS);
        assert_eq!((world.running(), world.reason("a")), (vec![], SUSPENDED));
        stop(&mut world, "None");
        assert_eq!(world.running(), ["a", "b"]);
    }
}

#[test]
fn a_namespace_must_be_selected() {
    let mut world = one_queue(cpus(4, json!({"namespaceSelector": {"matchLabels": {"team": "a"}}})));
    world.run("a", job("q", 1, 10));
    assert_eq!(world.reason("a"), MISCONFIGURED);
    world.engine.set_namespace("ns", Some(&BTreeMap::from([("team".into(), "a".into())])));
    world.decide();
    assert_eq!(world.running(), ["a"]);
}

#[test]
fn a_shrunk_or_deleted_queue_loses_nothing() {
    let mut world = one_queue(cpus(4, json!({})));
    world.run("a", job("q", 4, 100));
    world.run("b", job("q", 2, 10));
    world.queue("q", cpus(1, json!({})));
    world.decide();
    assert_eq!((world.running(), world.reason("b")), (vec!["a"], EXCEEDS_MAX_QUOTA));
    world.engine.set_cluster_queue("q", None);
    world.engine.set_local_queue("ns", "q", None);
    world.decide();
    assert_eq!((world.running(), world.reason("b")), (vec!["a"], MISCONFIGURED));
    world.queue("q", cpus(4, json!({})));
    world.advance(200);
    assert_eq!(world.started_at("b"), Some(100), "the new queue counts the Job that still runs");
    world.engine.set_cluster_queue("q", None);
    world.engine.set_local_queue("ns", "q", None);
    world.decide();
    assert!(world.engine.queues.is_empty() && world.engine.locals.is_empty() && world.engine.pools.is_empty());
}

#[test]
fn a_large_job_does_not_starve_among_small_ones_however_long_they_run() {
    for seconds in [7, 3600] {
        let mut world = one_queue(cpus(4, json!({})));
        (1..=4).for_each(|number| world.run(&format!("early{number}"), job("q", 1, seconds * number / 4)));
        world.submit("large", job("q", 4, 1));
        (0..500).for_each(|number| world.submit(&format!("small{number}"), job("q", 1, seconds + number % 5)));
        world.advance(60 + 4 * seconds);
        assert!(world.started_at("large").is_some(), "{seconds}");
    }
}

#[test]
fn a_reservation_lets_pass_what_cannot_delay_it_and_yields_once_if_its_start_is_known() {
    let mut world = one_queue(json!({"resourceGroups": [group("cpu", 4, json!({})), group("memory", 4, json!({}))]}));
    world.run("driver", Job { time_limit: Some(1000), ..job("q", 2, 1000) });
    world.run("large", job("q", 4, 1));
    world.advance(61);
    world.run("executor", job("q", 1, 5));
    world.run("too-long", Job { time_limit: Some(2000), ..job("q", 1, 5) });
    world.run("short", Job { time_limit: Some(900), ..job("q", 1, 5) });
    world.run("no-cpu", Job { requests: vec![("memory", 1)], ..job("q", 0, 5) });
    assert_eq!(world.running(), ["driver", "no-cpu", "short"]);
    world.run("twice-as-long", Job { time_limit: Some(1700), ..job("q", 1, 5) });
    world.advance(200);
    world.run("too-late", Job { time_limit: Some(1700), ..job("q", 1, 5) });
    world.advance(2000);
    let starts = ["twice-as-long", "large", "executor", "too-long", "too-late"].map(|name| world.started_at(name));
    assert_eq!(starts, [121, 1000, 1001, 1001, 1001].map(Some));
}

#[test]
fn a_reservation_without_a_known_start_yields_to_anything() {
    let mut world = one_queue(cpus(4, json!({})));
    world.run("driver", job("q", 2, 1000));
    world.run("large", job("q", 4, 1));
    world.advance(61);
    world.run("executor", job("q", 1, 5));
    world.advance(2000);
    assert_eq!(["executor", "large"].map(|name| world.started_at(name)), [121, 1000].map(Some));
}

#[test]
fn nothing_is_reserved_for_a_job_that_its_namespace_forbids() {
    let mut world = one_queue(cpus(4, json!({})));
    world.run("first", job("q", 2, 1000));
    world.run("large", Job { is_forbidden: true, ..job("q", 4, 1) });
    world.advance(61);
    world.run("small", job("q", 1, 5));
    assert_eq!(world.running(), ["first", "small"]);
}
