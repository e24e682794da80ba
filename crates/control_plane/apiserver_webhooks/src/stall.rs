//! What keeps a Job from starting, if it needs a person: an obstacle of its own, or an upstream run. Pure.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use api::dependency::{self, STATE_WAITING};
use api::job_state::{JobState, ended_at};
use api::meta::Object;
use api::schedule::{self, Schedule};
use api::time::{self, Instant};
use api::verdict::{self, Verdict};
use api::why::obstacle::{since as obstacle, storing_since};
use api::{cron_records, cron_run};
use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job, JobDependency, JobVerdict};

use crate::webhook_event::is_suspended;

/// Upstream Jobs that are examined for one Job. Those that are nearer to a root cause report it too.
const UPSTREAM_MAX: usize = 32;
/// How long a Job without a schedule waits for a running Job before that counts as never ending.
const WAIT_MAX: TimeDelta = TimeDelta::hours(24);

/// The other objects of a namespace.
pub(super) trait Namespace {
    /// The Job that a name means for a dependent Job that was created at `asked`.
    fn job(&self, name: &str, asked: Option<Instant>) -> Option<Arc<Job>>;
    /// For a retired Job: its verdict, or that of its root cause, and its end.
    fn retired(&self, name: &str) -> Option<(JobVerdict, Instant)>;
    fn cron_job(&self, name: &str) -> Option<Arc<CronJob>>;
    /// The longest of the CronJob's recent successful runs.
    fn longest_run(&self, cron_job: &str) -> Option<TimeDelta>;
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stall {
    /// The Job itself, or an upstream run.
    pub root: JobVerdict,
    /// When the root cause arose. An earlier alert was about something else.
    pub began: Instant,
    /// From when the wait counts against the threshold. It can be in the future.
    pub since: Instant,
}

impl Stall {
    fn new(root: JobVerdict, began: Instant) -> Stall {
        Stall { root, began, since: began }
    }
}

/// Whether the Job waits for dependencies and has nothing else to do.
pub(super) fn awaits_dependencies(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| {
        let mut open = status.dependencies.iter().filter(|known| !dependency::is_settled(known));
        open.any(|known| known.state == STATE_WAITING || (status.active == 0 && status.waiting.is_none()))
    })
}

/// The root causes that keep a Job from starting, or from storing its files. `cron_job` is its own.
pub(super) fn find(job: &Job, cron_job: Option<&CronJob>, namespace: &dyn Namespace, now: Instant) -> Vec<Stall> {
    if let Some(since) = storing_since(job) {
        // It is one cause, whether or not other tasks still run.
        let root = JobVerdict { verdict: Verdict::Waiting.word().to_owned(), ..verdict::of(job, now) };
        return vec![Stall::new(root, since)];
    }
    let Some(created) = job.created_at().filter(|_| is_open(job)) else { return Vec::new() };
    if !awaits_dependencies(job) {
        return obstacle(job, now).map(|since| Stall::new(verdict::of(job, now), since)).into_iter().collect();
    }
    let schedule = cron_job.filter(|_| !cron_run::is_by_user(job)).and_then(|cron_job| Schedule::of(cron_job).ok());
    let overdue = schedule.and_then(|schedule| schedule.next_after(created)).unwrap_or(created + WAIT_MAX);
    let (mut stalls, mut seen, mut next) = (Vec::new(), BTreeSet::new(), VecDeque::from_iter(awaited(job)));
    while let Some((on, asked)) = next.pop_front().filter(|_| seen.len() < UPSTREAM_MAX) {
        if !seen.insert(on.name.clone()) {
            continue;
        }
        let stall = match namespace.job(&on.name, asked) {
            Some(parent) if is_open(&parent) && awaits_dependencies(&parent) => {
                next.extend(awaited(&parent));
                None
            }
            // A handler or a cleanup waits for the ancestors of a blocked Job that still run.
            Some(parent) if !dependency::needs_success(&on) && verdict::root_cause(&parent).is_some() => None,
            Some(parent) => Some(of_parent(&on, &parent, overdue, namespace, now)),
            None => match namespace.retired(&on.name) {
                Some((root, ended)) => Some(Stall::new(root, ended)),
                None => of_absent(&on, namespace.cron_job(&on.cron_job).as_deref(), created, now),
            },
        };
        // A handler that waits for a failure which did not happen is not needed.
        let stall = stall.filter(|stall| !Verdict::stored(&stall.root).is_success());
        stalls.extend(stall.map(|stall| Stall { since: stall.since.max(created), ..stall }));
    }
    stalls
}

fn is_open(job: &Job) -> bool {
    matches!(JobState::of(job), JobState::Waiting | JobState::Running)
}

fn awaited(job: &Job) -> impl Iterator<Item = (JobDependency, Option<Instant>)> + use<> {
    let (names, created) = (dependency::awaited(job), job.created_at());
    dependency::of(job).into_iter().filter(move |on| names.contains(&on.name)).map(move |on| (on, created))
}

fn of_parent(on: &JobDependency, parent: &Job, overdue: Instant, namespace: &dyn Namespace, now: Instant) -> Stall {
    let mut root = verdict::passed_on(on, Some(parent), now);
    let deleted = || time::opt(&parent.meta().deletion_timestamp);
    if let Some(since) = ended_at(parent).or_else(deleted).or_else(|| obstacle(parent, now)) {
        return Stall::new(root, since);
    }
    // It is queued, suspended or running, and may take its time.
    Verdict::Running.word().clone_into(&mut root.verdict);
    let (began, usual) = (parent.created_at().unwrap_or(now), namespace.longest_run(&root.cron_job));
    Stall { since: usual.map_or(overdue, |time| overdue.max(began + time * 2)), began, root }
}

/// For a dependency without a Job. `None` if its run has just begun.
fn of_absent(on: &JobDependency, cron_job: Option<&CronJob>, asked: Instant, now: Instant) -> Option<Stall> {
    let Some(cron_job) = cron_job else {
        return Some(Stall::new(verdict::passed_on(on, None, now), asked));
    };
    if let Some(ended) = cron_records::recall(cron_job, &on.name) {
        let mut records = cron_job.status.iter().flat_map(|status| &status.runs);
        let since = records.find(|run| run.name == on.name).and_then(|run| time::opt(&run.finish_time));
        return Some(Stall::new(verdict::passed_on(on, Some(&ended), now), since.unwrap_or(asked)));
    }
    let due = cron_run::time_of(cron_job, &on.name).filter(|at| Some(*at) > schedule::settled(cron_job))?;
    let mut root = cron_records::absent(cron_job, &on.name);
    if root.reason == cron_records::NOT_FOUND {
        let why = if is_suspended(cron_job) { "its CronJob is suspended" } else { "its Job has not been created" };
        why.clone_into(&mut root.message);
    }
    Some(Stall::new(root, due + schedule::jitter(cron_job)))
}

#[cfg(test)]
mod tests {
    use api::cause::CauseType;
    use api::condition;
    use api::why::reason;
    use proto::batch_v1::{JobDependencyStatus, JobSpec, JobStatus, JobWaiting};

    use super::*;
    use crate::webhook_event::fixtures::{at, finished, metadata};

    impl Namespace for Vec<Job> {
        fn job(&self, name: &str, _: Option<Instant>) -> Option<Arc<Job>> {
            self.iter().find(|job| job.name() == name).cloned().map(Arc::new)
        }

        fn retired(&self, _: &str) -> Option<(JobVerdict, Instant)> {
            None
        }

        fn cron_job(&self, _: &str) -> Option<Arc<CronJob>> {
            None
        }

        fn longest_run(&self, _: &str) -> Option<TimeDelta> {
            None
        }
    }

    fn job(name: &str, status: JobStatus) -> Job {
        Job { metadata: metadata(name, 0), spec: Some(JobSpec::default()), status: Some(status) }
    }

    fn after(name: &str, other: &str) -> Job {
        let known = JobDependencyStatus { name: other.into(), state: STATE_WAITING.into(), ..Default::default() };
        let mut job = job(name, JobStatus { dependencies: vec![known], ..JobStatus::default() });
        job.spec.get_or_insert_default().depends_on = vec![JobDependency { name: other.into(), ..Default::default() }];
        job
    }

    fn waiting(reason: &str, message: &str) -> Job {
        let (reason, message, since) = (reason.into(), message.into(), Some(time::to_time(at(7))));
        let waiting = Some(JobWaiting { reason, message, since, pods: 1, ..JobWaiting::default() });
        job("a", JobStatus { waiting, active: 1, ..JobStatus::default() })
    }

    #[test]
    fn the_root_cause_of_a_chain_decides_when_the_wait_counts() {
        for (root, expected) in [
            (None, Some(("Missed", 0))),
            (Some(finished("a", "Failed", "Cancelled", 5)), Some(("Cancelled", 5))),
            (Some(finished("a", "Complete", "", 5)), None),
            (Some(waiting("CreateContainerConfigError", "no secret")), Some(("Waiting", 7))),
            (Some(waiting(reason::UNSCHEDULABLE, "1 Insufficient cpu.")), Some(("Running", 86_400))),
            (Some(job("a", JobStatus { active: 1, ..JobStatus::default() })), Some(("Running", 86_400))),
        ] {
            let jobs: Vec<Job> = root.into_iter().chain([after("b", "a")]).collect();
            let stalls = find(&after("c", "b"), None, &jobs, at(10));
            let found: Vec<_> = stalls.iter().map(|it| (&*it.root.job, &*it.root.verdict, it.since)).collect();
            assert_eq!(found, Vec::from_iter(expected.map(|(verdict, since)| ("a", verdict, at(since)))));
        }
    }

    #[test]
    fn a_task_that_cannot_store_its_results_is_stuck_although_others_run() {
        for (cause, expected) in [(CauseType::TransferRetrying, vec![("Waiting", at(7))]), (CauseType::Other, vec![])] {
            let mut job = waiting(api::files::STORING, "");
            let status = job.status.as_mut().unwrap();
            status.active = 100;
            status.waiting.as_mut().unwrap().causes.push(cause.into());
            let stalls = find(&job, None, &Vec::<Job>::new(), at(10));
            let found: Vec<_> = stalls.iter().map(|stall| (&*stall.root.verdict, stall.since)).collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn requeueing_does_not_restart_the_wait() {
        let mut job = waiting(reason::IMAGE_PULL, "");
        job.status.get_or_insert_default().conditions.push(condition::job(queueing::REQUEUED, true, "", "", at(2)));
        assert_eq!(obstacle(&job, at(10)), Some(at(2)));
    }

    #[test]
    fn a_busy_cluster_is_no_obstacle() {
        let quota = |requested| format!("exceeded quota: q, requested: cpu={requested}, used: cpu=3, limited: cpu=4");
        let too_large = format!("1 Insufficient cpu. {}", api::placement::NEVER_FITS);
        for (reason, message, expected) in [
            (reason::UNSCHEDULABLE, "1 Insufficient cpu.", false),
            (reason::UNSCHEDULABLE, &too_large, true),
            (reason::UNSCHEDULABLE, "1 node(s) didn't match Pod's node affinity/selector.", true),
            (reason::FAILED_CREATE, &quota("2"), false),
            (reason::FAILED_CREATE, &quota("4500m"), true),
            (reason::WAITING_FOR_NODES, "1 Insufficient cpu.", false),
            (reason::IMAGE_PULL, "", true),
            (reason::BACK_OFF, "", false),
        ] {
            assert_eq!(obstacle(&waiting(reason, message), at(10)).is_some(), expected, "{reason} {message}");
        }
    }

    #[test]
    fn names_that_contain_keywords_and_other_wordings_change_nothing() {
        for name in ["data", "preserved-data", "reserved"] {
            let message = format!("0/1 nodes are available: persistentvolumeclaim {name:?} not found; create it.");
            assert_eq!(obstacle(&waiting(reason::UNSCHEDULABLE, &message), at(10)), Some(at(7)), "{name}");
        }
        let (gang, quota) = (CauseType::QuotaTooSmallForGang, CauseType::QuotaExceeded);
        for (reason, causes, expected) in [
            (reason::UNSCHEDULABLE, vec![CauseType::ClaimMissing], true),
            (reason::UNSCHEDULABLE, vec![CauseType::Other], true),
            (reason::UNSCHEDULABLE, vec![CauseType::Insufficient], false),
            (reason::UNSCHEDULABLE, vec![CauseType::Insufficient, CauseType::NeverFits], true),
            (reason::FAILED_CREATE, vec![quota], false),
            (reason::FAILED_CREATE, vec![quota, gang], true),
            (api::files::STORING, vec![CauseType::Other], false),
            (api::files::STORING, vec![CauseType::TransferRetrying], true),
        ] {
            for message in ["", "retrying: exceeded quota: q, 1 Insufficient cpu.", api::placement::NEVER_FITS] {
                let mut job = waiting(reason, message);
                job.status
                    .as_mut()
                    .unwrap()
                    .waiting
                    .as_mut()
                    .unwrap()
                    .causes
                    .extend(causes.iter().map(|&it| it.into()));
                assert_eq!(obstacle(&job, at(10)).is_some(), expected, "{causes:?} {message}");
            }
        }
    }
}
