//! Tasks that run out of memory get more.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::job_demand;
use api::job_state::JobState;
use api::proto::batch_v1::{JobAdmission, JobFailure};
use api::quantity::Quantity;
use api::why::pod::{Failure, Pending};
use queueing::Notice;
use serde_json::{Value, json};

use super::interruption_tests::counters;
use super::queue_tests::queued;
use super::world::World;
use crate::cache::pod_view::Phase;
use crate::directives::Directive;

/// An array of three tasks that start with 1Gi, may grow to 4Gi, and have no retries.
fn spec(edit: impl FnOnce(&mut Value)) -> Value {
    let memory = json!({"memory": "1Gi"});
    let container = json!({"name": "main", "resources": {"requests": memory, "limits": memory}});
    let mut spec = json!({
        "parallelism": 3, "completions": 3, "completionMode": "Indexed", "backoffLimit": 100, "backoffLimitPerIndex": 0,
        "memoryRetry": {"max": "4Gi"}, "template": {"spec": {"restartPolicy": "Never", "containers": [container]}},
    });
    edit(&mut spec);
    spec
}

fn as_gang(spec: &mut Value) {
    spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
    spec["maxFailedIndexes"] = json!(0);
}

fn queued_array() -> World {
    let mut world = queued(&spec(|_| {}));
    world.job.metadata.as_mut().unwrap().annotations.insert(api::queue::MIN_PARALLELISM.into(), "1".into());
    started(world)
}

fn started(mut world: World) -> World {
    world.admit();
    world.report_all(Phase::Running);
    world.settle();
    world
}

impl World {
    /// Grants what the Job asks for, at the size that it asks for.
    fn admit(&mut self) {
        self.settle();
        let requests = job_demand::pod_requests(&self.job, &[]).into_iter().map(|(name, amount)| (name, amount.into()));
        self.grant_with(JobAdmission { requests: requests.collect(), ..JobAdmission::default() });
        self.settle();
    }

    fn pod_of(&self, index: i32) -> String {
        self.alive().iter().find(|pod| pod.index == Some(index)).unwrap().name.clone()
    }

    /// Reports the OOM kill of a container with this limit. The Pod has yet to end.
    fn kill_container(&mut self, name: &str, container: &str, limit: &str) {
        let why = Diagnosis::new(
            format!("limit {limit}"),
            CauseType::MemoryLimit.counted(Quantity::parse(limit).unwrap().value()),
        );
        let cause = JobFailure {
            reason: "OOMKilled".into(),
            container: container.into(),
            exit_code: Some(137),
            causes: why.stored(),
            message: why.message,
            ..JobFailure::default()
        };
        let pod = self.pods.get_mut(name).unwrap();
        pod.incidents = [cause.clone()].into();
        pod.exits = vec![(container.into(), 137)];
        pod.failure = Some(Box::new(Failure { cause, is_past: false }));
    }

    fn run_out_of_memory(&mut self, index: i32, limit: &str) {
        let name = self.pod_of(index);
        self.kill_container(&name, "main", limit);
        self.report(&name, Phase::Failed);
    }

    fn last_memory(&self) -> String {
        let resources = self.last_spec.containers[0].resources.clone().unwrap();
        assert_eq!(resources.requests, resources.limits);
        resources.limits["memory"].string.clone()
    }

    fn end_stopping_pods(&mut self) {
        self.settle();
        let stopping = self.alive().into_iter().filter(|pod| pod.deletion.is_some());
        stopping.for_each(|pod| self.report(&pod.name, Phase::Failed));
        self.settle();
    }

    fn notes(&self) -> String {
        api::why::explanation::of(&self.job, self.now, Vec::new()).notes.join("\n")
    }
}

#[test]
fn a_killed_task_runs_again_at_once_with_twice_the_memory_until_the_maximum() {
    let mut world = started(World::of(&spec(|_| {})));
    assert_eq!(
        world.last_spec.containers[0].env.iter().filter(|variable| variable.name == "JOB_MEMORY_MIB").count(),
        1
    );
    for (limit, next) in [("1Gi", "2Gi"), ("2Gi", "4Gi")] {
        world.run_out_of_memory(1, limit);
        assert_eq!((counters(&mut world), world.last_memory()), ((0, 0, 3), next.to_owned()));
    }
    world.preempt(&world.pod_of(0));
    world.run_out_of_memory(1, "4Gi");
    assert_eq!(counters(&mut world).1, 2);
    assert_eq!(
        world.status().failed_indexes(),
        "0,1",
        "a preemption raises nothing, and the maximum is an ordinary failure"
    );
    assert!(world.notes().contains("1 of 3 tasks needed more memory: 1 got 4Gi"), "{}", world.notes());
}

#[test]
fn a_kill_that_is_seen_again_by_a_new_leader_doubles_only_once() {
    let mut world = started(World::of(&spec(|_| {})));
    let name = world.pod_of(1);
    world.kill_container(&name, "main", "1Gi");
    (0..3).for_each(|_| drop(world.look()));
    assert_eq!(world.created.len(), 3, "the Pod still stores its checkpoint");
    world.report(&name, Phase::Failed);
    assert_eq!((counters(&mut world), world.last_memory()), ((0, 0, 3), "2Gi".to_owned()));
}

#[test]
fn a_preempted_task_keeps_its_size_and_its_used_retries() {
    let mut world = started(World::of(&spec(|spec| {
        spec["requeueLimit"] = json!(3);
        spec["backoffLimitPerIndex"] = json!(1);
    })));
    world.exit(&world.pod_of(1), 137);
    world.wait(10);
    assert_eq!(world.last_memory(), "1Gi", "exit 137 is no OOM kill");
    world.run_out_of_memory(1, "1Gi");
    world.settle();
    world.report_all(Phase::Running);
    world.preempt(&world.pod_of(1));
    world.end_stopping_pods();
    assert_eq!((world.created.len(), world.last_memory()), (6, "2Gi".to_owned()));
    world.exit(&world.pod_of(1), 1);
    world.settle();
    assert_eq!(world.status().failed_indexes(), "1");
}

#[test]
fn another_container_or_a_failure_policy_keeps_the_ordinary_rules() {
    let rule = json!({"action": "Count", "onExitCodes": {"operator": "In", "values": [137]}});
    for (container, policy) in [("other", Value::Null), ("main", json!({"rules": [rule]}))] {
        let mut world = started(World::of(&spec(|spec| spec["podFailurePolicy"] = policy)));
        let name = world.pod_of(1);
        world.kill_container(&name, container, "1Gi");
        world.report(&name, Phase::Failed);
        assert_eq!((counters(&mut world), world.status().memory_sizes), ((0, 1, 2), Vec::new()), "{container}");
    }
}

#[test]
fn a_job_without_indexes_has_one_size_for_all_new_pods() {
    let mut world = started(World::of(&spec(|spec| {
        spec["completionMode"] = json!("NonIndexed");
        spec["completions"] = json!(5);
        spec["backoffLimitPerIndex"] = Value::Null;
    })));
    let names = world.created.clone();
    for name in &names[..2] {
        world.kill_container(name, "main", "1Gi");
        world.report(name, Phase::Failed);
        world.settle();
    }
    world.report(&names[2], Phase::Succeeded);
    assert_eq!((counters(&mut world), world.last_memory()), ((1, 0, 3), "2Gi".to_owned()));
}

#[test]
fn a_queued_array_runs_one_size_at_a_time() {
    let mut world = queued_array();
    world.run_out_of_memory(1, "1Gi");
    world.report(&world.pod_of(0), Phase::Succeeded);
    world.admit();
    assert_eq!((counters(&mut world), world.held()), ((1, 0, 1), Some(1)));
    assert!(world.notes().contains("1 task waits for more memory until those with 1Gi"), "{}", world.notes());
    world.report(&world.pod_of(2), Phase::Succeeded);
    world.settle();
    assert_eq!(
        (world.held(), job_demand::pod_requests(&world.job, &[])["memory"].to_string()),
        (None, "2Gi".to_owned())
    );
    let stale = [("memory".to_owned(), Quantity::bytes(1 << 30).into())].into();
    world.grant_with(JobAdmission { requests: stale, ..JobAdmission::default() });
    assert_eq!(world.held(), None, "a grant for the old size is refused");
    world.admit();
    assert_eq!((counters(&mut world), world.last_memory()), ((2, 0, 1), "2Gi".to_owned()));
    assert_eq!(world.status().queue.unwrap().evictions, 0);
}

#[test]
fn a_gang_and_a_queued_job_that_is_no_array_restart_whole() {
    for world in [World::of(&spec(as_gang)), queued(&spec(as_gang)), queued(&spec(|_| {}))] {
        let mut world = started(world);
        world.run_out_of_memory(1, "1Gi");
        world.end_stopping_pods();
        world.admit();
        assert_eq!((counters(&mut world), world.created.len(), world.last_memory()), ((0, 0, 3), 6, "2Gi".to_owned()));
    }
}

#[test]
fn a_rank_that_has_lost_its_killed_peer_uses_no_retry() {
    let mut world = started(World::of(&spec(as_gang)));
    world.nodes.heartbeats.insert("n1".into(), super::Heartbeat::default());
    world.exit(&world.pod_of(0), 1);
    world.settle();
    assert_eq!(JobState::of(&world.job), JobState::Running, "the other nodes have yet to answer");
    world.kill_container(&world.pod_of(1), "main", "1Gi");
    world.end_stopping_pods();
    assert_eq!((counters(&mut world), world.last_memory()), ((0, 0, 3), "2Gi".to_owned()));
}

#[track_caller]
fn assert_given_up(world: &World, obstacle: &str) {
    let status = world.status();
    let cause = api::why::failure::causes(&world.job).next().unwrap();
    assert_eq!(cause.reason, "OOMKilled");
    assert!(
        cause.message.starts_with("limit 1Gi, and it cannot get 2Gi") && cause.message.contains(obstacle),
        "{cause:?}"
    );
    assert_eq!(cause.diagnosis().count(CauseType::MemoryUnavailable), Some(2 << 30));
    assert!(status.conditions.iter().all(|condition| !condition.r#type.contains("Memory")));
}

#[test]
fn a_size_that_fits_no_node_fails_its_task_after_five_minutes() {
    let mut world = started(World::of(&spec(|_| {})));
    world.run_out_of_memory(1, "1Gi");
    world.settle();
    let why = Diagnosis::new("no room", CauseType::Insufficient.named("memory")).with(CauseType::NeverFits);
    let name = world.pod_of(1);
    world.pods.get_mut(&name).unwrap().wait = Some(Arc::new(Pending::obstacle("Unschedulable", why)));
    world.settle();
    world.wait(299);
    assert_eq!(counters(&mut world), (0, 0, 3));
    world.wait(1);
    assert_eq!((counters(&mut world), world.status().failed_indexes()), ((0, 0, 2), "1"));
    assert_given_up(&world, "no node is large enough");
}

#[test]
fn a_size_above_the_queues_quota_fails_the_job_after_five_minutes() {
    let mut world = queued_array();
    world.run_out_of_memory(1, "1Gi");
    world.report_all(Phase::Succeeded);
    world.settle();
    let exceeds = |resource: &str| {
        let why = Diagnosis::new(format!("too much {resource}"), CauseType::QueueQuotaTooSmall.named(resource));
        Directive::Wait(Arc::new(Notice { reason: "ExceedsMaxQuota", why, hold: None }))
    };
    world.direct(exceeds("cpu"));
    world.settle();
    world.wait(3600);
    world.direct(exceeds("memory"));
    world.settle();
    world.wait(299);
    assert_eq!(JobState::of(&world.job), JobState::Waiting);
    world.wait(1);
    assert_eq!(JobState::of(&world.job), JobState::Failed);
    assert_given_up(&world, "too much memory");
}

#[test]
fn a_lowered_limit_range_fails_the_task_at_once_and_spares_those_that_run() {
    let range = json!({"spec": {"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]}});
    for per_index in [json!(0), Value::Null] {
        let mut world = started(World::of(&spec(|spec| spec["backoffLimitPerIndex"] = per_index.clone())));
        world.run_out_of_memory(0, "1Gi");
        world.settle();
        world.report_all(Phase::Running);
        world.limits.ranges = vec![Arc::new(api::proto::json::decode(range.to_string().as_bytes()).unwrap().value)];
        assert_eq!(counters(&mut world), (0, 0, 3));
        world.run_out_of_memory(1, "1Gi");
        world.end_stopping_pods();
        assert_given_up(&world, "maximum memory");
        let expected = if per_index.is_null() { (JobState::Failed, "") } else { (JobState::Running, "1") };
        assert_eq!((JobState::of(&world.job), world.status().failed_indexes()), expected);
    }
}

#[test]
fn a_work_queue_replaces_its_killed_worker_even_after_a_success() {
    let work_queue = spec(|spec| {
        spec["completionMode"] = json!("NonIndexed");
        spec["completions"] = Value::Null;
        spec["parallelism"] = json!(2);
        spec["backoffLimitPerIndex"] = Value::Null;
    });
    for world in [World::of(&work_queue), queued(&work_queue)] {
        let mut world = started(world);
        let names = world.created.clone();
        world.report(&names[0], Phase::Succeeded);
        world.settle();
        world.kill_container(&names[1], "main", "1Gi");
        world.report(&names[1], Phase::Failed);
        world.admit();
        assert_eq!((counters(&mut world), world.last_memory()), ((1, 0, 1), "2Gi".to_owned()));
        world.report_all(Phase::Succeeded);
        world.settle();
        assert_eq!(JobState::of(&world.job), JobState::Complete);
    }
}

#[test]
fn a_quota_that_stops_every_pod_only_delays_a_grown_task() {
    let mut world = started(World::of(&spec(|_| {})));
    world.pod_quota(0, 0);
    world.run_out_of_memory(1, "1Gi");
    world.settle();
    world.wait(3600);
    world.limits.quotas.clear();
    assert_eq!((counters(&mut world), world.last_memory()), ((0, 0, 3), "2Gi".to_owned()));
}

#[test]
fn a_grown_task_that_waits_for_a_resource_quota_lets_smaller_ones_pass() {
    let mut world = started(World::of(&spec(|spec| spec["parallelism"] = json!(1))));
    let hard = json!({"requests.memory": "4Gi"});
    let status = json!({"hard": hard, "used": {"requests.memory": "3Gi"}});
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}, "status": status});
    world.limits.quotas = vec![Arc::new(api::proto::json::decode(quota.to_string().as_bytes()).unwrap().value)];
    world.run_out_of_memory(0, "1Gi");
    for index in [1, 2] {
        world.settle();
        world.report(&world.pod_of(index), Phase::Succeeded);
    }
    assert_eq!((counters(&mut world), world.status().waiting.unwrap().reason), ((2, 0, 0), "FailedCreate".to_owned()));
    world.limits.quotas.clear();
    assert_eq!((counters(&mut world), world.last_memory()), ((2, 0, 1), "2Gi".to_owned()));
}

#[test]
fn a_queued_array_is_not_charged_the_large_size_for_small_tasks_that_open_later() {
    let mut world = queued(&spec(|spec| spec["dependsOn"] = json!([{"name": "up", "condition": "IndexComplete"}])));
    world.job.metadata.as_mut().unwrap().annotations.insert(api::queue::MIN_PARALLELISM.into(), "1".into());
    world.parent("up", "Running", Some(("0", "", 3)));
    let mut world = started(world);
    world.run_out_of_memory(0, "1Gi");
    world.admit();
    world.parent("up", "Running", Some(("0-2", "", 3)));
    world.admit();
    world.report(&world.pod_of(0), Phase::Succeeded);
    world.admit();
    let charged = job_demand::held(&world.job).unwrap().requests["memory"].string.clone();
    assert_eq!((counters(&mut world), charged), ((1, 0, 2), "1Gi".to_owned()));
}

#[test]
fn a_gang_that_waits_for_an_answer_from_a_peer_keeps_its_deadline() {
    let mut world = started(World::of(&spec(|spec| {
        as_gang(spec);
        spec["activeDeadlineSeconds"] = json!(60);
    })));
    world.nodes.reasons.insert("n1".into(), "NodeUnreachable");
    world.report(&world.pod_of(0), Phase::Succeeded);
    world.wait(60);
    assert_eq!(JobState::of(&world.job), JobState::Failing);
}

#[test]
fn the_other_containers_of_a_killed_one_are_stopped() {
    let with_peer = |spec: &mut Value| {
        spec["template"]["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "peer"}));
        spec["memoryRetry"]["container"] = json!("main");
    };
    let gang = spec(|spec| {
        with_peer(spec);
        as_gang(spec);
    });
    for spec in [spec(with_peer), gang] {
        let mut world = started(World::of(&spec));
        let name = world.pod_of(1);
        world.kill_container(&name, "main", "1Gi");
        world.end_stopping_pods();
        world.end_stopping_pods();
        assert_ne!(world.pod_of(1), name);
        assert_eq!((counters(&mut world), world.last_memory().as_str()), ((0, 0, 3), "2Gi"));
    }
}
