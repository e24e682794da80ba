//! `spec.scheduling`: its validation, and the `spec.gang` that it gives to Pods.

use proto::batch_v1::{JobSchedulingConfiguration, JobSpec};
use proto::core_v1::{PodGang, PodSpec};

use crate::field::{Error, Errors, Omitted, Path};
use crate::names;
use crate::validate::{complain, immutable};

/// The reason of the condition `DisruptionTarget` on a Pod that the scheduler preempts.
pub const PREEMPTED: &str = "PreemptionByScheduler";

/// The most Pods that can be required to start together.
pub const MIN_COUNT_MAX: i32 = 10_000;

/// How many Pods must start together; `None` if the Job is not a gang. The default is not stored, so that it follows
/// `parallelism`.
pub fn min_count(spec: &JobSpec) -> Option<i32> {
    let gang = spec.scheduling.as_ref()?.scheduling_policy.as_ref()?.gang.as_ref()?;
    Some(gang.min_count.or(spec.parallelism).unwrap_or(1))
}

/// Whether all completions form one gang, instead of running in waves.
pub fn spans_all_completions(spec: &JobSpec) -> bool {
    min_count(spec).is_some_and(|count| spec.completions.is_some_and(|all| all <= count))
}

/// Whether the preemption of one Pod stops all Pods of the Job.
pub fn is_preempted_whole(spec: &JobSpec) -> bool {
    let mode = spec.scheduling.as_ref().and_then(|scheduling| scheduling.disruption_mode.as_ref());
    min_count(spec).is_some() && mode.is_none_or(|mode| mode.single.is_none())
}

/// Whether all tasks of the Job are one gang, which an interruption restarts whole.
pub fn is_interrupted_whole(spec: &JobSpec) -> bool {
    is_preempted_whole(spec) && spans_all_completions(spec)
}

/// Whether the failure of one Pod restarts all Pods of the Job.
pub fn restarts_whole(spec: &JobSpec) -> bool {
    spec.scheduling.as_ref().is_some_and(|scheduling| scheduling.restart == "All")
}

/// Whether Raftsman's scheduler places the Pod.
pub fn has_default_scheduler(pod: &PodSpec) -> bool {
    pod.node_name.is_empty() && ["", "default-scheduler"].contains(&pod.scheduler_name.as_str())
}

/// `spec.gang` of a new Pod of the Job with this uid, of which `together` Pods must start together.
pub fn of_pod(spec: &JobSpec, uid: &str, together: i32) -> Option<PodGang> {
    let topology = spec.scheduling.as_ref()?.scheduling_constraints.as_ref().and_then(|it| it.topology.first());
    (topology.is_some() || min_count(spec).is_some()).then(|| PodGang {
        name: uid.to_owned(),
        min_count: together.max(1),
        topology_key: topology.map(|topology| topology.key.clone()).unwrap_or_default(),
        preempt_together: is_preempted_whole(spec),
    })
}

/// `at` is the path of `spec.scheduling`.
pub(super) fn validate(spec: &JobSpec, at: &Path<'_>, errors: &mut Errors) {
    let Some(scheduling) = &spec.scheduling else { return };
    if restarts_whole(spec) {
        validate_restart(spec, &at.child("restart"), errors);
    } else if !scheduling.restart.is_empty() {
        errors.push(Error::invalid(&at.child("restart"), &scheduling.restart, "must be All, or unset"));
    }
    if let Some(policy) = &scheduling.scheduling_policy {
        let at = at.child("schedulingPolicy");
        exactly_one([("basic", policy.basic.is_some()), ("gang", policy.gang.is_some())], &at, errors);
        let (at, parallelism) = (at.child("gang.minCount"), spec.parallelism.unwrap_or(1));
        match policy.gang.as_ref().and_then(|gang| gang.min_count) {
            Some(count @ ..=0) => errors.push(Error::invalid(&at, count, "must be greater than or equal to 1")),
            Some(count) if count > parallelism => {
                let detail = format!("must not be greater than parallelism ({parallelism})");
                errors.push(Error::invalid(&at, count, &detail));
            }
            _ => {}
        }
        if let Some(count) = min_count(spec).filter(|count| *count > MIN_COUNT_MAX) {
            let detail = format!("must be less than or equal to {MIN_COUNT_MAX}; it defaults to parallelism");
            errors.push(Error::invalid(&at, count, &detail));
        }
    }
    let topology = at.child("schedulingConstraints.topology");
    match scheduling.scheduling_constraints.as_ref().map_or(&[][..], |constraints| &constraints.topology) {
        [] => {}
        [one] if one.key.is_empty() => errors.push(Error::required(&topology.index(0).child("key"), "")),
        [one] => complain(names::label_key(&one.key), &one.key, &topology.index(0).child("key"), errors),
        many => errors.push(Error::too_many(&topology, many.len(), 1)),
    }
    if let Some(mode) = &scheduling.disruption_mode {
        let at = at.child("disruptionMode");
        exactly_one([("single", mode.single.is_some()), ("all", mode.all.is_some())], &at, errors);
        if mode.all.is_some() && min_count(spec).is_none() {
            let detail = "the disruptionMode `all` is not supported with the Basic scheduling policy";
            errors.push(Error::invalid(&at, "", detail));
        }
    }
}

fn validate_restart(spec: &JobSpec, at: &Path<'_>, errors: &mut Errors) {
    // A CronJob's template has no defaults yet.
    let (ranks, completions) = spec.parallelism.map_or((1, spec.completions.or(Some(1))), |it| (it, spec.completions));
    let pod = spec.template.as_ref().and_then(|template| template.spec.as_ref());
    let rules = [
        (min_count(spec) == Some(ranks), "requires schedulingPolicy.gang, with minCount unset or equal to parallelism"),
        (completions == Some(ranks), "requires completions equal to parallelism"),
        (pod.is_none_or(|pod| pod.restart_policy == "Never"), "requires restartPolicy Never in the Pod template"),
        (pod.is_none_or(has_default_scheduler), "cannot be used with nodeName or another schedulerName"),
        (min_count(spec).is_none() || is_preempted_whole(spec), "cannot be used with disruptionMode single"),
        (spec.backoff_limit_per_index.is_none(), "cannot be used with backoffLimitPerIndex; use backoffLimit"),
        (spec.success_policy.is_none(), "cannot be used with successPolicy, because every Pod must succeed"),
    ];
    errors.extend(rules.into_iter().filter(|(holds, _)| !holds).map(|(_, detail)| Error::invalid(at, "All", detail)));
}

fn exactly_one([(first, has_first), (second, has_second)]: [(&str, bool); 2], at: &Path<'_>, errors: &mut Errors) {
    if has_first && has_second {
        let detail = format!("must specify exactly one of: `{first}`, `{second}`");
        errors.push(Error::invalid(at, format!("{{{first}, {second}}}"), &detail));
    } else if !has_first && !has_second {
        errors.push(Error::invalid(at, "", &format!("must specify one of: `{first}`, `{second}`")));
    }
}

/// Only `gang.minCount` may change.
pub(super) fn validate_update(new: &JobSpec, old: &JobSpec, at: &Path<'_>, errors: &mut Errors) {
    if restarts_whole(old) && new.parallelism != old.parallelism {
        errors.push(Error::forbidden(&at.child("restart"), "a Job with restart All cannot change its parallelism"));
    }
    let (Some(new), Some(old)) = (&new.scheduling, &old.scheduling) else {
        return immutable(&new.scheduling, &old.scheduling, at, |_| Omitted, errors);
    };
    let is_gang = |it: &JobSchedulingConfiguration| it.scheduling_policy.as_ref().map(|policy| policy.gang.is_some());
    if is_gang(new) != is_gang(old) {
        let detail = "field is immutable, except for gang.minCount";
        errors.push(Error::invalid(&at.child("schedulingPolicy"), Omitted, detail));
    }
    immutable(&new.restart, &old.restart, &at.child("restart"), |_| Omitted, errors);
    let constraints = at.child("schedulingConstraints");
    immutable(&new.scheduling_constraints, &old.scheduling_constraints, &constraints, |_| Omitted, errors);
    immutable(&new.disruption_mode, &old.disruption_mode, &at.child("disruptionMode"), |_| Omitted, errors);
}

#[cfg(test)]
mod tests {
    use super::*;

    const GANG: &str = r#"{"schedulingPolicy":{"gang":{}}}"#;

    fn spec(scheduling: &str) -> JobSpec {
        let json = format!(r#"{{"parallelism":4,"scheduling":{scheduling}}}"#);
        proto::json::decode::<JobSpec>(json.as_bytes()).expect("valid JSON").value
    }

    fn fields(check: impl FnOnce(&Path<'_>, &mut Errors)) -> String {
        let mut errors = Errors::new();
        check(&Path::new("s"), &mut errors);
        errors.into_iter().map(|error| error.field).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn invalid_settings_are_named() {
        for (scheduling, expected) in [
            ("{}", ""),
            (r#"{"schedulingPolicy":{"gang":{"minCount":4}},"disruptionMode":{"all":{}}}"#, ""),
            (r#"{"schedulingPolicy":{}}"#, "s.schedulingPolicy"),
            (r#"{"schedulingPolicy":{"basic":{},"gang":{}}}"#, "s.schedulingPolicy"),
            (r#"{"schedulingPolicy":{"gang":{"minCount":0}}}"#, "s.schedulingPolicy.gang.minCount"),
            (r#"{"schedulingPolicy":{"gang":{"minCount":5}}}"#, "s.schedulingPolicy.gang.minCount"),
            (r#"{"schedulingConstraints":{"topology":[{"key":"a b"}]}}"#, "s.schedulingConstraints.topology[0].key"),
            (r#"{"schedulingConstraints":{"topology":[{"key":"a"},{"key":"b"}]}}"#, "s.schedulingConstraints.topology"),
            (r#"{"disruptionMode":{}}"#, "s.disruptionMode"),
            (r#"{"disruptionMode":{"all":{}}}"#, "s.disruptionMode"),
        ] {
            assert_eq!(fields(|at, errors| validate(&spec(scheduling), at, errors)), expected, "{scheduling}");
        }
    }

    #[test]
    fn a_whole_restart_needs_one_pod_for_each_rank() {
        let four = |scheduling: &str| JobSpec { completions: Some(4), ..spec(scheduling) };
        let valid = four(r#"{"schedulingPolicy":{"gang":{}},"restart":"All"}"#);
        assert_eq!(fields(|at, errors| validate(&valid, at, errors)), "");
        let template = proto::json::decode(br#"{"spec":{"restartPolicy":"OnFailure"}}"#).expect("valid JSON").value;
        for invalid in [
            four(r#"{"restart":"All"}"#),
            four(r#"{"schedulingPolicy":{"gang":{}},"restart":"all"}"#),
            four(r#"{"schedulingPolicy":{"gang":{"minCount":2}},"restart":"All"}"#),
            four(r#"{"schedulingPolicy":{"gang":{}},"disruptionMode":{"single":{}},"restart":"All"}"#),
            JobSpec { completions: None, ..valid.clone() },
            JobSpec { template: Some(template), ..valid.clone() },
            JobSpec { backoff_limit_per_index: Some(1), ..valid.clone() },
            JobSpec { success_policy: Some(Default::default()), ..valid.clone() },
        ] {
            assert_eq!(fields(|at, errors| validate(&invalid, at, errors)), "s.restart", "{invalid:?}");
        }
        let scaled = JobSpec { parallelism: Some(5), completions: Some(5), ..valid.clone() };
        assert_eq!(fields(|at, errors| validate_update(&scaled, &valid, at, errors)), "s.restart");
    }

    #[test]
    fn only_min_count_can_change() {
        for (new, expected) in [
            (r#"{"schedulingPolicy":{"gang":{"minCount":2}}}"#, ""),
            ("null", "s"),
            (r#"{"schedulingPolicy":{"gang":{}},"restart":"All"}"#, "s.restart"),
            ("{}", "s.schedulingPolicy"),
            (r#"{"schedulingPolicy":{"basic":{}}}"#, "s.schedulingPolicy"),
            (r#"{"schedulingPolicy":{"gang":{}},"disruptionMode":{"single":{}}}"#, "s.disruptionMode"),
        ] {
            assert_eq!(fields(|at, errors| validate_update(&spec(new), &spec(GANG), at, errors)), expected, "{new}");
        }
    }

    #[test]
    fn pods_get_a_gang_only_where_it_matters() {
        assert_eq!(min_count(&spec(GANG)), Some(4));
        assert!(of_pod(&spec(GANG), "u", 4).is_some_and(|gang| gang.preempt_together && gang.min_count == 4));
        assert_eq!(of_pod(&spec(r#"{"schedulingPolicy":{"basic":{}}}"#), "u", 1), None);
        let rack = of_pod(&spec(r#"{"schedulingConstraints":{"topology":[{"key":"rack"}]}}"#), "u", 1);
        assert!(rack.is_some_and(|gang| gang.topology_key == "rack" && !gang.preempt_together));
    }
}
