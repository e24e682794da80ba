//! When a queued Job asks for quota, and for how many Pods. The queue controller, the Job controller and the API server
//! all read this from the stored Job, so they agree.
//!
//! A Job asks only for what it could use at once. So it never holds quota that a Job it depends on needs.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use proto::batch_v1::{Job, JobAdmission, JobCondition, JobDependency, JobDependencyStatus, JobSpec, JobStatus};
use proto::core_v1::{LimitRange, PodSpec};

use super::gang;
use super::memory::{Group, Policy};
use super::state::{JobState, other_manager};
use crate::dependency::{self, INDEX_COMPLETE, STATE_MET, STATE_PARTIAL};
use crate::indexes::{Indexes, is_indexed};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::requeue::counted_from;
use crate::time::{self, Instant};
use crate::why::reason;
use crate::{condition, cron_slot, limit_range, queue, queue_policy, resources};

/// Entries in `status.queue.interruptions`.
pub const INTERRUPTIONS_MAX: usize = 32;
/// Nodes in each of them.
pub const INTERRUPTION_NODES_MAX: usize = 4;
/// The condition of a queued work queue that has not yet replaced an interrupted worker.
pub const WORKER_INTERRUPTED: &str = "raftsman.io/WorkerInterrupted";
/// Starts the message of a Job that has failed at its [`run_deadline`].
pub const RUN_LIMIT_EXCEEDED: &str = "Job ran longer than the run time limit of its queue";

/// The Pods for which a Job asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// As many as it can run at once.
    pub count: i32,
    /// As few as it accepts.
    pub min_count: i32,
}

/// The work that a Job has left, as the number of Pods that could do it at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Without the indexes that wait for a dependency.
    pub runnable: i32,
    /// How many Pods must start together: 1, or what remains of a gang.
    pub together: i32,
}

impl Work {
    /// `settled`: the indexes that need no more Pods. `status` gives the state of `dependencies` and of the queue.
    pub fn of(
        spec: &JobSpec,
        dependencies: &[JobDependency],
        status: &JobStatus,
        succeeded: i32,
        settled: &Indexes,
    ) -> Work {
        let parallelism = spec.parallelism.unwrap_or(1);
        let both = |count: i32| (count, count);
        let (runnable, possible) = match spec.completions {
            Some(completions) if is_indexed(spec) => {
                let Open { runnable, possible } = Open::of(completions, dependencies, status, settled);
                // An admission charges all its Pods the same.
                let of_one_size = status.queue.as_ref().and_then(|_| smallest(spec, status, &runnable));
                let count = |indexes: Indexes| i32::try_from(indexes.len()).unwrap_or(i32::MAX);
                (count(of_one_size.map_or(runnable, |group| group.indexes)), count(possible))
            }
            Some(completions) => both(completions.saturating_sub(succeeded)),
            // After its first success, a work queue gets new Pods only to finish what was interrupted.
            None if succeeded > 0 && has_lost_workers(status) => both(parallelism.saturating_sub(succeeded).max(1)),
            None if succeeded > 0 => both(0),
            None => both(parallelism),
        };
        let together = gang::min_count(spec).unwrap_or(1).min(parallelism).min(possible);
        Work { runnable: runnable.min(parallelism).max(0), together: together.max(0) }
    }

    /// Whether enough Pods can start now.
    pub fn can_start(self) -> bool {
        self.runnable >= self.together.max(1)
    }
}

/// The unsettled indexes.
struct Open {
    /// Those that can run now.
    runnable: Indexes,
    /// Those that can run now or later.
    possible: Indexes,
}

impl Open {
    fn of(completions: i32, on: &[JobDependency], status: &JobStatus, settled: &Indexes) -> Open {
        let mut possible = settled.union(&Indexes::known(&status.skipped_indexes, completions)).missing(completions);
        let mut runnable = possible.clone();
        for (_, known) in on.iter().zip(&status.dependencies).filter(|(on, _)| on.condition == INDEX_COMPLETE) {
            let open = Indexes::known(&known.indexes, completions);
            runnable = runnable.common(&open);
            if known.state == STATE_MET {
                possible = possible.common(&open);
            }
        }
        Open { runnable, possible }
    }
}

fn smallest(spec: &JobSpec, status: &JobStatus, runnable: &Indexes) -> Option<Group> {
    let policy = Policy::of(spec).filter(|_| !status.memory_sizes.is_empty())?;
    policy.groups(status, runnable).into_iter().next()
}

/// The tasks with the least memory among those that can run. A queued Job runs only these. `None` while no task has grown.
/// `status` and `settled` replace those of the stored Job.
pub fn current_size(job: &Job, status: &JobStatus, settled: &Indexes) -> Option<Group> {
    let spec = job.spec.as_ref().filter(|_| !status.memory_sizes.is_empty())?;
    let runnable = match spec.completions.filter(|_| is_indexed(spec)) {
        Some(completions) => Open::of(completions, &dependency::of(job), status, settled).runnable,
        None => Indexes::between(0, 1),
    };
    smallest(spec, status, &runnable)
}

/// The indexes that have succeeded, or failed for good.
pub fn settled(spec: &JobSpec, status: &JobStatus) -> Indexes {
    let known = |text: &str| Indexes::known(text, spec.completions.unwrap_or_default());
    known(&status.completed_indexes).union(&known(status.failed_indexes()))
}

/// The spec of the Job's next Pods: its template, at the [`current_size`].
pub fn pod_spec(job: &Job) -> Option<Cow<'_, PodSpec>> {
    let spec = job.spec.as_ref()?;
    let mut pod = Cow::Borrowed(spec.template.as_ref()?.spec.as_ref()?);
    if let Some(status) = job.status.as_ref().filter(|status| !status.memory_sizes.is_empty())
        && let Some(policy) = Policy::of(spec)
        && let Some(size) = current_size(job, status, &settled(spec, status))
    {
        policy.resize(pod.to_mut(), size.memory);
    }
    Some(pod)
}

/// Whether the Job has been evicted and not admitted again.
pub fn is_evicted(status: &JobStatus) -> bool {
    status.queue.as_ref().is_some_and(|queue| queue.eviction.is_some())
}

/// Whether a work queue may have unfinished items even if one of its workers has succeeded.
pub fn has_lost_workers(status: &JobStatus) -> bool {
    is_evicted(status) || condition::is_true(&status.conditions, WORKER_INTERRUPTED)
}

/// The part of a first grant that is stored.
pub fn storable(grant: &JobAdmission) -> JobAdmission {
    JobAdmission { min_count: 0, pending: 0, ..grant.clone() }
}

/// The seconds after which unstarted Pods return their quota; `None` if they never do.
pub fn requeue_after(admission: &JobAdmission) -> Option<i64> {
    Some(admission.requeue_after_seconds.unwrap_or(queue_policy::REQUEUE_AFTER_SECONDS)).filter(|seconds| *seconds > 0)
}

/// What a queued Job asks for, whether it is admitted or not; `None` if it could not run now even with quota.
pub fn of(job: &Job) -> Option<Demand> {
    let (spec, status) = (job.spec.as_ref()?, job.status.as_ref()?);
    status.queue.as_ref()?;
    let ends = [JobState::Succeeding, JobState::Failing, JobState::Complete, JobState::Failed];
    let has_ended = job.is_deleting() || ends.iter().any(|end| end.condition(status).is_some());
    let lacks_slot =
        cron_slot::needed_from(job).is_some() && !condition::is_true(&status.conditions, cron_slot::CONDITION);
    let lacks_slot = lacks_slot || cron_slot::request(job).is_some();
    if has_ended || lacks_slot || spec.suspend == Some(true) || other_manager(spec).is_some() || parked(job).is_some() {
        return None;
    }
    let dependencies = dependency::of(job);
    let is_open = |(on, known): (&JobDependency, &JobDependencyStatus)| {
        on.name == known.name && [STATE_MET, STATE_PARTIAL].contains(&known.state.as_str())
    };
    if dependencies.len() != status.dependencies.len() || !dependencies.iter().zip(&status.dependencies).all(is_open) {
        return None;
    }
    let work = Work::of(spec, &dependencies, status, status.succeeded, &settled(spec, status));
    let least = queue::min_parallelism(job.meta()).or(array_minimum(job)).unwrap_or(work.runnable);
    work.can_start().then(|| Demand { count: work.runnable, min_count: least.clamp(work.together, work.runnable) })
}

/// The fewest Pods with which the Job runs, if it is an array: a Job that takes and returns quota Pod by Pod.
///
/// The Pods of a Job with as many completions as its parallelism may be peers, and so may the workers of a work queue.
pub fn array_minimum(job: &Job) -> Option<i32> {
    let spec = job.spec.as_ref().filter(|spec| gang::min_count(spec).is_none())?;
    let never_together = spec.completions? > spec.parallelism.unwrap_or(1);
    queue::min_parallelism(job.meta()).or(never_together.then_some(1))
}

/// Whether the Job or its Pods have a time limit. [`crate::own_limit::OwnLimit`] tells whether that replaces its queue's default.
pub fn has_own_limit(job: &Job) -> bool {
    crate::own_limit::OwnLimit::of_job(job) != crate::own_limit::OwnLimit::Unlimited
}

/// What each Pod of the Job will request, with the defaults of its namespace's LimitRanges.
pub fn pod_requests(job: &Job, limit_ranges: &[Arc<LimitRange>]) -> BTreeMap<String, Quantity> {
    let Some(mut spec) = pod_spec(job) else { return BTreeMap::new() };
    if !limit_ranges.is_empty() {
        limit_range::apply(limit_ranges, spec.to_mut());
    }
    resources::pod_requests(&spec)
}

/// The quota that the Job holds.
pub fn held(job: &Job) -> Option<&JobAdmission> {
    queue::of_job(job)?.admission.as_ref().filter(|_| !JobState::of(job).is_finished())
}

/// The condition of a Job that asks for no quota because its Pods cannot be created, or did not start.
pub fn parked(job: &Job) -> Option<&JobCondition> {
    parked_with(job.status.as_ref()?)
}

/// The same for a status that is not stored yet.
pub fn parked_with(status: &JobStatus) -> Option<&JobCondition> {
    let reserved = condition::find(&status.conditions, condition::QUOTA_RESERVED)?;
    let is_parked = [reason::FAILED_CREATE, reason::PODS_READY_TIMEOUT].contains(&reserved.reason.as_str());
    (reserved.status == "False" && is_parked).then_some(reserved)
}

/// The seconds that remain of the Job's `max-exec-time-seconds` at its next or current admission.
fn execution_seconds(job: &Job, status: &JobStatus) -> Option<i64> {
    let past = status.queue.as_ref()?.past_execution_seconds;
    Some(queue::max_exec_seconds(job.meta())?.saturating_sub(past).max(0))
}

/// For how long the Job can run at most, from its admission.
pub fn max_run_seconds(job: &Job) -> Option<i64> {
    let execution = job.status.as_ref().and_then(|status| execution_seconds(job, status));
    execution.into_iter().chain(job.spec.as_ref()?.active_deadline_seconds).min()
}

/// When an admitted Job with this status reaches its `max-exec-time-seconds`.
pub fn execution_deadline(job: &Job, status: &JobStatus) -> Option<Instant> {
    let admitted = time::opt(&status.queue.as_ref()?.admission.as_ref()?.time)?;
    Some(time::later(counted_from(status, admitted), execution_seconds(job, status)?))
}

/// When an admitted Job reaches its queue's run time limit. An array has that limit on each Pod instead.
pub fn run_deadline(status: &JobStatus) -> Option<Instant> {
    let admission = status.queue.as_ref()?.admission.as_ref().filter(|admission| admission.min_count == 0)?;
    Some(time::later(counted_from(status, time::opt(&admission.time)?), admission.run_seconds?))
}

/// When a started Job is stopped at the latest.
pub fn deadline(job: &Job) -> Option<Instant> {
    deadline_with(job, job.status.as_ref()?)
}

/// The same for a status that is not stored yet.
pub fn deadline_with(job: &Job, status: &JobStatus) -> Option<Instant> {
    let active = time::opt(&status.start_time).zip(job.spec.as_ref()?.active_deadline_seconds);
    let active = active.map(|(start, seconds)| time::later(counted_from(status, start), seconds));
    [active, execution_deadline(job, status), run_deadline(status)].into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn demand(spec: &Value, status: &Value, min_parallelism: &str) -> Option<(i32, i32)> {
        let mut job = json!({"metadata": {"annotations": {queue::MIN_PARALLELISM: min_parallelism}}, "spec": spec, "status": status});
        job["status"]["queue"]["name"] = json!("q");
        let job = proto::json::decode::<Job>(job.to_string().as_bytes()).expect("valid JSON").value;
        of(&job).map(|demand| (demand.count, demand.min_count))
    }

    #[test]
    fn a_job_asks_for_what_it_can_run_at_once() {
        let ten = json!({"parallelism": 4, "completions": 10});
        assert_eq!(demand(&ten, &json!({}), ""), Some((4, 1)));
        assert_eq!(demand(&ten, &json!({}), "2"), Some((4, 2)));
        assert_eq!(demand(&ten, &json!({"succeeded": 9}), "2"), Some((1, 1)));
        assert_eq!(demand(&ten, &json!({"succeeded": 10}), ""), None);
        assert_eq!(demand(&json!({"parallelism": 0}), &json!({}), ""), None);
        assert_eq!(demand(&json!({"suspend": true}), &json!({}), ""), None);
        let workers = json!({"parallelism": 3});
        assert_eq!(demand(&workers, &json!({"succeeded": 1}), ""), None);
        assert_eq!(demand(&workers, &json!({"succeeded": 1, "queue": {"eviction": {}}}), ""), Some((2, 2)));
    }

    #[test]
    fn indexes_that_wait_for_a_dependency_ask_for_nothing() {
        let mut spec = json!({
            "parallelism": 4, "completions": 10, "completionMode": "Indexed",
            "dependsOn": [{"name": "a", "condition": "IndexComplete"}],
        });
        let status = |state: &str, open: &str, done: &str| json!({"dependencies": [{"name": "a", "state": state, "indexes": open}], "completedIndexes": done});
        assert_eq!(demand(&spec, &json!({}), ""), None, "it has not been reconciled");
        assert_eq!(demand(&spec, &status("Waiting", "", ""), ""), None);
        assert_eq!(demand(&spec, &status(STATE_PARTIAL, "0-2", "0"), ""), Some((2, 1)));
        assert_eq!(demand(&spec, &status(STATE_PARTIAL, "0-2", "0-2"), ""), None);
        spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
        assert_eq!(demand(&spec, &status(STATE_PARTIAL, "0-2", ""), ""), None, "too few for the gang");
        assert_eq!(demand(&spec, &status(STATE_PARTIAL, "0-4", ""), "1"), Some((4, 4)));
        assert_eq!(demand(&spec, &status(STATE_MET, "0-2", ""), ""), Some((3, 3)), "no more will open");
    }
}
