//! Scenarios as text: each file in `golden/` has commands (lines that begin with `>`) and what followed from them.
//!
//! With `UPDATE_GOLDEN=1` the files are written anew; the change is then read as a diff.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::batch_v1::{
    JobDependency, JobDependencyStatus, JobOutput, JobSpec, JobStatus, PodFailurePolicy,
    PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
    SuccessPolicy, SuccessPolicyRule,
};
use api::proto::core_v1::{Container, EnvVar, Pod, PodSpec, PodTemplateSpec};
use api::proto::raftsman_v1::write::Op;
use api::time::{self, to_time};
use api::{dependency, indexes};
use chrono::{DateTime, TimeDelta};

use super::world::World;
use crate::cache::pod_view::{Failures, Phase, PodView};
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Target;

#[test]
fn scenarios_end_as_written() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/job/decide/golden");
    let mut files: Vec<_> = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty());
    for file in files {
        let want = std::fs::read_to_string(&file).unwrap();
        let got = run(&want);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&file, got).unwrap();
        } else {
            assert_eq!(got, want, "{} (UPDATE_GOLDEN=1 rewrites it)", file.display());
        }
    }
}

/// Runs the commands of a scenario, and gives it back with what followed.
fn run(text: &str) -> String {
    let mut world = None;
    let mut out = String::new();
    for line in text.lines() {
        if line.starts_with('#') || line.is_empty() {
            writeln!(out, "{line}").unwrap();
        }
        let Some(command) = line.strip_prefix("> ") else { continue };
        writeln!(out, "{line}").unwrap();
        let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
        if verb == "job" {
            let mut spec = JobSpec { parallelism: Some(1), completions: Some(1), ..Default::default() };
            set(&mut spec, rest);
            world = Some(World::new(spec));
        } else {
            out.push_str(&act(world.as_mut().expect("the first command is job"), verb, rest));
        }
    }
    out
}

fn act(world: &mut World, verb: &str, rest: &str) -> String {
    let (first, second) = rest.split_once(' ').unwrap_or((rest, ""));
    match verb {
        "look" => return look(world),
        "settle" => {
            let mut out = String::new();
            loop {
                let before = world.job.status.clone();
                let next = look(world);
                let waits = |line: &str| line.starts_with("  again in ") && line != "  again in 0s";
                let done = world.job.status == before && next.lines().skip(1).all(waits);
                out.push_str(&next);
                if done {
                    return out;
                }
            }
        }
        "spec" => {
            set(world.job.spec.as_mut().unwrap(), rest);
            world.touch_job();
        }
        "wait" => world.now += TimeDelta::milliseconds((rest.parse::<f64>().unwrap() * 1000.0) as i64),
        "pod" => {
            for alias in first.split(',') {
                let name = world.created[alias[1..].parse::<usize>().unwrap() - 1].clone();
                match second.split_once('=') {
                    None if second == "Deleted" => world.delete(&name),
                    None => world.report(&name, Phase::of(second)),
                    Some(("exit", code)) => {
                        let pod = world.pods.get_mut(&name).unwrap();
                        pod.exits = vec![("main".into(), code.parse().unwrap())];
                        world.report(&name, Phase::Failed);
                    }
                    Some((field, value)) => change(world.pods.get_mut(&name).unwrap(), field, value),
                }
            }
        }
        "parent" if second == "absent" => {
            world.parents.remove(first);
        }
        // parent extract Running 0-2 3 of 5: indexes 0 to 2 are complete, 3 has failed.
        "parent" => {
            let words: Vec<&str> = second.split(' ').collect();
            let indexes = match words[1..] {
                [completed, failed, "of", completions] => {
                    Some((completed.trim_matches('-'), failed.trim_matches('-'), completions.parse().unwrap()))
                }
                _ => None,
            };
            world.parent(first, words[0], indexes);
        }
        // left extract 0:a,2:c: what its Pods have left.
        "left" => {
            let output = |text: &str| match text.split_once(':') {
                Some((index, text)) => JobOutput { index: index.parse().ok(), text: text.into() },
                None => JobOutput { index: None, text: text.into() },
            };
            let parent = Arc::make_mut(world.parents.get_mut(first).unwrap());
            parent.status.get_or_insert_default().outputs = second.split(',').map(output).collect();
        }
        // The Job goes on where another has ended: with so many successes, or with these indexes.
        "begun" => {
            let status = world.job.status.get_or_insert_default();
            match first.parse() {
                Ok(succeeded) => status.succeeded = succeeded,
                Err(_) => status.completed_indexes = first.trim_end_matches(',').into(),
            }
        }
        // restored yes: the annotation of `snapshot restore --paused`.
        "restored" => {
            let annotations = &mut world.job.metadata.as_mut().unwrap().annotations;
            annotations.insert(api::restore::PAUSED.into(), (rest == "yes").to_string());
            world.touch_job();
        }
        "awaited" => world.waited_for = rest == "yes",
        // rejected create,p2: the API has rejected new Pods and a write of p2.
        "rejected" => {
            let target = |word: &str| match word.strip_prefix('p') {
                Some(n) => Target::object(Pod::INFO, "default", &world.created[n.parse::<usize>().unwrap() - 1]),
                None => Target::create(Pod::INFO),
            };
            world.rejected = rest.split(',').filter(|word| *word != "none").map(target).collect();
        }
        "delete" => {
            world.touch_job();
            world.job.metadata.as_mut().unwrap().deletion_timestamp = Some(to_time(world.now));
        }
        other => panic!("no command {other}"),
    }
    String::new()
}

fn change(pod: &mut PodView, field: &str, value: &str) {
    match field {
        "restarts" => pod.restarts = value.parse().unwrap(),
        "failedRestarts" => {
            pod.restarts = value.parse().unwrap();
            pod.failed_restarts = pod.restarts;
        }
        "condition" => pod.conditions = Arc::new(vec![(value.into(), "True".into())]),
        "label" => pod.labels = Arc::new(BTreeMap::from([("of".into(), value.into())])),
        "owner" => pod.object.owners.clear(),
        "index" => pod.index = value.parse().ok(),
        "output" => pod.output = Some(value.into()),
        other => panic!("no field {other}"),
    }
}

/// `FailJob:42,43;Ignore:DisruptionTarget;Count:!0`: rules, each for exit codes (`!`: all but these) or a condition.
fn failure_policy(text: &str) -> PodFailurePolicy {
    let rule = |rule: &str| {
        let (action, what) = rule.split_once(':').unwrap();
        let (operator, codes) = what.strip_prefix('!').map_or(("In", what), |codes| ("NotIn", codes));
        let mut rule = PodFailurePolicyRule { action: action.into(), ..Default::default() };
        match codes.split(',').map(str::parse).collect::<Result<Vec<i32>, _>>() {
            Ok(values) => {
                let codes =
                    PodFailurePolicyOnExitCodesRequirement { operator: operator.into(), values, ..Default::default() };
                rule.on_exit_codes = Some(codes);
            }
            Err(_) => {
                let condition = PodFailurePolicyOnPodConditionsPattern { r#type: what.into(), status: "True".into() };
                rule.on_pod_conditions.push(condition);
            }
        }
        rule
    };
    PodFailurePolicy { rules: text.split(';').map(rule).collect() }
}

/// `0-2:2;:5`: rules, each with indexes, a count or both.
fn success_policy(text: &str) -> SuccessPolicy {
    let rule = |rule: &str| {
        let (indexes, count) = rule.split_once(':').unwrap();
        let succeeded_indexes = Some(indexes.to_owned()).filter(|indexes| !indexes.is_empty());
        SuccessPolicyRule { succeeded_indexes, succeeded_count: count.parse().ok() }
    };
    SuccessPolicy { rules: text.split(';').map(rule).collect() }
}

fn set(spec: &mut JobSpec, settings: &str) {
    for setting in settings.split_whitespace() {
        let (field, value) = setting.split_once('=').unwrap();
        let number = value.parse::<i32>().ok();
        match field {
            "parallelism" => spec.parallelism = number,
            "completions" => spec.completions = number,
            "backoffLimit" => spec.backoff_limit = number,
            "deadline" => spec.active_deadline_seconds = number.map(i64::from),
            "suspend" => spec.suspend = Some(value == "true"),
            "replace" => spec.pod_replacement_policy = Some(value.into()),
            "managedBy" => spec.managed_by = Some(value.into()),
            "mode" => spec.completion_mode = Some(value.into()),
            "backoffLimitPerIndex" => {
                spec.backoff_limit_per_index = number;
                spec.backoff_limit = Some(i32::MAX);
            }
            "maxFailedIndexes" => spec.max_failed_indexes = number,
            "keepFailedPods" => spec.keep_failed_pods = number,
            "podFailurePolicy" => spec.pod_failure_policy = Some(failure_policy(value)),
            "successPolicy" => spec.success_policy = Some(success_policy(value)),
            "restartPolicy" => {
                let pod = PodSpec { restart_policy: value.into(), ..Default::default() };
                spec.template = Some(PodTemplateSpec { spec: Some(pod), ..Default::default() });
            }
            "dependsOn" => {
                spec.depends_on = if value.is_empty() { Vec::new() } else { dependency::parse(value).unwrap() };
            }
            "whenFailed" => {
                spec.depends_on.iter_mut().for_each(|on: &mut JobDependency| on.when_failed = value.into());
            }
            other => panic!("no setting {other}"),
        }
    }
}

fn look(world: &mut World) -> String {
    let before = world.job.status.clone().unwrap_or_default();
    let held = world.job.meta().finalizers.clone();
    let plan = world.look();
    let mut out = format!("look: {}\n", plan.why);
    let after = world.job.status.clone().unwrap_or_default();
    if before != after {
        writeln!(out, "  job {}", counters(&after)).unwrap();
    }
    for condition in after.conditions.iter().filter(|condition| !before.conditions.contains(condition)) {
        let (kind, status, reason) = (&condition.r#type, &condition.status, &condition.reason);
        writeln!(out, "  condition {kind}={status} {reason}: {}", condition.message).unwrap();
    }
    for dependency in after.dependencies.iter().filter(|dependency| !before.dependencies.contains(dependency)) {
        let JobDependencyStatus { name, uid, state, indexes, outputs, .. } = dependency;
        let line = format!("  dependency {name} {state} {uid} {indexes} {}", texts(outputs));
        writeln!(out, "{}", line.trim_end()).unwrap();
    }
    if held != world.job.meta().finalizers {
        writeln!(out, "  finalizers {:?}", world.job.meta().finalizers).unwrap();
    }
    out.push_str(&pods(&plan));
    for event in &plan.events {
        let kind = if event.warning { "Warning" } else { "Normal" };
        writeln!(out, "  event {kind} {}: {}", event.reason, event.message).unwrap();
    }
    if let Some(after) = plan.requeue_after {
        writeln!(out, "  again in {}s", after.as_secs_f64()).unwrap();
    }
    alias(world, out)
}

fn texts(outputs: &[JobOutput]) -> String {
    let text = |output: &JobOutput| match output.index {
        Some(index) => format!("{index}:{}", output.text),
        None => output.text.clone(),
    };
    outputs.iter().map(text).collect::<Vec<_>>().join(",")
}

fn counters(status: &JobStatus) -> String {
    let since = |at: &Option<_>| match time::opt(at) {
        Some(at) => format!("{}s", (at - DateTime::UNIX_EPOCH).num_seconds()),
        None => "-".into(),
    };
    let indexes = match (status.completed_indexes.as_str(), status.failed_indexes.as_deref()) {
        ("", None) => String::new(),
        (completed, None) => format!(" completedIndexes={completed}"),
        (completed, Some(failed)) => format!(" completedIndexes={completed} failedIndexes={failed}"),
    };
    format!(
        "active={} ready={} terminating={} succeeded={} failed={} start={} completion={}{indexes}",
        status.active,
        status.ready.unwrap_or_default(),
        status.terminating.unwrap_or_default(),
        status.succeeded,
        status.failed,
        since(&status.start_time),
        since(&status.completion_time),
    )
}

fn pods(plan: &Plan) -> String {
    let mut out = String::new();
    for write in &plan.writes {
        match write.op() {
            Op::Create(object) => {
                let Some(api::proto::raftsman_v1::object::Object::Pod(pod)) = &object.object else { continue };
                let of_index =
                    pod.annotation(indexes::INDEX).map(|index| format!(" index={index}")).unwrap_or_default();
                let failures = [(indexes::FAILURES, "failures"), (indexes::IGNORED_FAILURES, "ignored")];
                let told = |(key, name): (&str, &str)| Some(format!(" {name}={}", pod.annotation(key)?));
                let failures: String = failures.into_iter().filter_map(told).collect();
                let given = pod.meta().annotations.iter().filter_map(|(key, text)| {
                    Some(format!(" {}={}", key.strip_prefix("output.raftsman.io/")?, text.replace('\n', ",")))
                });
                writeln!(out, "  create {}{of_index}{failures}{}", pod.name(), given.collect::<String>()).unwrap();
            }
            Op::Metadata(write) if !write.add_owners.is_empty() => writeln!(out, "  adopt {}", write.name).unwrap(),
            Op::Metadata(write) if !write.remove_owner_uids.is_empty() => {
                writeln!(out, "  let go {}", write.name).unwrap();
            }
            Op::Metadata(write) => writeln!(out, "  release {}", write.name).unwrap(),
            Op::Delete(delete) => writeln!(out, "  delete {}", delete.name).unwrap(),
            _ => {}
        }
    }
    out
}

/// Random names become p1, p2 and so on, in the order of their creation.
fn alias(world: &World, mut text: String) -> String {
    for (index, name) in world.created.iter().enumerate() {
        text = text.replace(name.as_str(), &format!("p{}", index + 1));
    }
    text
}

#[test]
fn a_pod_is_made_as_kubernetes_makes_it() {
    let world = World::new(JobSpec::default());
    let pod = crate::job::template::pod(&world.job, "pi-abcde".into(), None, None);
    let meta = pod.meta();
    assert_eq!(
        (meta.name.as_str(), meta.generate_name.as_str(), meta.namespace.as_str()),
        ("pi-abcde", "pi-", "default")
    );
    assert_eq!(meta.finalizers, ["batch.kubernetes.io/job-tracking"]);
    let owner = &meta.owner_references[0];
    assert_eq!((owner.api_version.as_str(), owner.kind.as_str(), owner.name.as_str()), ("batch/v1", "Job", "pi"));
    assert_eq!((owner.controller, owner.block_owner_deletion), (Some(true), Some(true)));
    assert_eq!(PodView::of(pod).job_key().as_deref(), Some("default/pi"));
}

#[test]
fn a_pod_of_an_index_knows_it() {
    let own = EnvVar { name: "JOB_COMPLETION_INDEX".into(), value: "mine".into(), ..Default::default() };
    let container = |env: Vec<EnvVar>| Container { env, ..Default::default() };
    let containers = vec![container(vec![]), container(vec![own.clone()])];
    let pod = PodSpec { containers, init_containers: vec![container(vec![])], ..Default::default() };
    let template = Some(PodTemplateSpec { spec: Some(pod), ..Default::default() });
    let mut world = World::new(JobSpec { template, ..Default::default() });
    let failures = Failures { counted: 2, ignored: 1 };
    let pod = crate::job::template::pod(&world.job, "pi-3-abcde".into(), Some(3), Some(failures));
    assert_eq!((pod.label(indexes::INDEX), pod.annotation(indexes::INDEX)), (Some("3"), Some("3")));
    assert_eq!(pod.annotation("batch.kubernetes.io/job-index-failure-count"), Some("2"));
    assert_eq!(pod.annotation("batch.kubernetes.io/job-index-ignored-failure-count"), Some("1"));
    assert_eq!(pod.meta().generate_name, "pi-3-");
    let spec = pod.spec.clone().unwrap();
    assert_eq!(spec.hostname, "pi-3");
    let field = |container: &Container| container.env[0].value_from.clone().unwrap().field_ref.unwrap().field_path;
    let path = "metadata.labels['batch.kubernetes.io/job-completion-index']";
    assert_eq!((field(&spec.init_containers[0]), field(&spec.containers[0])), (path.to_owned(), path.to_owned()));
    assert_eq!(spec.containers[1].env, [own], "the user's own stays");
    let view = PodView::of(pod);
    assert_eq!((view.index, view.index_failures), (Some(3), failures));
    // The index stays whole where the name is cut.
    world.job.metadata.as_mut().unwrap().name = "x".repeat(60);
    let base = crate::job::template::name_base(&world.job, Some(1234));
    assert_eq!((base.len(), base.ends_with("x-1234-")), (58, true));
    world.job.metadata.as_mut().unwrap().name = format!("{}.daily", "x".repeat(56));
    let name = format!("{}abcde", crate::job::template::name_base(&world.job, None));
    assert_eq!(api::names::dns_subdomain(&name), [""; 0], "it is cut after a dot");
}
