//! Decides whether the work of a Pod would run again after an eviction.

use proto::batch_v1::{Job, JobSpec, JobStatus};
use proto::core_v1::Pod;
use proto::meta_v1::OwnerReference;

use crate::failure_policy::{self, Action};
use crate::job_state::{JOB_TRACKING, JobState};
use crate::meta::{self, Object};
use crate::pod_end::{Cost, EndReason, Terms, cost, exit_code_decides};
use crate::pod_phase::Phase;
use crate::status::StatusError;
use crate::time::{self, Instant};
use crate::{checkpoint, indexes, job_demand, job_gang, requeue};

/// How programs commonly exit when they are stopped: with a general error, by SIGKILL, or by SIGTERM.
const EXIT_CODES: [i32; 3] = [1, 137, 143];
/// Kubernetes' default.
const BACKOFF_LIMIT: i32 = 6;
/// Starting over may cost a Job one part in so many of the time that it has left.
const TIME_PARTS: i32 = 10;

/// Why a drain waits for a Pod instead of evicting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Hazard {
    #[error("has no controller that would replace it")]
    NoController,
    #[error("cannot be read, and may have no retry left")]
    UnreadableJob,
    #[error("has too few retries left")]
    NoRetry,
    #[error("has a podFailurePolicy that would fail it")]
    FailurePolicy,
    #[error("would count an evicted Pod as succeeded if it exits with 0")]
    FalseSuccess,
    #[error("names this node, so it cannot move")]
    NamesNode,
    #[error("is a work queue that starts no more Pods")]
    WorkQueue,
    #[error("may have too little time left to start over")]
    TimeLimit,
}

/// The Job that controls the Pod.
pub(super) fn owner(pod: &Pod) -> Option<&OwnerReference> {
    pod.controller().filter(|owner| owner.kind == "Job" && owner.api_version == "batch/v1")
}

/// For a Pod that no Job controls. Like kubectl, it trusts any other controller.
pub(super) fn of_other_pod(pod: &Pod) -> Option<Hazard> {
    (!pod.is_deleting() && pod.controller().is_none()).then_some(Hazard::NoController)
}

/// `job` was read by the name of the Pod's [`owner`], after `on_node`, which includes the Pod.
pub(super) fn of_job_pod(pod: &Pod, job: &Result<Job, StatusError>, on_node: &[Pod], now: Instant) -> Option<Hazard> {
    if pod.is_deleting() {
        return None;
    }
    let job = match job {
        Ok(job) => job,
        Err(error) => return (!error.is_not_found()).then_some(Hazard::UnreadableJob),
    };
    let belongs = |pod: &Pod| owner(pod).is_some_and(|owner| owner.uid == job.uid()) && is_tracked(pod);
    let state = JobState::of(job);
    let is_over = job.is_deleting() || state.is_finished() || matches!(state, JobState::Failing | JobState::Succeeding);
    if !belongs(pod) || is_over {
        return None;
    }
    let spec = job.spec.as_ref()?;
    let no_status = JobStatus::default();
    let status = job.status.as_ref().unwrap_or(&no_status);
    if spec.template.as_ref().and_then(|template| template.spec.as_ref()).is_some_and(|pod| !pod.node_name.is_empty()) {
        return Some(Hazard::NamesNode);
    }
    if spec.completions.is_none() && status.succeeded > 0 && requeue::limit(job).is_none() {
        return Some(Hazard::WorkQueue);
    }
    let terms = Terms::of(job);
    let is_free = cost(EndReason::Drained, terms) == Cost::Nothing;
    let siblings = on_node.iter().filter(|pod| belongs(pod)).count();
    let failure = EXIT_CODES.into_iter().find_map(|code| match action(spec, pod, code) {
        Action::FailJob => Some(Hazard::FailurePolicy),
        _ if is_free => None,
        Action::FailIndex => Some(Hazard::FailurePolicy),
        Action::Ignore => None,
        Action::Count => (!has_retries(spec, status, pod, siblings)).then_some(Hazard::NoRetry),
    });
    let deadline = lasting_deadline(job, spec, status).filter(|_| checkpoint::of_job(spec).is_none());
    failure
        .or_else(|| exit_code_decides(spec, terms, &evicted()).then_some(Hazard::FalseSuccess))
        .or_else(|| lacks_time(pod, deadline?, now).then_some(Hazard::TimeLimit))
}

/// The time limit that still holds after an eviction. A Job that loses all its Pods goes back to its queue, and its next
/// admission starts the limits again, except that on its total execution time.
fn lasting_deadline(job: &Job, spec: &JobSpec, status: &JobStatus) -> Option<Instant> {
    let is_admitted_again = status.queue.is_some() && (status.active <= 1 || job_gang::is_preempted_whole(spec));
    if is_admitted_again { job_demand::execution_deadline(job, status) } else { job_demand::deadline(job) }
}

fn lacks_time(pod: &Pod, deadline: Instant, now: Instant) -> bool {
    let running = pod.status.as_ref().filter(|status| Phase::of(&status.phase) == Phase::Running);
    let started = running.and_then(|status| time::opt(&status.start_time));
    started.is_some_and(|started| now - started > (deadline - now) / TIME_PARTS)
}

/// The conditions that an eviction sets.
fn evicted() -> [(String, String); 1] {
    [("DisruptionTarget".to_owned(), "True".to_owned())]
}

fn is_tracked(pod: &Pod) -> bool {
    meta::has_finalizer(pod.meta(), JOB_TRACKING)
}

/// What the Job's policy does if the Pod is evicted, and its containers exit with this code.
fn action(spec: &JobSpec, pod: &Pod, code: i32) -> Action {
    let containers = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(&spec.init_containers));
    let exits: Vec<_> = containers.map(|container| (container.name.clone(), code)).collect();
    failure_policy::first_match(spec, &exits, &evicted()).map_or(Action::Count, |found| found.action)
}

/// Whether the Job can afford the failure of all its `siblings` on the node. Evicting only some would not free the node.
fn has_retries(spec: &JobSpec, status: &JobStatus, pod: &Pod, siblings: usize) -> bool {
    let is_gang = job_gang::min_count(spec).is_some();
    // A Pod that is stopping may not have been counted yet.
    let stopping = status.terminating.unwrap_or_default();
    let failing = if job_gang::restarts_whole(spec) {
        1 + stopping.min(1)
    } else if is_gang {
        // The other ranks fail without their peer.
        status.active.max(1).saturating_add(stopping)
    } else {
        i32::try_from(siblings).unwrap_or(i32::MAX).saturating_add(stopping)
    };
    let own_failures = pod.annotation(indexes::FAILURES).and_then(|count| count.parse().ok()).unwrap_or(0);
    // The counts of the other ranks are in their Pods. None is above the Job's.
    let index_failures = if is_gang { status.failed.max(own_failures) } else { own_failures };
    status.failed.saturating_add(failing) <= spec.backoff_limit.unwrap_or(BACKOFF_LIMIT)
        && spec.backoff_limit_per_index.is_none_or(|limit| index_failures < limit)
}

#[cfg(test)]
pub(super) mod tests {
    use proto::core_v1::PodStatus;
    use serde_json::{Value, json};

    use super::*;
    use crate::status;

    pub fn pod(name: &str, metadata: &Value) -> Pod {
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "u", "controller": true});
        let mut all = json!({"namespace": "n", "name": name, "ownerReferences": [owner], "finalizers": [JOB_TRACKING]});
        all.as_object_mut().unwrap().extend(metadata.as_object().unwrap().clone());
        let pod = json!({"metadata": all, "spec": {"containers": [{"name": "main"}]}});
        proto::json::decode(pod.to_string().as_bytes()).unwrap().value
    }

    pub fn job(spec: &Value, status: &Value) -> Job {
        let mut all = json!({"completions": 9, "backoffLimit": 0});
        all.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        let job = json!({"metadata": {"name": "j", "uid": "u"}, "spec": all, "status": status});
        proto::json::decode(job.to_string().as_bytes()).unwrap().value
    }

    fn of_job_pod(pod: &Pod, job: &Result<Job, StatusError>, on_node: &[Pod]) -> Option<Hazard> {
        super::of_job_pod(pod, job, on_node, Instant::UNIX_EPOCH)
    }

    fn judge(spec: &Value, status: &Value, pods: usize) -> Option<Hazard> {
        let pods = vec![pod("p", &json!({})); pods];
        of_job_pod(&pods[0], &Ok(job(spec, status)), &pods)
    }

    #[test]
    fn a_job_is_evicted_only_if_all_its_pods_on_the_node_can_run_again() {
        let gang = json!({"schedulingPolicy": {"gang": {}}});
        let whole = json!({"schedulingPolicy": {"gang": {}}, "restart": "All"});
        let checkpoint = json!({"spec": {"volumes": [{"name": "w", "files": {"checkpoint": {"path": "s"}}}]}});
        for (spec, status, pods, is_evicted) in [
            (json!({}), json!({}), 1, false),
            (json!({}), json!({"queue": {}}), 1, true),
            (json!({"requeueLimit": 0}), json!({}), 1, true),
            (json!({"template": checkpoint}), json!({}), 1, true),
            (json!({"backoffLimit": 2}), json!({}), 2, true),
            (json!({"backoffLimit": 2}), json!({}), 3, false),
            (json!({"backoffLimit": 2}), json!({"failed": 2}), 1, false),
            (json!({"backoffLimit": 2}), json!({"failed": 1, "terminating": 1}), 1, false),
            (json!({"backoffLimit": 2, "scheduling": gang}), json!({"active": 3}), 1, false),
            (json!({"backoffLimit": 1, "scheduling": whole}), json!({"active": 3}), 3, true),
            (json!({"backoffLimit": 1, "scheduling": whole}), json!({"failed": 1}), 1, false),
            (json!({"backoffLimit": 99, "backoffLimitPerIndex": 0}), json!({}), 1, false),
            (json!({"backoffLimit": 99, "backoffLimitPerIndex": 1}), json!({"failed": 5}), 4, true),
            (
                json!({"backoffLimit": 99, "backoffLimitPerIndex": 1, "scheduling": gang}),
                json!({"failed": 1}),
                1,
                false,
            ),
            (json!({}), json!({"conditions": [{"type": "FailureTarget", "status": "True"}]}), 1, true),
        ] {
            let expected = (!is_evicted).then_some(Hazard::NoRetry);
            assert_eq!(judge(&spec, &status, pods), expected, "{spec} {status} {pods}");
        }
        let last_try = pod("p", &json!({"annotations": {indexes::FAILURES: "1"}}));
        let array = job(&json!({"backoffLimit": 99, "backoffLimitPerIndex": 1}), &json!({}));
        assert_eq!(of_job_pod(&last_try, &Ok(array), &[]), Some(Hazard::NoRetry));
    }

    #[test]
    fn a_failure_policy_comes_first() {
        let disrupted =
            |action| json!({"action": action, "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
        let exit =
            |operator, code| json!({"action": "FailJob", "onExitCodes": {"operator": operator, "values": [code]}});
        let judge_rules =
            |rules: Value, status: Value| judge(&json!({"podFailurePolicy": {"rules": rules}}), &status, 1);
        let queued = || json!({"queue": {}});
        assert_eq!(judge_rules(json!([disrupted("Ignore"), exit("NotIn", 7)]), json!({})), None);
        assert_eq!(judge_rules(json!([exit("In", 42), disrupted("Ignore")]), json!({})), None);
        assert_eq!(judge_rules(json!([exit("In", 143), disrupted("Ignore")]), json!({})), Some(Hazard::FailurePolicy));
        assert_eq!(judge_rules(json!([disrupted("FailJob")]), queued()), Some(Hazard::FailurePolicy));
        assert_eq!(judge_rules(json!([disrupted("FailIndex")]), queued()), None);
        assert_eq!(judge_rules(json!([disrupted("FailIndex")]), json!({})), Some(Hazard::FailurePolicy));
    }

    #[test]
    fn work_that_nothing_would_repeat_elsewhere_is_awaited() {
        let pinned = json!({"backoffLimit": 6, "template": {"spec": {"nodeName": "a"}}});
        assert_eq!(judge(&pinned, &json!({}), 1), Some(Hazard::NamesNode));
        let by_exit_code = json!({"backoffLimit": 6, "podReplacementPolicy": "Failed"});
        assert_eq!(judge(&by_exit_code, &json!({}), 1), Some(Hazard::FalseSuccess));
        assert_eq!(judge(&by_exit_code, &json!({"queue": {}}), 1), None);
        let work_queue = json!({"backoffLimit": 6, "completions": null});
        assert_eq!(judge(&work_queue, &json!({}), 1), None);
        assert_eq!(judge(&work_queue, &json!({"succeeded": 1}), 1), Some(Hazard::WorkQueue));
        assert_eq!(of_other_pod(&pod("p", &json!({"ownerReferences": []}))), Some(Hazard::NoController));
        let read = |code, reason| of_job_pod(&pod("p", &json!({})), &Err(status::failure(code, reason, "no")), &[]);
        assert_eq!(read(403, "Forbidden"), Some(Hazard::UnreadableJob));
        assert_eq!(read(404, "NotFound"), None);
    }

    #[test]
    fn a_task_is_awaited_if_starting_over_could_exceed_its_jobs_time_limit() {
        let mut running = pod("p", &json!({}));
        let start_time = Some(time::to_time(Instant::UNIX_EPOCH));
        running.status = Some(PodStatus { phase: "Running".to_owned(), start_time, ..PodStatus::default() });
        let checkpoint = json!({"spec": {"volumes": [{"name": "w", "files": {"checkpoint": {"path": "s"}}}]}});
        for (seconds, limit, template, queue, expected) in [
            (10, json!(110), json!({}), json!(null), None),
            (11, json!(110), json!({}), json!(null), Some(Hazard::TimeLimit)),
            (99, json!(null), json!({}), json!(null), None),
            (99, json!(110), checkpoint, json!(null), None),
            (99, json!(110), json!({}), json!({}), None),
        ] {
            let spec = json!({"requeueLimit": 1, "activeDeadlineSeconds": limit, "template": template});
            let job = Ok(job(&spec, &json!({"startTime": "1970-01-01T00:00:00Z", "queue": queue})));
            let now = time::later(Instant::UNIX_EPOCH, seconds);
            assert_eq!(super::of_job_pod(&running, &job, &[], now), expected, "{seconds} {spec}");
        }
    }

    #[test]
    fn a_queue_restarts_the_time_limit_only_of_a_job_that_loses_all_its_pods() {
        let gang = json!({"schedulingPolicy": {"gang": {}}});
        let start = "1970-01-01T00:00:00Z";
        let at = |seconds| Some(time::later(Instant::UNIX_EPOCH, seconds));
        for (active, scheduling, total, expected) in [
            (1, json!(null), None, None),
            (2, json!(null), None, at(100)),
            (2, gang, None, None),
            (1, json!(null), Some("500"), at(500)),
        ] {
            let spec = json!({"activeDeadlineSeconds": 100, "scheduling": scheduling});
            let mut job =
                job(&spec, &json!({"active": active, "startTime": start, "queue": {"admission": {"time": start}}}));
            let label = total.map(|seconds| (crate::queue::MAX_EXEC_TIME_LABEL.to_owned(), seconds.to_owned()));
            job.metadata.get_or_insert_default().labels.extend(label);
            let deadline = lasting_deadline(&job, job.spec.as_ref().unwrap(), job.status.as_ref().unwrap());
            assert_eq!(deadline, expected, "{active} {spec}");
        }
    }

    #[test]
    fn a_pod_that_stops_anyway_is_evicted() {
        let plain = Ok(job(&json!({}), &json!({})));
        for metadata in [json!({"deletionTimestamp": "2030-01-01T00:00:00Z"}), json!({"finalizers": []})] {
            assert_eq!(of_job_pod(&pod("p", &metadata), &plain, &[]), None, "{metadata}");
        }
    }
}
