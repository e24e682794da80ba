//! The reason that a Job records on each Pod that costs no retry.

use api::pod_end::ANNOTATION;
use api::proto::batch_v1::JobFailure;
use api::proto::core_v1::PodCondition;
use api::proto::raftsman_v1::write::Op;
use api::why::pod::Failure;
use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod_view::Phase;

fn running(spec: &Value) -> World {
    let mut world = World::of(spec);
    world.settle();
    world.report_all(Phase::Running);
    world.settle();
    world
}

/// The reasons that the Job records until it has settled, sorted.
fn recorded(world: &mut World) -> Vec<String> {
    let mut reasons = Vec::new();
    loop {
        let writes = world.look().writes;
        if writes.is_empty() {
            reasons.sort();
            return reasons;
        }
        for write in writes {
            if let Op::Metadata(write) = write.op() {
                reasons.extend(write.annotations.get(ANNOTATION).cloned());
            }
        }
    }
}

fn gang(restart: &str) -> Value {
    let scheduling = json!({"schedulingPolicy": {"gang": {}}, "restart": restart});
    json!({"completions": 2, "parallelism": 2, "completionMode": "Indexed", "scheduling": scheduling})
}

#[test]
fn a_pod_that_its_job_stops_gets_the_reason_before_its_deletion() {
    let world = &mut running(&json!({"parallelism": 2}));
    world.job.spec.as_mut().unwrap().parallelism = Some(1);
    assert_eq!(recorded(world), ["NotNeeded"]);
    world.job.spec.as_mut().unwrap().suspend = Some(true);
    assert_eq!(recorded(world), ["Suspended"]);
}

#[test]
fn only_the_rank_that_broke_its_gang_has_failed() {
    let world = &mut running(&gang("All"));
    world.exit(&world.alive()[0].name.clone(), 1);
    assert_eq!(recorded(world), ["PeerStopped"]);
    assert_eq!(world.status().failed, 1);

    let world = &mut running(&gang(""));
    world.preempt(&world.alive()[0].name.clone());
    assert_eq!(recorded(world), ["PeerStopped", "Preempted"]);
    assert_eq!(world.status().failed, 0);
}

#[test]
fn a_drain_is_recorded_only_where_it_is_free() {
    for (spec, reasons, failed) in [(json!({"requeueLimit": 1}), vec!["Drained"], 0), (json!({}), vec![], 1)] {
        let world = &mut running(&spec);
        world.disrupt(&world.alive()[0].name.clone(), api::drain::EVICTION);
        assert_eq!(recorded(world), reasons);
        assert_eq!(world.status().failed, failed);
    }
}

#[test]
fn a_pod_that_its_node_refuses_costs_nothing_and_is_reported() {
    for (reason, end_reason, waits) in [("OutOfService", "TurnedAway", false), ("OutOfcpu", "NoRoom", true)] {
        let world = &mut World::of(&json!({"backoffLimit": 0, "parallelism": 5}));
        world.settle();
        world.report_all(Phase::Failed);
        for pod in world.pods.values_mut() {
            let cause =
                JobFailure { reason: reason.into(), message: "Pod was rejected. ".into(), ..JobFailure::default() };
            pod.failure = Some(Box::new(Failure { cause, is_past: false }));
            pod.disruption = Some(Box::new(PodCondition::default()));
            pod.started = None;
            pod.interrupted = true;
        }
        assert_eq!(recorded(world), [end_reason; 5]);
        let status = world.status();
        assert_eq!((status.failed, status.incidents[0].reason.as_str(), status.incidents[0].pods), (0, reason, 5));
        assert_eq!(status.incidents[0].message, "it could not start on node n1, which used no retry: Pod was rejected");
        assert_eq!(world.alive().is_empty(), waits, "{reason}");
        world.wait(10);
        assert_eq!(world.alive().len(), 5, "{reason}");
    }
}

#[test]
fn a_bad_checkpoint_costs_nothing_unless_a_rule_matches() {
    let rule = json!({"action": "Count", "onExitCodes": {"operator": "In", "values": [3]}});
    for (code, reasons, failed) in [(1, vec!["BadCheckpoint"], 0), (3, vec![], 1)] {
        let world = &mut running(&json!({"podFailurePolicy": {"rules": [rule]}}));
        let name = world.alive()[0].name.clone();
        world.exit(&name, code);
        let pod = world.pods.get_mut(&name).unwrap();
        pod.exits = vec![("main".to_owned(), code)];
        pod.checkpoint = Some(api::checkpoint::Outcome::Bad);
        assert_eq!(recorded(world), reasons);
        assert_eq!(world.status().failed, failed);
    }
}
