//! Which runs a name, a CronJob or a selector means. The CLI and the console decide with these functions.
//!
//! ```text
//!  run of 5 March, backfilled today   report-a Complete
//!  run of last night                  report-b Complete, report-b-r1 Failed    the latest run; report-b still has its result
//! ```
//!
//! A run is a Job with its retries and reruns, which are its attempts. Callers pass the Jobs that exist and the Jobs of history
//! records. Dependencies have a rule of their own, [`retry::latest`], because they can wait for a Job that is still to come.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap, HashSet};

use proto::batch_v1::Job;

use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::time::Instant;
use crate::verdict::{self, Verdict};
use crate::{cron_run, job_record, retry};

/// The known attempts of one Job.
#[derive(Clone, Debug)]
pub struct Run<J = Job> {
    /// Oldest first, and never empty.
    attempts: Vec<J>,
}

/// Which run of a CronJob a command wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The latest run that has a finished attempt.
    Finished,
    /// The latest run that has started, or else the latest that waits.
    Started,
    /// The latest unfinished run, or else as [`Wanted::Started`].
    Unfinished,
}

impl<J: Borrow<Job>> Run<J> {
    /// Oldest first.
    pub fn attempts(&self) -> impl DoubleEndedIterator<Item = &Job> {
        self.attempts.iter().map(Borrow::borrow)
    }

    /// Oldest first.
    pub fn into_attempts(self) -> Vec<J> {
        self.attempts
    }

    /// The attempt that was created last. A withdrawn one counts only if there is no other.
    pub fn latest(&self) -> &Job {
        let counted = self.attempts().rfind(|job| !crate::rerun::is_withdrawn(job));
        counted.or(self.attempts().next_back()).expect("a run has an attempt")
    }

    /// The [`Run::latest`] attempt, if it was created after `job`. That of a withdrawn attempt is an earlier one.
    pub fn latest_after(&self, job: &Job) -> Option<&Job> {
        let latest = self.latest();
        self.attempts().skip_while(|other| other.uid() != job.uid()).skip(1).find(|other| other.uid() == latest.uid())
    }

    /// The attempt whose verdict is that of the run: the latest one, unless it was cancelled and leaves an earlier result in place.
    pub fn standing(&self) -> &Job {
        standing(self.attempts()).expect("a run has an attempt")
    }

    /// The last success, if a later attempt has failed, was cancelled or has not finished.
    pub fn earlier_success(&self) -> Option<&Job> {
        if Verdict::ended(self.latest()).is_some_and(Verdict::is_success) {
            return None;
        }
        self.attempts().rfind(|job| Verdict::ended(job) == Some(Verdict::Succeeded))
    }

    /// The attempt with this UID.
    pub fn attempt(&self, uid: &str) -> Option<&Job> {
        self.attempts().find(|job| job.uid() == uid)
    }

    /// What runs are ordered by: the scheduled time, or else the creation of the first attempt.
    pub fn time(&self) -> Option<Instant> {
        self.attempts().find_map(scheduled_time).or(self.first().created_at())
    }

    fn first(&self) -> &Job {
        self.attempts[0].borrow()
    }

    fn has_first_attempt(&self) -> bool {
        !is_retry(self.first())
    }

    /// Whether `next` can continue this run, judged without UIDs. A backfill's reruns and old retries record none.
    fn may_precede(&self, next: &Job) -> bool {
        let began = self.first().created_at();
        if self.attempts().any(|job| retry::are_unrelated(job, next)) {
            false
        } else if retry::is_name_reused(next) && self.has_first_attempt() {
            // Times have whole seconds, and a Job of the same second may be the one that took the name.
            began < next.created_at()
        } else {
            began <= next.created_at() && (retry::is_name_reused(next) || !retry::is_name_reused(self.latest()))
        }
    }
}

/// The name of a manual run may end in a number that is not a time.
fn scheduled_time(job: &Job) -> Option<Instant> {
    let is_manual = job.annotation(cron_run::INSTANTIATE).is_some();
    if is_manual { cron_run::scheduled_time(job) } else { verdict::scheduled_time(job) }
}

fn is_retry(job: &Job) -> bool {
    retry::known_as(job) != job.name()
}

fn is_finished(job: &Job) -> bool {
    JobState::of(job).is_finished()
}

fn has_started(job: &Job) -> bool {
    is_finished(job) || job.status.as_ref().is_some_and(job_state::has_started)
}

/// Whether an attempt with the verdict `later` takes the place of an earlier one. A cancelled attempt leaves a result in place, and
/// also an attempt that is still to give one.
pub(crate) fn takes_place_of(later: Verdict, earlier: Verdict) -> bool {
    later.supersedes(earlier) && (later != Verdict::Cancelled || earlier.is_final())
}

fn supersedes(later: &Job, earlier: &Job) -> bool {
    let verdict = |job| Verdict::ended(job).unwrap_or(Verdict::Running);
    !crate::rerun::is_withdrawn(later) && takes_place_of(verdict(later), verdict(earlier))
}

fn standing<'a>(attempts: impl Iterator<Item = &'a Job>) -> Option<&'a Job> {
    attempts.reduce(|earlier, later| if supersedes(later, earlier) { later } else { earlier })
}

/// Each Job once, with its live state if it exists. `recorded` is newest first, as the history lists it. The result is in the
/// order in which the Jobs ended, which decides between Jobs that were created in the same second.
pub fn merge<J: Borrow<Job>>(live: impl IntoIterator<Item = J>, recorded: impl IntoIterator<Item = J>) -> Vec<J> {
    let mut jobs = Vec::new();
    let mut positions = HashMap::new();
    for job in recorded {
        positions.entry(job.borrow().uid().to_owned()).or_insert_with(|| {
            jobs.push(job);
            jobs.len() - 1
        });
    }
    let mut unrecorded = Vec::new();
    for job in live {
        match positions.get(job.borrow().uid()) {
            Some(&position) => jobs[position] = job,
            None => unrecorded.push(job),
        }
    }
    jobs.reverse();
    jobs.append(&mut unrecorded);
    jobs
}

/// Groups distinct Jobs into runs, ordered by [`Run::time`].
pub fn group<J: Borrow<Job>>(jobs: impl IntoIterator<Item = J>) -> Vec<Run<J>> {
    let mut jobs = Vec::from_iter(jobs);
    jobs.sort_by_key(|job| {
        let job = job.borrow();
        let (_, number) = retry::order(job);
        (is_retry(job), job.created_at(), number)
    });
    let mut runs: Vec<Run<J>> = Vec::new();
    let mut by_name: BTreeMap<(String, String), Vec<usize>> = BTreeMap::new();
    for attempt in jobs {
        let job = attempt.borrow();
        let namesakes = by_name.entry((job.namespace().to_owned(), retry::known_as(job).to_owned())).or_default();
        match continued(&runs, namesakes, job) {
            Some(position) => runs[position].attempts.push(attempt),
            None => {
                namesakes.push(runs.len());
                runs.push(Run { attempts: vec![attempt] });
            }
        }
    }
    for run in &mut runs {
        // A time that was run again under its first name may have had retries before.
        run.attempts[1..].sort_by_key(|job| job.borrow().created_at());
    }
    runs.sort_by_cached_key(|run| (run.time(), run.first().created_at()));
    runs
}

/// The position of the run that `job` continues. `namesakes` are the positions of the runs that are known by its name.
fn continued<J: Borrow<Job>>(runs: &[Run<J>], namesakes: &[usize], job: &Job) -> Option<usize> {
    let positions = || namesakes.iter().copied();
    if !is_retry(job) {
        // All Jobs of a CronJob for one scheduled time are the same run.
        let time = scheduled_time(job).filter(|_| job_record::cron_job(job).is_some())?;
        return positions().find(|&position| scheduled_time(runs[position].first()) == Some(time));
    }
    let related = positions().find(|&position| runs[position].attempts().any(|other| retry::are_related(other, job)));
    related.or_else(|| {
        let earlier = positions().filter(|&position| runs[position].may_precede(job));
        earlier.max_by_key(|&position| runs[position].first().created_at())
    })
}

/// The run that the name of a first attempt means, among the Jobs of one namespace. It lacks the retries that have lost the name.
pub fn named<J: Borrow<Job>>(jobs: impl IntoIterator<Item = J>, name: &str) -> Option<Run<J>> {
    let has_name = |job: &J| retry::known_as(job.borrow()) == name && !retry::is_name_reused(job.borrow());
    let runs = group(jobs.into_iter().filter(has_name));
    runs.into_iter().max_by_key(|run| {
        (!crate::rerun::is_withdrawn(run.latest()), run.latest().created_at(), run.has_first_attempt())
    })
}

/// The run of the Job with this UID, whichever Job has its name now.
pub fn containing<J: Borrow<Job>>(jobs: impl IntoIterator<Item = J>, uid: &str) -> Option<Run<J>> {
    group(jobs).into_iter().find(|run| run.attempt(uid).is_some())
}

/// The UIDs of the Jobs that a selector matches but does not mean: they have finished, and their name means another of `selected`.
pub fn superseded<'a>(selected: impl IntoIterator<Item = &'a Job>) -> HashSet<String> {
    let mut by_name: HashMap<(&str, &str), Vec<&Job>> = HashMap::new();
    for job in selected {
        by_name.entry((job.namespace(), retry::known_as(job))).or_default().push(job);
    }
    let mut uids = HashSet::new();
    for ((_, name), jobs) in by_name {
        let run = named(jobs.iter().copied(), name).or_else(|| group(jobs.iter().copied()).pop());
        let meant = run.as_ref().map(|run| run.latest().uid());
        let others = jobs.iter().filter(|job| is_finished(job) && Some(job.uid()) != meant);
        uids.extend(others.map(|job| job.uid().to_owned()));
    }
    uids
}

/// The attempt that `cronjob/NAME` means. `runs` are those of the CronJob, from [`group`].
pub fn of_cron_job<J: Borrow<Job>>(runs: &[Run<J>], wanted: Wanted) -> Option<&Job> {
    let newest_first = || runs.iter().rev();
    match wanted {
        Wanted::Finished => newest_first().find_map(|run| standing(run.attempts().filter(|job| is_finished(job)))),
        Wanted::Started => newest_first()
            .find_map(|run| standing(run.attempts().filter(|job| has_started(job))))
            .or_else(|| runs.last().map(Run::latest)),
        Wanted::Unfinished => {
            let unfinished = runs.iter().flat_map(Run::attempts).filter(|job| !is_finished(job));
            unfinished.max_by_key(|job| has_started(job)).or_else(|| of_cron_job(runs, Wanted::Started))
        }
    }
}

#[cfg(test)]
mod tests;
