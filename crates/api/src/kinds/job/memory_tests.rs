use proto::batch_v1::Job;
use proto::raftsman_v1::JobChanges;
use serde_json::{Value, json};

use super::*;

fn container(name: &str, memory: &str) -> Value {
    json!({"name": name, "command": ["run"], "resources": {"limits": {"memory": memory}}})
}

fn spec_with(retry: &Value, pod: &Value) -> JobSpec {
    let spec = json!({"memoryRetry": retry, "template": {"spec": pod}});
    proto::json::decode(spec.to_string().as_bytes()).unwrap().value
}

fn spec(base: &str, max: &str) -> JobSpec {
    spec_with(&json!({"max": max}), &json!({"restartPolicy": "Never", "containers": [container("main", base)]}))
}

fn quantity(text: &str) -> Quantity {
    Quantity::parse(text).unwrap()
}

fn indexes(text: &str) -> Indexes {
    Indexes::known(text, i32::MAX)
}

fn listed(sizes: &[JobMemorySize]) -> String {
    let entry = |size: &JobMemorySize| format!("{}={}", memory(size), if size.all { "all" } else { &size.indexes });
    Vec::from_iter(sizes.iter().map(entry)).join(" ")
}

#[test]
fn a_task_doubles_at_most_ten_times_and_ends_at_the_maximum() {
    let steps = |base, max| {
        let spec = spec(base, max);
        let policy = Policy::of(&spec).unwrap();
        let sizes = iter::successors(Some(policy.base), |size| policy.after(size.value()));
        Vec::from_iter(sizes.map(|size| size.to_string())).join(" ")
    };
    assert_eq!(steps("2Gi", "12Gi"), "2Gi 4Gi 8Gi 12Gi");
    assert_eq!(steps("1G", "4G"), "1G 2G 4G");
    assert_eq!(steps("1Gi", "1Gi"), "1Gi");
    assert_eq!(steps("1Mi", "1Ti"), "1Mi 2Mi 4Mi 8Mi 16Mi 32Mi 64Mi 128Mi 256Mi 512Mi 1Ti");
}

#[test]
fn each_index_has_one_size_which_never_falls() {
    let mut sizes = Vec::new();
    for (tasks, to) in [("1,3", "4Gi"), ("3", "8Gi"), ("2,3", "4Gi"), ("3", "8Gi")] {
        raise(&mut sizes, Some(&indexes(tasks)), quantity(to));
    }
    assert_eq!(listed(&sizes), "4Gi=1,2 8Gi=3");
    assert_eq!(Vec::from_iter(sizes.iter().map(|size| size.tasks)), [2, 1]);
    raise(&mut sizes, None, quantity("4Gi"));
    raise(&mut sizes, Some(&indexes("0")), quantity("4Gi"));
    assert_eq!(listed(&sizes), "4Gi=all 8Gi=3");
}

#[test]
fn a_lowered_maximum_caps_the_stored_sizes() {
    let mut status = JobStatus::default();
    raise(&mut status.memory_sizes, Some(&indexes("1")), quantity("4Gi"));
    raise(&mut status.memory_sizes, Some(&indexes("2")), quantity("8Gi"));
    let groups = |max| {
        let spec = spec("2Gi", max);
        let groups = Policy::of(&spec).unwrap().groups(&status, &indexes("0-3"));
        Vec::from_iter(groups.iter().map(|group| format!("{}={}", group.memory, group.indexes))).join(" ")
    };
    assert_eq!(groups("8Gi"), "2Gi=0,3 4Gi=1 8Gi=2");
    assert_eq!(groups("3Gi"), "2Gi=0,3 3Gi=1,2");
    assert_eq!(groups("2Gi"), "2Gi=0-3");
}

#[test]
fn a_retry_keeps_the_sizes_of_unfinished_tasks_until_it_sets_the_memory() {
    let mut before = JobStatus { completed_indexes: "0,1".into(), ..JobStatus::default() };
    raise(&mut before.memory_sizes, Some(&indexes("1")), quantity("4Gi"));
    raise(&mut before.memory_sizes, Some(&indexes("0,2")), quantity("8Gi"));
    let status = JobStatus { memory_sizes: inherited(&before), ..JobStatus::default() };
    let mut job = Job { spec: Some(spec("2Gi", "8Gi")), status: Some(status), ..Job::default() };
    let mut change = |requested: JobChanges| {
        changes::apply(&mut job, &requested, &[]).unwrap();
        let max = job.spec.clone().unwrap().memory_retry.unwrap().max.unwrap().string;
        let status = job.status.clone().unwrap();
        format!("{max}; {}; {}", listed(&status.memory_sizes), status.changes.join(" "))
    };
    assert_eq!(change(JobChanges { max_memory: "16Gi".into(), ..Default::default() }), "16Gi; 8Gi=2; max-memory=16Gi");
    assert_eq!(change(JobChanges { memory: "4Gi".into(), ..Default::default() }), "16Gi; ; max-memory=16Gi memory=4Gi");
    assert_eq!(
        change(JobChanges { memory: "32Gi".into(), ..Default::default() }),
        "32Gi; ; memory=32Gi max-memory=32Gi"
    );
}

#[test]
fn an_invalid_policy_names_its_field() {
    let problem = |retry: Value, policy: &str, containers: Value| {
        let mut errors = Errors::new();
        let spec = spec_with(&retry, &json!({"restartPolicy": policy, "containers": containers}));
        validate(&spec, &Path::new("spec"), &mut errors);
        crate::field::summary(&errors)
    };
    let one = || json!([container("main", "2Gi")]);
    let two = || json!([container("main", "2Gi"), {"name": "other"}]);
    for (found, expected) in [
        (
            problem(json!({"max": "1Gi"}), "Never", one()),
            "spec.memoryRetry.max: Invalid value: \"1Gi\": must be at least",
        ),
        (problem(json!({}), "Never", one()), "spec.memoryRetry.max: Required"),
        (problem(json!({"max": "4Gi"}), "OnFailure", one()), "requires restartPolicy Never"),
        (problem(json!({"max": "4Gi"}), "Never", two()), "spec.memoryRetry.container: Unsupported value"),
        (problem(json!({"max": "4Gi", "container": "other"}), "Never", two()), "requires a memory limit"),
    ] {
        assert!(found.contains(expected), "{found}");
    }
}
