//! A backfill or rerun as one thing. It is stored nowhere but in a label on its Jobs, and so in their records.

use std::collections::{BTreeMap, HashMap, HashSet};

use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job, JobDependency};
use proto::raftsman_v1::{BackfillProgress, BackfillRequest};

use crate::job_state::{JobState, ended_at};
use crate::meta::{self, Object};
use crate::repair::code;
use crate::schedule::Schedule;
use crate::time::{self, Instant};
use crate::verdict::{self, Verdict};
use crate::{dependency, job_record, order, rerun, retry, runs};

/// The label whose value is the name of a Job's backfill.
pub const LABEL: &str = "raftsman.io/backfill";
/// The label of the Job that a backfill creates last. Without one, its creation was interrupted.
pub const LAST_LABEL: &str = "raftsman.io/backfill-last";
/// The state of such a backfill once its Jobs have succeeded.
const INTERRUPTED: &str = "Interrupted";
/// Bytes of the CronJob's name in that of a backfill.
const CRON_JOB_BYTES: usize = 30;

/// The name of the first backfill for a request, such as `load-rerun-20261201-x7k2p`. Later ones add `-2`, `-3` and so on.
/// Ranges with the same scheduled times get the same name. `cron_jobs` include the requested ones.
pub fn first_name<'a>(request: &BackfillRequest, cron_jobs: impl IntoIterator<Item = &'a CronJob>) -> String {
    let requested =
        cron_jobs.into_iter().filter(|cron_job| request.cron_jobs.iter().any(|name| name == cron_job.name()));
    let ranges: BTreeMap<&str, String> =
        requested.map(|cron_job| (cron_job.name(), scheduled_range(request, cron_job).unwrap_or_default())).collect();
    let described = Vec::from_iter(ranges.iter().map(|(name, range)| format!("{name} {range}")));
    let hash = retry::template::hash(described.join(" ").into_bytes());
    let first = meta::cut(ranges.keys().next().unwrap_or(&""), CRON_JOB_BYTES).trim_end_matches(['-', '.']);
    let range = ranges.values().next().map_or("", String::as_str);
    let date: String = range.chars().filter(char::is_ascii_digit).take(8).collect();
    let kind = if request.rerun { "rerun" } else { "backfill" };
    meta::generate_name(&format!("{first}-{kind}-{date}-"), hash)
}

/// The CronJob's first and last time in the requested range, in its time zone. A range that ends now has no last time.
fn scheduled_range(request: &BackfillRequest, cron_job: &CronJob) -> Option<String> {
    let schedule = Schedule::of(cron_job).ok()?;
    let read = |text: &str| super::read(text, schedule.zone()).ok();
    let first = schedule.next_after(read(&request.from)? - TimeDelta::nanoseconds(1));
    let last = read(&request.to).and_then(|to| schedule.latest(to));
    let ends = first.into_iter().chain(last).map(|at| schedule.zone().local(at).to_rfc3339());
    Some(Vec::from_iter(ends).join("/"))
}

/// Makes a new Job part of a backfill.
pub fn add_to(job: &mut Job, backfill: &str) {
    let of_pods = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.metadata.as_ref());
    let labels = &mut job.metadata.get_or_insert_default().labels;
    // A Job without labels gets those of its Pods by default, and selectors rely on that.
    if let Some(of_pods) = of_pods.filter(|_| labels.is_empty()) {
        labels.clone_from(&of_pods.labels);
    }
    labels.insert(LABEL.to_owned(), backfill.to_owned());
}

/// Marks the last of the `jobs` that are part of the backfill. They are in the order of their creation.
pub fn mark_last<'a>(jobs: impl Iterator<Item = &'a mut Job>, backfill: &str) {
    if let Some(last) = jobs.filter(|job| name_of(job) == Some(backfill)).last() {
        last.metadata.get_or_insert_default().labels.insert(LAST_LABEL.to_owned(), "true".to_owned());
    }
}

/// Removes the labels of a backfill.
pub(crate) fn remove_from(labels: &mut BTreeMap<String, String>) {
    labels.retain(|key, _| key != LABEL && key != LAST_LABEL);
}

/// The name of the Job's backfill.
pub fn name_of(job: &Job) -> Option<&str> {
    job.meta().labels.get(LABEL).map(String::as_str)
}

/// One attempt of a CronJob's run, live or recorded.
#[derive(Clone, Debug, Default)]
pub struct Attempt {
    pub job: String,
    /// The name of the first attempt.
    pub run: String,
    pub cron_job: String,
    pub scheduled: Option<Instant>,
    pub created: Option<Instant>,
    pub ended: Option<Instant>,
    pub verdict: Verdict,
    /// See [`code::version`].
    pub code: String,
    pub changes: Vec<String>,
    /// The name of its backfill, or empty.
    pub backfill: String,
    /// It has the [`LAST_LABEL`].
    pub is_last: bool,
}

impl Attempt {
    /// `None` if the Job is no run of a CronJob.
    pub fn of(job: &Job, now: Instant) -> Option<Attempt> {
        Some(Attempt {
            cron_job: job_record::cron_job(job)?.to_owned(),
            job: job.name().to_owned(),
            run: retry::known_as(job).to_owned(),
            scheduled: verdict::scheduled_time(job),
            created: job.created_at(),
            ended: ended_at(job),
            verdict: if is_cancelled(job) { Verdict::Cancelled } else { Verdict::of(job, now) },
            code: code::version(job),
            changes: code::changes(job).to_vec(),
            backfill: name_of(job).unwrap_or_default().to_owned(),
            is_last: job.meta().labels.contains_key(LAST_LABEL),
        })
    }
}

/// Whether the Job was cancelled. Its Pods may still be stopping.
pub fn is_cancelled(job: &Job) -> bool {
    let failing = job.status.as_ref().and_then(|status| JobState::Failing.condition(status));
    failing.is_some_and(|failing| failing.reason == job_record::CANCELLED)
}

/// The attempts of the runs of one namespace.
#[derive(Debug, Default)]
pub struct Attempts {
    /// Oldest first.
    by_run: HashMap<String, Vec<Attempt>>,
}

impl Attempts {
    /// Attempts of one run that were created in the same second must be in the order of their ends, or else of their creation.
    pub fn new(attempts: impl IntoIterator<Item = Attempt>) -> Attempts {
        let mut by_run: HashMap<String, Vec<Attempt>> = HashMap::new();
        for attempt in attempts {
            by_run.entry(attempt.run.clone()).or_default().push(attempt);
        }
        for attempts in by_run.values_mut() {
            attempts.sort_by_key(|attempt| (attempt.created, attempt.ended.is_none()));
        }
        Attempts { by_run }
    }

    /// In no particular order.
    pub fn all(&self) -> impl Iterator<Item = &Attempt> {
        self.by_run.values().flatten()
    }

    pub(super) fn of(&self, run: &str) -> &[Attempt] {
        self.by_run.get(run).map_or(&[], Vec::as_slice)
    }

    /// The attempt whose result stands, or is being computed.
    pub fn standing(&self, run: &str) -> Option<&Attempt> {
        self.of(run).iter().reduce(
            |earlier, later| {
                if runs::takes_place_of(later.verdict, earlier.verdict) { later } else { earlier }
            },
        )
    }

    /// The latest attempt of a run that belongs to this backfill.
    pub(super) fn latest_in(&self, run: &str, backfill: &str) -> Option<&Attempt> {
        self.of(run).iter().rfind(|attempt| attempt.backfill == backfill)
    }

    /// All backfills, newest first.
    pub fn backfills(&self) -> Vec<BackfillProgress> {
        let mut all: BTreeMap<&str, BackfillProgress> = BTreeMap::new();
        for attempts in self.by_run.values() {
            let mut counted = HashSet::new();
            for attempt in attempts.iter().rev().filter(|attempt| !attempt.backfill.is_empty()) {
                let progress = all.entry(&attempt.backfill).or_default();
                let created = time::opt(&progress.creation_time).into_iter().chain(attempt.created).min();
                progress.creation_time = created.map(time::to_time);
                if counted.insert(&attempt.backfill) {
                    count(progress, attempt, self.verdict_for(attempt));
                }
            }
        }
        let whole: HashSet<&str> =
            self.all().filter(|attempt| attempt.is_last).map(|attempt| attempt.backfill.as_str()).collect();
        let mut all =
            Vec::from_iter(all.into_iter().map(|(name, progress)| conclude(name, progress, whole.contains(name))));
        all.sort_by_key(|progress| time::opt(&progress.creation_time));
        all.reverse();
        all
    }

    /// How a run counts in the backfill of `own`, which is that backfill's latest attempt of it.
    fn verdict_for(&self, own: &Attempt) -> Verdict {
        if !own.verdict.is_final() {
            let is_running = self.of(&own.run).iter().any(|attempt| attempt.verdict == Verdict::Running);
            return if is_running { Verdict::Running } else { own.verdict };
        }
        let later = self.standing(&own.run).filter(|standing| standing.created > own.created);
        later.map(|later| later.verdict).filter(|verdict| verdict.is_success()).unwrap_or(own.verdict)
    }
}

/// The backfill that a request means.
#[derive(Debug, Default)]
pub struct Chosen {
    pub name: String,
    /// It exists, and has not succeeded.
    pub is_resumed: bool,
}

/// `first_name` is the request's [`first_name`], and `backfills` are those of the namespace.
pub fn choose(request: &BackfillRequest, first_name: String, backfills: Vec<BackfillProgress>) -> Chosen {
    let number = |progress: &BackfillProgress| match progress.name.strip_prefix(&first_name)? {
        "" => Some(1),
        suffix => suffix.strip_prefix('-')?.parse::<u16>().ok().map(u32::from),
    };
    let numbered = backfills.into_iter().filter_map(|progress| Some((number(&progress)?, progress)));
    match numbered.max_by_key(|(number, _)| *number) {
        None => Chosen { name: first_name, is_resumed: false },
        Some((_, latest)) if !request.restart && latest.state != Verdict::Succeeded.word() => {
            Chosen { name: latest.name, is_resumed: true }
        }
        Some((number, _)) => Chosen { name: format!("{first_name}-{}", number + 1), is_resumed: false },
    }
}

fn count(progress: &mut BackfillProgress, attempt: &Attempt, verdict: Verdict) {
    let counter = match verdict {
        Verdict::Succeeded | Verdict::Skipped => &mut progress.done,
        Verdict::Running => &mut progress.running,
        Verdict::Waiting => &mut progress.waiting,
        Verdict::Cancelled => &mut progress.cancelled,
        _ => &mut progress.failed,
    };
    *counter += 1;
    progress.from = time::opt(&progress.from).into_iter().chain(attempt.scheduled).min().map(time::to_time);
    progress.to = time::opt(&progress.to).max(attempt.scheduled).map(time::to_time);
    if !progress.cron_jobs.contains(&attempt.cron_job) {
        progress.cron_jobs.push(attempt.cron_job.clone());
    }
}

fn conclude(name: &str, mut progress: BackfillProgress, is_whole: bool) -> BackfillProgress {
    let state = match progress {
        BackfillProgress { running: 1.., .. } | BackfillProgress { waiting: 1.., .. } => Verdict::Running.word(),
        BackfillProgress { failed: 1.., .. } => Verdict::Failed.word(),
        BackfillProgress { cancelled: 1.., .. } => Verdict::Cancelled.word(),
        _ if is_whole => Verdict::Succeeded.word(),
        _ => INTERRUPTED,
    };
    progress.cron_jobs.sort();
    BackfillProgress { name: name.to_owned(), state: state.to_owned(), ..progress }
}

/// The number of its runs.
pub fn total(progress: &BackfillProgress) -> u32 {
    progress.done + progress.running + progress.waiting + progress.failed + progress.cancelled
}

/// What cancelling a backfill does to its unfinished Jobs.
#[derive(Debug, Default)]
pub struct Cancellation<'a> {
    /// In an order in which the end of one starts no other.
    pub cancelled: Vec<&'a Job>,
    /// The handlers that are still needed, and what follows them; see [`rerun::needs_handler`].
    pub spared: Vec<&'a Job>,
}

/// `jobs` are the runs of all CronJobs in the namespace.
pub fn cancellation<'a>(jobs: &'a [Job], backfill: &str) -> Cancellation<'a> {
    let is_own = |job: &Job| name_of(job) == Some(backfill);
    let mut by_run: HashMap<&str, Vec<&Job>> = HashMap::new();
    for job in jobs {
        by_run.entry(retry::known_as(job)).or_default().push(job);
    }
    let is_needed = |handler: &Job, on: &JobDependency| {
        let attempts = by_run.get(on.name.as_str()).into_iter().flatten().copied();
        let newest = attempts.clone().max_by_key(|job| retry::order(job)).filter(|job| is_own(job));
        let mut handled = attempts.filter(|job| rerun::has_run_since(job, handler)).chain(newest);
        handled.any(|job| rerun::needs_handler(job, on))
    };
    let unfinished =
        jobs.iter().filter(|job| is_own(job) && !JobState::of(job).is_finished() && !job.is_deleting()).collect();
    let awaited = |job: &&Job| dependency::of(job).into_iter().map(|on| on.name).collect();
    let ordered = order::dependents_first(unfinished, |job: &&Job| retry::known_as(job).to_owned(), awaited);
    let mut result = Cancellation::default();
    let mut spared_names = HashSet::new();
    for job in ordered.into_iter().rev() {
        let is_spared =
            dependency::of(job).iter().any(|on| spared_names.contains(on.name.as_str()) || is_needed(job, on));
        if is_spared {
            spared_names.insert(retry::known_as(job));
            result.spared.push(job);
        } else {
            result.cancelled.push(job);
        }
    }
    result.cancelled.reverse();
    // A free slot would go to the earliest time.
    result.cancelled.sort_by_cached_key(|job| !rerun::is_untouched(job));
    result
}
