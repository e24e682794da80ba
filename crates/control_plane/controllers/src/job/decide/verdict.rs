//! Whether a Job is done, and how: the first of [`RULES`] that holds decides. They have Kubernetes' order. Unlike there, a Job
//! that finished in time does not fail because that is seen late.

use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::indexes::Indexes;
use api::job_state::JobState;
use api::proto::batch_v1::JobSpec;
use api::time::Instant;
use api::why::reason;
use chrono::TimeDelta;

use super::fate::Pods;
use super::gate::Gate;
use super::ledger::Ledger;
use super::policy;
use crate::cache::pod_view::{Phase, sum};

/// How long nodes need after an outage to report the Pods that ended during it.
pub(super) const REPORTS_WITHIN: Duration = Duration::from_secs(10);

/// All that the rules look at.
pub(super) struct Facts<'a> {
    pub spec: &'a JobSpec,
    pub now: Instant,
    /// For how long this controller has been the leader.
    pub leading_for: Duration,
    /// Since when it runs; `None`: it has not started, is suspended, or starts with this turn.
    pub started: Option<Instant>,
    /// It is suspended in a way that ends its active Pods.
    pub stops_pods: bool,
    /// It is queued, and Pods that were interrupted have not been replaced.
    pub has_lost_workers: bool,
    /// When it reaches its queue's run time limit, and that limit in seconds.
    pub run_limit: Option<(Instant, i64)>,
    /// When it has been admitted for as long as its label `max-exec-time-seconds` allows.
    pub execution_deadline: Option<Instant>,
    /// Deadlines and container restarts do not fail it yet.
    pub defers_limits: bool,
    /// A task needs a size that is not available, and cannot fail alone.
    pub lacks_memory: Option<&'a Diagnosis>,
    pub gate: &'a Gate,
    pub pods: &'a Pods<'a>,
    /// With all Pods that have ended.
    pub all: &'a Ledger,
}

/// How a Job ends.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct End {
    /// Succeeding or Failing.
    pub state: JobState,
    pub reason: &'static str,
    pub why: Diagnosis,
}

type Rule = fn(&Facts<'_>) -> Option<End>;

const RULES: [Rule; 13] = [
    withdrawn,
    dependency_failed,
    pod_fails_job,
    past_backoff_limit,
    past_deadline,
    past_execution_time,
    past_run_limit,
    too_many_failed_indexes,
    failed_indexes,
    success_policy,
    only_stranded_indexes,
    completions_reached,
    lacks_memory,
];

pub(super) fn judge(facts: &Facts<'_>) -> Option<End> {
    RULES.iter().find_map(|rule| rule(facts))
}

fn fails(reason: &'static str, why: impl Into<Diagnosis>) -> Option<End> {
    Some(End { state: JobState::Failing, reason, why: why.into() })
}

fn succeeds(reason: &'static str, message: impl Into<String>) -> Option<End> {
    Some(End { state: JobState::Succeeding, reason, why: message.into().into() })
}

fn withdrawn(facts: &Facts<'_>) -> Option<End> {
    fails(reason::CANCELLED, facts.gate.withdrawn.clone()?)
}

fn dependency_failed(facts: &Facts<'_>) -> Option<End> {
    fails(reason::DEPENDENCY_FAILED, facts.gate.failed.clone()?)
}

fn lacks_memory(facts: &Facts<'_>) -> Option<End> {
    fails(reason::OOM_KILLED, facts.lacks_memory?.clone())
}

fn pod_fails_job(facts: &Facts<'_>) -> Option<End> {
    let mut failures = facts.pods.ended.iter().filter_map(|ended| ended.failure());
    fails(reason::POD_FAILURE_POLICY, failures.find_map(|failure| failure.fails_job.clone())?)
}

/// With restartPolicy Never, Pods that failed count. With OnFailure and Always their containers are restarted instead, so the
/// restarts of Pods that still live count; with Always only those after a non-zero exit, for the user asked for the others.
fn past_backoff_limit(facts: &Facts<'_>) -> Option<End> {
    let is_past = facts.all.failed() > facts.spec.backoff_limit.unwrap_or(6)
        || (!facts.defers_limits && excess_restarts(facts.spec, facts.pods).is_some());
    fails("BackoffLimitExceeded", "Job has reached the specified backoff limit").filter(|_| is_past)
}

/// The container restarts that count, if they have reached the backoffLimit.
pub(super) fn excess_restarts(spec: &JobSpec, pods: &Pods<'_>) -> Option<i32> {
    let pod = spec.template.as_ref().and_then(|template| template.spec.as_ref());
    let alive = pods.active.iter();
    let restarts = match pod.map_or("Never", |pod| &pod.restart_policy) {
        "OnFailure" => sum(alive.map(|pod| pod.restarts)),
        "Always" => sum(alive.map(|pod| pod.failed_restarts)),
        _ => 0,
    };
    (restarts >= spec.backoff_limit.unwrap_or(6).max(1)).then_some(restarts)
}

fn past_deadline(facts: &Facts<'_>) -> Option<End> {
    let deadline = facts.started?.checked_add_signed(TimeDelta::try_seconds(facts.spec.active_deadline_seconds?)?)?;
    fails("DeadlineExceeded", "Job was active longer than specified deadline").filter(|_| has_missed(facts, deadline))
}

fn past_execution_time(facts: &Facts<'_>) -> Option<End> {
    let message = "Job was admitted for longer than its label kueue.x-k8s.io/max-exec-time-seconds allows";
    facts.execution_deadline.filter(|at| has_missed(facts, *at)).and_then(|_| fails("DeadlineExceeded", message))
}

fn past_run_limit(facts: &Facts<'_>) -> Option<End> {
    let (_, seconds) = facts.run_limit.filter(|(deadline, _)| has_missed(facts, *deadline))?;
    let message = format!("{} ({seconds}s)", api::job_demand::RUN_LIMIT_EXCEEDED);
    fails("DeadlineExceeded", Diagnosis::new(message, CauseType::QueueRunLimit.counted(seconds)))
}

/// Whether a deadline has passed, and the Job's Pods had not done its work by then.
fn has_missed(facts: &Facts<'_>, deadline: Instant) -> bool {
    let Some(overdue) = (facts.now - deadline).to_std().ok().filter(|_| !facts.defers_limits) else { return false };
    let Pods { ended, active, .. } = facts.pods;
    if !ended.iter().all(|it| it.is_success() && it.finished.is_some_and(|at| at < deadline)) {
        return true;
    }
    let has_finished = !ended.is_empty() && success_policy(facts).or_else(|| completions_reached(facts)).is_some();
    // If the deadline passed during an outage, the Pods that seem to run may have ended long before it.
    let awaits_reports = overdue > facts.leading_for && facts.leading_for < REPORTS_WITHIN;
    let running = active.iter().filter(|pod| pod.phase == Phase::Running).count();
    let needed = facts.spec.completions.or(facts.spec.parallelism).unwrap_or(1) - facts.all.succeeded();
    let may_have_finished = running >= usize::try_from(needed).unwrap_or_default().max(1);
    !(has_finished || (awaits_reports && may_have_finished))
}

/// What is left of activeDeadlineSeconds; `None`: there is no deadline. One that no clock can hold is far away.
pub(super) fn time_left(spec: &JobSpec, started: Instant, now: Instant) -> Option<Duration> {
    let deadline = TimeDelta::try_seconds(spec.active_deadline_seconds?).unwrap_or(TimeDelta::MAX);
    let left = deadline.checked_sub(&(now - started)).unwrap_or(TimeDelta::MAX);
    Some(left.to_std().unwrap_or_default())
}

fn too_many_failed_indexes(facts: &Facts<'_>) -> Option<End> {
    let is_past = facts.all.lost()?.len() > i64::from(facts.spec.max_failed_indexes?);
    fails("MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes")
        .filter(|_| is_past)
}

/// No index is left to be tried, and some have failed.
fn failed_indexes(facts: &Facts<'_>) -> Option<End> {
    let is_last = facts.all.settled().union(&facts.gate.skipped).len() >= i64::from(facts.spec.completions?);
    let some_failed = facts.all.lost().is_some_and(|lost| !lost.is_empty());
    fails("FailedIndexes", "Job has failed indexes").filter(|_| is_last && some_failed)
}

/// Whether these successes are all that the Job needs.
pub(super) fn is_fulfilled(spec: &JobSpec, all: &Ledger) -> bool {
    all.succeeded() >= spec.completions.unwrap_or(1)
        || all.done().is_some_and(|done| policy::success(spec, done).is_some())
}

fn success_policy(facts: &Facts<'_>) -> Option<End> {
    let none = Indexes::default();
    let rule = policy::success(facts.spec, facts.all.done().unwrap_or(&none))?;
    succeeds("SuccessPolicy", format!("Matched rules at index {rule}"))
}

/// All indexes that could run have done so, and the others never will.
fn only_stranded_indexes(facts: &Facts<'_>) -> Option<End> {
    let (stranded, why) = facts.gate.stranded.as_ref()?;
    let open = facts.all.settled().union(&facts.gate.skipped).missing(facts.spec.completions?);
    fails(reason::DEPENDENCY_FAILED, why.as_str()).filter(|_| !open.is_empty() && open.common(stranded) == open)
}

/// With completions: so many succeeded, and none is active. Without (a work queue): one succeeded, and none is active. The active
/// Pods of a suspended Job are ended in any case, so it doesn't wait for them.
fn completions_reached(facts: &Facts<'_>) -> Option<End> {
    let done = match facts.all.done().filter(|_| !facts.gate.skipped.is_empty()) {
        Some(done) => done.union(&facts.gate.skipped).len(),
        None => facts.all.succeeded().into(),
    };
    let is_reached = done >= facts.spec.completions.unwrap_or(1).into();
    let is_busy = !facts.pods.active.is_empty() && !facts.stops_pods;
    // The workers that were stopped may have held unfinished items.
    let was_cut_short = facts.has_lost_workers && facts.spec.completions.is_none();
    let waits = facts.gate.waits || is_busy || was_cut_short;
    succeeds("CompletionsReached", "Reached expected number of succeeded pods").filter(|_| is_reached && !waits)
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;

    use super::super::world::World;
    use super::*;

    #[test]
    fn a_deadline_that_no_clock_can_hold_never_passes() {
        for seconds in [i64::MAX, i64::MAX / 1000 + 1, i64::MAX / 1000] {
            let spec = JobSpec { active_deadline_seconds: Some(seconds), ..Default::default() };
            let mut world = World::new(JobSpec { parallelism: Some(1), completions: Some(1), ..spec });
            for now in
                [DateTime::UNIX_EPOCH, DateTime::UNIX_EPOCH - TimeDelta::days(1), DateTime::<chrono::Utc>::MAX_UTC]
            {
                world.now = now;
                let plan = world.look();
                assert!(plan.why.starts_with("running"), "{}", plan.why);
                assert!(plan.requeue_after > Some(Duration::from_secs(1 << 40)), "{plan:?}");
            }
        }
    }
}
