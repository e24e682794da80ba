//! What state a Job is in. Everybody who asks, asks here: kubectl's STATUS column, our own commands, the controllers,
//! the API server and the metrics.

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobCondition, JobSpec, JobStatus};

pub use super::generated::{CONTROLLER_UID, JOB_NAME};

use crate::cause::{CauseType, Diagnosis};
use crate::dependency::{self, STATE_WAITING};
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{condition, cron_slot, rerun};

/// The finalizer that holds a Pod until its Job has counted it.
pub const JOB_TRACKING: &str = "batch.kubernetes.io/job-tracking";

/// The annotation of a Job's Pod that was deleted before it had finished.
pub const INTERRUPTED: &str = "raftsman.io/interrupted";

/// The reason with which a CronJob deletes a run to make room for the next one.
pub const REPLACED: &str = crate::why::reason::REPLACED;
/// The condition of such a run while it is being deleted.
const REPLACED_CONDITION: &str = "raftsman.io/Replaced";

/// What a Job is doing, or how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// Other Jobs must end first, or its CronJob has no free slot, or its queue has not admitted it; it creates no Pods.
    Waiting,
    /// Its Pods run, or are about to.
    Running,
    /// It has no Pods until somebody resumes it.
    Suspended,
    /// It has done what it was for; its last Pods are being ended.
    Succeeding,
    /// It can no longer succeed; its last Pods are being ended.
    Failing,
    /// It is being deleted before it has ended.
    Terminating,
    /// It ended well. This is final.
    Complete,
    /// It ended badly. This is final.
    Failed,
}

impl JobState {
    /// The state of this Job. Several can hold at once (a suspended Job may be failing, and be deleted while it does), and
    /// the first of these wins, as in kubectl:
    ///
    /// 1. Complete, Failed: nothing that happens later changes how a Job ended, not even its deletion.
    /// 2. Terminating: whatever else a Job was about to do, it will not get there.
    /// 3. Suspended: somebody asked for this, so it explains best why nothing runs.
    /// 4. Failing, Succeeding: its end is decided, whatever its Pods still do.
    /// 5. Waiting, and otherwise Running. Kubernetes has no Waiting and would say Running.
    pub fn of(job: &Job) -> JobState {
        let status = job.status.as_ref();
        let holds = |state: &JobState| match state {
            JobState::Terminating => job.is_deleting(),
            JobState::Waiting => waits_for_jobs(job) || lacks_admission(job),
            _ => status.is_some_and(|status| state.condition(status).is_some()),
        };
        let order = [
            JobState::Complete,
            JobState::Failed,
            JobState::Terminating,
            JobState::Suspended,
            JobState::Failing,
            JobState::Succeeding,
            JobState::Waiting,
        ];
        order.into_iter().find(holds).unwrap_or(JobState::Running)
    }

    /// Complete or Failed: the Job will never run again.
    pub fn is_finished(self) -> bool {
        matches!(self, JobState::Complete | JobState::Failed)
    }

    /// The name of the state in tables and RPCs. Where a condition says that a Job is in this state, it is that condition's type.
    pub fn word(self) -> &'static str {
        match self {
            JobState::Waiting => "Waiting",
            JobState::Running => "Running",
            JobState::Suspended => "Suspended",
            JobState::Succeeding => "SuccessCriteriaMet",
            JobState::Failing => "FailureTarget",
            JobState::Terminating => "Terminating",
            JobState::Complete => "Complete",
            JobState::Failed => "Failed",
        }
    }

    /// The condition by which a Job is in this state, with its reason and message. `None`: it isn't, or this state has no
    /// condition.
    pub fn condition(self, status: &JobStatus) -> Option<&JobCondition> {
        condition::find(&status.conditions, self.word()).filter(|condition| condition.status == "True")
    }
}

/// Whether a dependency or the slot of its CronJob is missing.
fn waits_for_jobs(job: &Job) -> bool {
    let mut dependencies = job.status.iter().flat_map(|status| &status.dependencies);
    dependencies.any(|dependency| dependency.state == STATE_WAITING) || cron_slot::request(job).is_some()
}

fn lacks_admission(job: &Job) -> bool {
    let queue = job.status.as_ref().and_then(|status| status.queue.as_ref());
    queue.is_some_and(|queue| queue.admission.is_none() || queue.eviction.is_some())
}

/// Whether the Job is unfinished and queued, and either not admitted or being evicted.
pub fn is_held(job: &Job) -> bool {
    lacks_admission(job) && !JobState::of(job).is_finished()
}

/// The word of kubectl's STATUS column: that of its state, or `Queued` for a Job that waits only for its queue.
pub fn status_word(job: &Job) -> &'static str {
    match JobState::of(job) {
        JobState::Waiting if !waits_for_jobs(job) => "Queued",
        state => state.word(),
    }
}

/// The controller that every Job has unless it names another.
const CONTROLLER: &str = "kubernetes.io/job-controller";

/// Who runs the Job, where it is not our Job controller. That one leaves it alone.
pub fn other_manager(spec: &JobSpec) -> Option<&str> {
    spec.managed_by.as_deref().filter(|manager| *manager != CONTROLLER)
}

/// The propagation policy with which a deletion stops the Job's Pods. In the background they would run on for as long as a
/// finalizer holds the Job.
pub fn stopping_propagation(job: &Job) -> &'static str {
    let is_held = job.meta().finalizers.iter().any(|finalizer| finalizer != dependency::FINALIZER);
    if is_held { "Foreground" } else { "Background" }
}

/// Makes the Job fail, unless its result is already decided. Returns whether that changed it.
pub fn cancel(job: &mut Job, now: Instant) -> bool {
    let withdrawal = rerun::can_withdraw(job).then(|| rerun::diagnosis("The Job was cancelled before it started"));
    let status = job.status.get_or_insert_default();
    let ends = [JobState::Succeeding, JobState::Failing, JobState::Complete, JobState::Failed];
    if ends.iter().any(|end| end.condition(status).is_some()) {
        return false;
    }
    let cancelled = match withdrawal {
        None => condition::job(JobState::Failing.word(), true, "Cancelled", "The Job was cancelled", now),
        Some(why) => condition::diagnosed(JobState::Failing.word(), true, "Cancelled", &why, now),
    };
    condition::set(&mut status.conditions, cancelled, now)
}

/// Records that the Job is deleted because the next run of its CronJob is due, unless it has finished.
pub fn mark_replaced(job: &mut Job, message: &str, now: Instant) {
    if !JobState::of(job).is_finished() {
        let replaced = condition::job(REPLACED_CONDITION, true, REPLACED, message, now);
        condition::set(&mut job.status.get_or_insert_default().conditions, replaced, now);
    }
}

/// The condition that [`mark_replaced`] has set.
pub fn replacement(job: &Job) -> Option<&JobCondition> {
    condition::find(&job.status.as_ref()?.conditions, REPLACED_CONDITION)
}

/// The Failed condition that stands for the end of a Job that is deleted before it has finished.
pub fn end_by_deletion(job: &Job, now: Instant) -> JobCondition {
    let failed = JobState::Failed.word();
    match replacement(job) {
        Some(replaced) => condition::job(failed, true, REPLACED, &replaced.message, now),
        None if rerun::is_withdrawn(job) || rerun::can_withdraw(job) => {
            let why = rerun::diagnosis("The Job was deleted before it started").with(CauseType::Deleted);
            condition::diagnosed(failed, true, "Cancelled", &why, now)
        }
        None => {
            let why = Diagnosis::new("The Job was deleted before it finished", CauseType::Deleted);
            condition::diagnosed(failed, true, "Cancelled", &why, now)
        }
    }
}

/// How long the Job ran, or has run so far, without the time for which it was suspended or evicted. `None` if it has not started.
pub fn run_time(job: &Job, now: Instant) -> Option<TimeDelta> {
    let status = job.status.as_ref()?;
    let earlier = TimeDelta::try_seconds(status.earlier_run_seconds).filter(|earlier| *earlier > TimeDelta::zero());
    let Some(started) = time::opt(&status.start_time) else { return earlier };
    // The start has a fraction of a second, and the end may not.
    let latest = TimeDelta::seconds((ended_at(job).unwrap_or(now).timestamp() - started.timestamp()).max(0));
    latest.checked_add(&earlier.unwrap_or_default())
}

/// Whether the Job has begun its work. A suspension clears its start time, but not its successes.
pub fn has_started(status: &JobStatus) -> bool {
    status.start_time.is_some() || status.succeeded > 0
}

/// When the Job ended, well or badly.
pub fn ended_at(job: &Job) -> Option<Instant> {
    let status = job.status.as_ref()?;
    let end = JobState::Complete.condition(status).or_else(|| JobState::Failed.condition(status))?;
    time::opt(&end.last_transition_time)
}

/// "waits for extract, transform; not found: extract": the dependencies that are not met yet, or else a slot or quota.
pub fn waits_for(job: &Job, status: &JobStatus) -> String {
    if let Some(queue) = status.queue.as_ref().filter(|_| !waits_for_jobs(job)) {
        let reserved = condition::find(&status.conditions, condition::QUOTA_RESERVED);
        let refusal = reserved.filter(|reserved| reserved.status == "False").map(|reserved| &reserved.message);
        let cause = refusal.or(queue.eviction.as_ref().map(|eviction| &eviction.message));
        let cause = cause.map(|message| format!(": {}", crate::text::printable(message))).unwrap_or_default();
        return format!("waits in the queue {}{cause}", queue.name);
    }
    let waiting = status.dependencies.iter().filter(|dependency| dependency.state == STATE_WAITING);
    let names: Vec<&str> = waiting.map(|dependency| dependency.name.as_str()).collect();
    if let Some(request) = cron_slot::request(job).filter(|_| names.is_empty()) {
        return request.message.replacen(dependency::WAITING_FOR, "waits for ", 1);
    }
    let message = condition::find(&status.conditions, dependency::CONDITION).map_or("", |waits| &waits.message);
    let notes = message.find(dependency::NOTE).map_or("", |at| &message[at..]);
    format!("waits for {}{notes}", names.join(", "))
}

/// How far the Job is, as in kubectl's COMPLETIONS column: `3/8`, or `0/1 of 4` for a work queue with four Pods at a time.
pub fn completions(job: &Job) -> String {
    let succeeded = job.status.as_ref().map_or(0, |status| status.succeeded);
    let spec = job.spec.as_ref();
    match (spec.and_then(|spec| spec.completions), spec.and_then(|spec| spec.parallelism)) {
        (Some(wanted), _) => format!("{succeeded}/{wanted}"),
        (None, Some(parallelism @ 2..)) => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobDependencyStatus;
    use proto::meta_v1::{ObjectMeta, Time};

    use super::*;

    /// What kubectl 1.36 shows for the same conditions, the first that holds: printJob in Kubernetes' printers.go.
    const KUBECTL: [&str; 6] =
        ["Complete", "Failed", "Terminating", "Suspended", "FailureTarget", "SuccessCriteriaMet"];

    /// A Job in which the nth of [`KUBECTL`] holds if the nth bit of `holding` is set; other conditions are there and False.
    fn job(holding: usize) -> Job {
        let holds = |n: usize| holding & (1 << n) != 0;
        let conditions = (0..KUBECTL.len()).filter(|n| KUBECTL[*n] != "Terminating").map(|n| JobCondition {
            r#type: KUBECTL[n].into(),
            status: if holds(n) { "True" } else { "False" }.into(),
            ..Default::default()
        });
        let status = JobStatus { conditions: conditions.collect(), ..Default::default() };
        let deletion_timestamp = holds(2).then_some(Time { seconds: Some(1), nanos: None });
        let metadata = ObjectMeta { deletion_timestamp, ..Default::default() };
        Job { metadata: Some(metadata), status: Some(status), ..Default::default() }
    }

    #[test]
    fn of_all_combinations_the_state_is_the_one_that_kubectl_shows() {
        for holding in 0..1 << KUBECTL.len() {
            let mut job = job(holding);
            let expected = (0..KUBECTL.len()).find(|n| holding & (1 << n) != 0).map(|n| KUBECTL[n]);
            assert_eq!(JobState::of(&job).word(), expected.unwrap_or("Running"), "{job:?}");
            let waiting = JobDependencyStatus { state: "Waiting".into(), ..Default::default() };
            job.status.get_or_insert_default().dependencies.push(waiting);
            assert_eq!(JobState::of(&job).word(), expected.unwrap_or("Waiting"), "{job:?}");
        }
        assert_eq!(JobState::of(&Job::default()), JobState::Running, "one that no controller has seen");
    }
}
