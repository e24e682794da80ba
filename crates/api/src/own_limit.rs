//! What a workload's own time limits say about the run that a queue limits: each Pod of an array, or else one admission.
//!
//! Backfill and planned cordons count only on deadlines that bound the whole run. A limit on each attempt does not, because
//! image pulls, file transfers or retries come on top. If it always lifted the queue's default, a Job with a short limit would
//! wait where one without a limit starts. [`crate::queue_policy::QueuePolicy::run_seconds_for`] has the rule.

use proto::batch_v1::{Job, JobSpec};
use proto::core_v1::PodSpec;
use proto::meta_v1::ObjectMeta;

use crate::checkpoint::{self, CONTINUATIONS_DEFAULT};
use crate::meta::Object;
use crate::{job_demand, job_gang, queue};

/// The longest back-off before a retry.
pub const RETRY_DELAY_MAX_SECONDS: i64 = 600;
/// The default of `backoffLimit`.
const RETRIES_DEFAULT: i32 = 6;

/// How a workload limits its own run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum OwnLimit {
    /// It has no time limit.
    #[default]
    Unlimited,
    /// Only its attempts are limited. Together they can take this many seconds.
    Attempts(i64),
    /// A deadline bounds the whole run.
    Deadline,
}

impl OwnLimit {
    /// The limit of a Job.
    pub fn of_job(job: &Job) -> OwnLimit {
        let Some(spec) = &job.spec else { return OwnLimit::Unlimited };
        let Some(pod) = spec.template.as_ref().and_then(|template| template.spec.as_ref()) else {
            return OwnLimit::Unlimited;
        };
        let has_deadline = spec.active_deadline_seconds.or(queue::max_exec_seconds(job.meta())).is_some();
        let is_array = job_demand::array_minimum(job).is_some();
        let attempt = pod.active_deadline_seconds.into_iter().chain(pod.run_deadline_seconds).min();
        match attempt {
            None if has_deadline => OwnLimit::Deadline,
            None => OwnLimit::Unlimited,
            Some(_) if is_array && pod.active_deadline_seconds.is_some() => OwnLimit::Deadline,
            // Each attempt is a new Pod, and so a run of its own.
            Some(seconds) if is_array && pod.restart_policy == "Never" => OwnLimit::Attempts(seconds),
            Some(_) if has_deadline && !is_array => OwnLimit::Deadline,
            Some(seconds) => OwnLimit::Attempts(all_attempts(spec, seconds, is_array)),
        }
    }

    /// The limit of a bare Pod.
    pub fn of_pod(meta: &ObjectMeta, spec: &PodSpec) -> OwnLimit {
        if spec.active_deadline_seconds.or(queue::max_exec_seconds(meta)).is_some() {
            return OwnLimit::Deadline;
        }
        match spec.run_deadline_seconds {
            None => OwnLimit::Unlimited,
            Some(seconds) if spec.restart_policy == "Never" => OwnLimit::Attempts(seconds),
            Some(_) => OwnLimit::Attempts(i64::MAX),
        }
    }
}

/// How long all waves, retries and continuations of a Job can take, if each attempt runs for `seconds`.
fn all_attempts(spec: &JobSpec, seconds: i64, is_array: bool) -> i64 {
    let mut rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    if rules.any(|rule| rule.action == "Ignore" && rule.on_exit_codes.is_some()) {
        return i64::MAX;
    }
    let of_indexes = spec.backoff_limit_per_index.map(|limit| limit.saturating_mul(spec.completions.unwrap_or(1)));
    let retries = i64::from(spec.backoff_limit.into_iter().chain(of_indexes).min().unwrap_or(RETRIES_DEFAULT));
    let continuations = checkpoint::of_job(spec)
        .filter(|checkpoint| checkpoint.exit_code.is_some())
        .map_or(0, |checkpoint| checkpoint.max_continuations.unwrap_or(CONTINUATIONS_DEFAULT));
    // Too few nodes or a small ResourceQuota can make its Pods run one after another.
    let may_run_in_waves = !is_array && job_gang::min_count(spec).is_none();
    let waves = spec.completions.or(spec.parallelism).filter(|_| may_run_in_waves).unwrap_or(1).max(1);
    let attempts = i64::from(waves) + retries + i64::from(continuations);
    attempts.saturating_mul(seconds).saturating_add(retries * RETRY_DELAY_MAX_SECONDS)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::queue_policy::QueuePolicy;

    const HOUR: i64 = 3600;
    const DEFAULT: Option<i64> = Some(4 * HOUR);
    const MAX: Option<i64> = Some(48 * HOUR);

    fn granted(own: OwnLimit) -> Option<i64> {
        QueuePolicy { default_run_time: DEFAULT, max_run_time: MAX, ..QueuePolicy::default() }.run_seconds_for(own)
    }

    /// What the queue grants a Job with these fields. Unless they say otherwise, nothing is retried.
    fn granted_to_job(mut spec: Value, mut pod: Value) -> Option<i64> {
        pod.as_object_mut().unwrap().entry("restartPolicy").or_insert(json!("Never"));
        spec.as_object_mut().unwrap().entry("backoffLimit").or_insert(json!(0));
        spec["template"]["spec"] = pod;
        let job = proto::json::decode::<Job>(json!({"spec": spec}).to_string().as_bytes()).unwrap().value;
        granted(OwnLimit::of_job(&job))
    }

    fn task_timeout(seconds: i64) -> Value {
        json!({"runDeadlineSeconds": seconds})
    }

    #[test]
    fn a_task_timeout_lifts_the_default_run_time_only_if_it_reaches_it() {
        let array = json!({"completions": 10, "parallelism": 2, "backoffLimit": 50});
        for spec in [json!({}), array] {
            assert_eq!(granted_to_job(spec.clone(), json!({})), DEFAULT);
            for (seconds, expected) in [(60, DEFAULT), (4 * HOUR - 1, DEFAULT), (4 * HOUR, MAX), (5 * HOUR, MAX)] {
                assert_eq!(granted_to_job(spec.clone(), task_timeout(seconds)), expected, "{spec}, {seconds}s");
            }
        }
    }

    #[test]
    fn the_default_run_time_cuts_off_no_retry_or_continuation() {
        assert_eq!(granted_to_job(json!({"backoffLimit": 2}), task_timeout(HOUR)), DEFAULT);
        assert_eq!(granted_to_job(json!({"backoffLimit": 3}), task_timeout(HOUR)), MAX);
        assert_eq!(granted_to_job(json!({"backoffLimit": 30}), task_timeout(1)), MAX, "the back-off counts");
        let per_index = json!({"completions": 1, "backoffLimitPerIndex": 1, "backoffLimit": i32::MAX});
        assert_eq!(granted_to_job(per_index, task_timeout(HOUR)), DEFAULT);

        let rule = json!({"action": "Ignore", "onExitCodes": {"operator": "In", "values": [3]}});
        assert_eq!(granted_to_job(json!({"podFailurePolicy": {"rules": [rule]}}), task_timeout(60)), MAX);

        let saving = |checkpoint: Value| json!({"runDeadlineSeconds": HOUR, "volumes": [{"name": "files", "files": {"checkpoint": checkpoint}}]});
        assert_eq!(granted_to_job(json!({}), saving(json!({"path": "state"}))), DEFAULT);
        assert_eq!(granted_to_job(json!({}), saving(json!({"path": "state", "exitCode": 85}))), MAX);

        let restarted_in_place = json!({"runDeadlineSeconds": HOUR, "restartPolicy": "OnFailure"});
        assert_eq!(granted_to_job(json!({"completions": 10, "backoffLimit": 6}), restarted_in_place), MAX);
    }

    #[test]
    fn the_default_run_time_cuts_off_no_wave() {
        let pods = |count: i32| json!({"completions": count, "parallelism": count});
        assert_eq!(granted_to_job(pods(3), task_timeout(HOUR)), DEFAULT);
        assert_eq!(granted_to_job(pods(4), task_timeout(HOUR)), MAX);
        let mut gang = pods(4);
        gang["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
        assert_eq!(granted_to_job(gang, task_timeout(HOUR)), DEFAULT);
    }

    #[test]
    fn a_deadline_on_the_whole_run_replaces_the_default_run_time() {
        let pod_deadline = json!({"activeDeadlineSeconds": 60});
        assert_eq!(granted_to_job(json!({"activeDeadlineSeconds": 60}), json!({})), MAX);
        assert_eq!(granted_to_job(json!({"activeDeadlineSeconds": 30 * HOUR}), task_timeout(60)), MAX);
        assert_eq!(granted_to_job(json!({"completions": 10}), pod_deadline.clone()), MAX);
        assert_eq!(granted_to_job(json!({}), pod_deadline), DEFAULT, "it bounds one attempt of this Job");

        let array = json!({"completions": 10, "activeDeadlineSeconds": 30 * HOUR});
        assert_eq!(granted_to_job(array.clone(), json!({})), MAX);
        assert_eq!(granted_to_job(array, task_timeout(60)), DEFAULT);
    }

    #[test]
    fn a_bare_pod_follows_the_same_rule() {
        let granted_to_pod = |run_deadline_seconds, active_deadline_seconds, policy: &str| {
            let restart_policy = policy.to_owned();
            let spec = PodSpec { run_deadline_seconds, active_deadline_seconds, restart_policy, ..PodSpec::default() };
            granted(OwnLimit::of_pod(&ObjectMeta::default(), &spec))
        };
        assert_eq!(granted_to_pod(None, None, "Never"), DEFAULT);
        assert_eq!(granted_to_pod(Some(60), None, "Never"), DEFAULT);
        assert_eq!(granted_to_pod(Some(5 * HOUR), None, "Never"), MAX);
        assert_eq!(granted_to_pod(Some(60), None, "OnFailure"), MAX);
        assert_eq!(granted_to_pod(None, Some(60), "Never"), MAX);
    }
}
