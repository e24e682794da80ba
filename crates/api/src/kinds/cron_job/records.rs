//! The results of a CronJob's runs, kept in its status for Jobs that depend on a run whose Job was deleted.

use prost::Message;
use proto::batch_v1::{CronJob, CronJobRun, Job, JobSummary, JobVerdict};

use super::{gaps, health, run};
use crate::kinds::job::state::{self as job_state, JobState, ended_at};
use crate::kinds::job::{retry, summary};
use crate::meta::Object;
use crate::time::Instant;
use crate::verdict::{self, Verdict};
use crate::{lineage, schedule, time};

/// Records of scheduled runs, unless another CronJob depends on this one.
const FEW: usize = 20;
/// Records of manual runs, and of scheduled runs otherwise: as many as one backfill has.
pub const MANY: usize = 1_000;
/// Bytes for the summaries of all records.
const SUMMARY_BYTES: usize = 256 << 10;
/// A summary that does not fit still keeps a list of indexes of this length.
const SHORT_INDEXES: usize = 64;

/// Records that keep the message of their verdict.
const MESSAGES: usize = 20;

/// The reason of a stand-in for a run of which nothing is known.
pub const NOT_FOUND: &str = "NotFound";

/// Records the result of a finished Job, unless a later result of that run is recorded.
pub fn remember(runs: &mut Vec<CronJobRun>, job: &Job) {
    if retry::is_name_reused(job) {
        return;
    }
    let (name, result) = (retry::known_as(job), JobState::of(job).word());
    let finished = ended_at(job);
    let has_verdict = JobState::of(job) != JobState::Complete;
    let record = || CronJobRun {
        verdict: has_verdict.then(|| {
            let verdict = verdict::of(job, finished.unwrap_or_default());
            verdict::shortened(JobVerdict { cron_job: String::new(), scheduled_time: None, ..verdict })
        }),
        root_cause: verdict::root_cause(job).cloned(),
        changed: run::is_trial(job),
        name: name.to_owned(),
        result: result.to_owned(),
        finish_time: finished.map(time::to_time),
        manual_time: run::scheduled_time(job).filter(|_| run::is_manual(job)).map(time::to_micro_time),
        summary: finished.map(|_| summary::of(job)).filter(|summary| *summary != JobSummary::default()),
        lineage: Some(lineage::of(job)),
    };
    let Some(known) = runs.iter_mut().find(|known| known.name == name) else {
        return runs.push(record());
    };
    let other_attempt = known.lineage.as_ref().filter(|old| old.uid != job.uid());
    let is_later = match (finished, time::opt(&known.finish_time)) {
        // The Job may have finished just before it was deleted.
        _ if known.verdict.as_ref().is_some_and(|known| known.uid == job.uid() && !known.uid.is_empty()) => {
            Some(kind(known)) != Verdict::ended(job) && matches!(kind(known), Verdict::Replaced | Verdict::Cancelled)
        }
        (Some(new), Some(old)) if new != old => new > old,
        // Within one second. Of two Jobs with the same name, the one that exists is the later.
        _ if other_attempt.is_some() => other_attempt.is_some_and(|old| lineage::of(job).attempt >= old.attempt),
        // It was recorded before the cluster stored verdicts.
        (Some(_), Some(_)) if known.result == result => has_verdict && known.verdict.is_none(),
        (Some(_), None) if known.result == result => true,
        // A failed run can be retried, so a success is the later of the two.
        _ => known.result != result && result == JobState::Complete.word(),
    };
    if is_later {
        let mut new = CronJobRun { changed: known.changed, ..record() };
        let keeps_success = kind(known) == Verdict::Succeeded && !kind(&new).supersedes(Verdict::Succeeded);
        if keeps_success || crate::rerun::is_withdrawn(job) {
            // The time tells `has_seen` that the cancelled attempt may be deleted.
            new = CronJobRun { finish_time: new.finish_time, ..known.clone() };
        } else if known.verdict.is_some() && !kind(&new).supersedes(kind(known)) {
            (new.verdict, new.root_cause) = (known.verdict.take(), known.root_cause.take());
        }
        *known = new;
    }
}

/// What to [`remember`] of a run that is deleted at `now` before it has finished.
pub fn ended_by_deletion(mut job: Job, now: Instant) -> Job {
    let end = job_state::end_by_deletion(&job, now);
    job.status.get_or_insert_default().conditions.insert(0, end);
    job
}

/// The verdict in a record.
pub fn kind(run: &CronJobRun) -> Verdict {
    match &run.verdict {
        Some(verdict) => Verdict::stored(verdict),
        None if run.result == JobState::Complete.word() => Verdict::Succeeded,
        None => Verdict::Failed,
    }
}

/// The same with its cause.
pub fn verdict(cron_job: &CronJob, run: &CronJobRun) -> JobVerdict {
    let stored = run.verdict.clone().unwrap_or_else(|| JobVerdict { job: run.name.clone(), ..JobVerdict::default() });
    JobVerdict {
        verdict: kind(run).word().to_owned(),
        cron_job: cron_job.name().to_owned(),
        scheduled_time: time_of(run).map(time::to_time),
        ..stored
    }
}

/// The scheduled time of a recorded run.
pub fn time_of(run: &CronJobRun) -> Option<Instant> {
    run.manual_time.as_ref().and_then(time::from_micro_time).or_else(|| run::time_in(&run.name))
}

/// Drops the oldest records and outputs beyond the limits. `is_awaited`: another CronJob depends on this one.
pub fn trim(runs: &mut Vec<CronJobRun>, is_awaited: bool, now: time::Instant) {
    // Names break ties. Otherwise two Jobs that are recorded again and again could push each other out for ever.
    // A record that is dated in the future is from before the clock was set back, so it counts as old.
    runs.sort_by_cached_key(|run| {
        time::opt(&run.finish_time)
            .map(|finished| (!crate::clock::is_future(finished, now), finished, run.name.clone()))
    });
    let deciding = health::latest_conclusive(runs).map(|run| run.name.clone());
    runs.reverse();
    for run in runs.iter_mut().skip(MESSAGES).filter(|run| Some(&run.name) != deciding.as_ref()) {
        for verdict in run.verdict.iter_mut().chain(&mut run.root_cause) {
            verdict.message.clear();
            verdict.causes.clear();
        }
    }
    let (mut manual, mut scheduled, mut bytes) = (MANY, if is_awaited { MANY } else { FEW }, SUMMARY_BYTES);
    // The latest run is served first, so that reruns of older times cannot take its outputs.
    let latest = runs.iter().find(|run| Some(&run.name) == deciding.as_ref()).and_then(|run| run.summary.as_ref());
    let reserved = latest.map(Message::encoded_len).filter(|reserved| *reserved <= bytes);
    bytes -= reserved.unwrap_or_default();
    // Future records have their own limit, because they keep their times from starting again.
    let mut future = scheduled;
    runs.retain_mut(|run| {
        let left = match time::opt(&run.finish_time) {
            _ if run.manual_time.is_some() => &mut manual,
            Some(finished) if crate::clock::is_future(finished, now) => &mut future,
            _ => &mut scheduled,
        };
        let Some(fewer) = left.checked_sub(1) else { return Some(&run.name) == deciding.as_ref() };
        *left = fewer;
        let is_reserved = reserved.is_some() && Some(&run.name) == deciding.as_ref();
        if let Some(summary) = run.summary.as_mut().filter(|_| !is_reserved) {
            match bytes.checked_sub(summary.encoded_len()) {
                Some(rest) => bytes = rest,
                None => shrink(summary),
            }
        }
        true
    });
    runs.reverse();
    lineage::trim(runs);
}

fn shrink(summary: &mut JobSummary) {
    summary::drop_outputs(summary);
    if summary.completed_indexes.len() > SHORT_INDEXES {
        summary.completed_indexes.clear();
    }
}

/// Whether the CronJob controller has seen this Job finished, so that deleting it loses no result.
pub fn has_seen(cron_job: &CronJob, job: &Job) -> bool {
    let Some(status) = &cron_job.status else { return false };
    let (name, ended) = (retry::known_as(job), ended_at(job));
    // It records all finished Jobs at once, so a later record will do if this one was dropped.
    let proves = |run: &CronJobRun| {
        let finished = time::opt(&run.finish_time);
        finished > ended || (finished == ended && (run.name == name || status.runs.len() >= FEW))
    };
    let is_listed = status.active.iter().any(|active| active.name == job.name());
    !is_listed && (retry::is_name_reused(job) || status.runs.iter().any(proves))
}

/// A stand-in for the deleted Job of a run. It has failed if nothing is known of the run. `None`: the run is still to come,
/// or has just begun.
pub fn recall(cron_job: &CronJob, name: &str) -> Option<Job> {
    let status = cron_job.status.as_ref();
    if status.is_some_and(|status| status.active.iter().any(|active| active.name == name)) {
        return None;
    }
    let Some(record) = status.and_then(|status| status.runs.iter().find(|run| run.name == name)) else {
        // A manual run has any name, and existed when the dependency was resolved.
        let is_to_come = run::time_of(cron_job, name).is_some_and(|at| Some(at) > schedule::settled(cron_job));
        let job = summary::stand_in(name, "Failed", NOT_FOUND, JobSummary::default());
        return (!is_to_come).then(|| caused_by(job, Some(absent(cron_job, name))));
    };
    let mut summary = record.summary.clone().unwrap_or_default();
    if record.finish_time.is_none() {
        // The record does not say whether there were outputs.
        summary.outputs_left_out = 1;
    }
    let reason = if kind(record) == Verdict::Replaced { job_state::REPLACED } else { "Deleted" };
    let cause = record.root_cause.clone().or_else(|| record.verdict.as_ref().map(|_| verdict(cron_job, record)));
    let mut stand_in = summary::stand_in(name, &record.result, reason, summary);
    stand_in.status.get_or_insert_default().lineage.clone_from(&record.lineage);
    Some(caused_by(stand_in, cause))
}

/// Whether the CronJob's status has a record of this run.
pub fn has_record(cron_job: &CronJob, name: &str) -> bool {
    cron_job.status.iter().flat_map(|status| &status.runs).any(|run| run.name == name && !is_withdrawn(run))
}

/// Whether the record is of a withdrawn attempt. It says nothing about the earlier attempts, whose record had been dropped.
pub(super) fn is_withdrawn(run: &CronJobRun) -> bool {
    run.verdict.as_ref().is_some_and(|verdict| verdict.reason == crate::why::reason::CANCELLED_BEFORE_START)
}

/// Whether the record of this Job's run is that of another attempt, which finished later, or is a success that
/// outlasts this Job's cancellation before the time `asked`.
pub fn outranks(cron_job: &CronJob, job: &Job, asked: Option<Instant>) -> bool {
    let mut runs = cron_job.status.iter().flat_map(|status| &status.runs).filter(|run| !is_withdrawn(run));
    runs.find(|run| run.name == retry::known_as(job)).is_some_and(|run| {
        let stands = kind(run) == Verdict::Succeeded && Verdict::ended(job) == Some(Verdict::Cancelled);
        run.lineage.as_ref().is_some_and(|it| it.uid != job.uid())
            && ended_at(job)
                .is_some_and(|ended| time::opt(&run.finish_time) > Some(ended) || (stands && Some(ended) < asked))
    })
}

/// The dependents of a stand-in take this as their root cause.
fn caused_by(mut stand_in: Job, cause: Option<JobVerdict>) -> Job {
    stand_in.status.get_or_insert_default().root_cause = cause;
    stand_in
}

/// The verdict of a run that has no Job and no record.
pub fn absent(cron_job: &CronJob, name: &str) -> JobVerdict {
    let at = run::time_of(cron_job, name);
    let gap = at.and_then(|at| Some(gaps::verdict(cron_job, gaps::find(cron_job, at)?, at)));
    let (reason, message) = if at.is_some_and(|at| gaps::is_paused(cron_job, at)) {
        (gaps::SUSPENDED, "its CronJob was suspended")
    } else {
        (NOT_FOUND, "it did not run, or is no longer recorded")
    };
    gap.unwrap_or_else(|| JobVerdict {
        verdict: Verdict::Missed.word().to_owned(),
        job: name.to_owned(),
        cron_job: cron_job.name().to_owned(),
        scheduled_time: at.map(time::to_time),
        reason: reason.to_owned(),
        message: message.to_owned(),
        ..JobVerdict::default()
    })
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{CronJobStatus, JobOutput, JobStatus};
    use proto::core_v1::ObjectReference;
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::condition;
    use crate::time::Instant;

    fn at(seconds: i64) -> Instant {
        Instant::from_timestamp(seconds, 0).unwrap()
    }

    /// The run of this minute, which finished at second `finished` with an output of so many bytes.
    fn ended(minute: i64, result: &str, finished: i64, output: usize) -> Job {
        let metadata = ObjectMeta { name: format!("extract-{minute}"), ..Default::default() };
        let status = JobStatus {
            conditions: vec![condition::job(result, true, "", "", at(finished))],
            outputs: (output > 0).then(|| JobOutput { index: None, text: "x".repeat(output) }).into_iter().collect(),
            ..Default::default()
        };
        Job { metadata: Some(metadata), spec: None, status: Some(status) }
    }

    fn backfilled(mut job: Job) -> Job {
        let annotations = [(run::INSTANTIATE, "manual"), (run::SCHEDULED_TIMESTAMP, "1970-01-01T00:00:00Z")];
        job.metadata.get_or_insert_default().annotations = annotations.map(|(k, v)| (k.into(), v.into())).into();
        job
    }

    /// A CronJob that is settled up to minute 5,000 and has recorded these Jobs.
    fn extract(jobs: impl IntoIterator<Item = Job>, is_awaited: bool) -> CronJob {
        let mut status = CronJobStatus { last_schedule_time: Some(time::to_time(at(300_000))), ..Default::default() };
        for job in jobs {
            remember(&mut status.runs, &job);
            trim(&mut status.runs, is_awaited, time::Instant::MAX_UTC);
        }
        let metadata = ObjectMeta { name: "extract".into(), ..Default::default() };
        CronJob { metadata: Some(metadata), spec: None, status: Some(status) }
    }

    /// Result, reason, number of outputs, and number left out.
    fn recalled(cron_job: &CronJob, minute: i64) -> Option<String> {
        let status = recall(cron_job, &format!("extract-{minute}"))?.status?;
        let end = &status.conditions[0];
        Some(format!("{} {} {} {}", end.r#type, end.reason, status.outputs.len(), status.outputs_left_out))
    }

    #[test]
    fn a_deleted_run_keeps_its_result_and_output() {
        let runs = || (0..30).map(|minute| ended(minute, if minute == 29 { "Failed" } else { "Complete" }, minute, 5));
        let mut cron_job = extract(runs(), false);
        assert_eq!(recalled(&cron_job, 10).unwrap(), "Complete Deleted 1 0");
        assert_eq!(recalled(&cron_job, 29).unwrap(), "Failed Deleted 1 0");
        assert_eq!(recalled(&cron_job, 9).unwrap(), "Failed NotFound 0 0");
        assert_eq!(recalled(&extract(runs(), true), 0).unwrap(), "Complete Deleted 1 0", "another CronJob waits");
        let active = ObjectReference { name: "extract-30".into(), ..Default::default() };
        cron_job.status.get_or_insert_default().active.push(active);
        assert_eq!([recalled(&cron_job, 30), recalled(&cron_job, 5_001)], [None, None], "one runs, one is to come");
        assert_eq!(recall(&cron_job, "extract-x7k2p").map(|job| JobState::of(&job)), Some(JobState::Failed));
    }

    #[test]
    fn a_backfill_does_not_push_out_scheduled_runs() {
        let backfill = (0..100).map(|minute| backfilled(ended(minute, "Complete", 10 + minute, 0)));
        let cron_job = extract([ended(5_000, "Complete", 1, 0)].into_iter().chain(backfill), false);
        assert!(recalled(&cron_job, 5_000).unwrap().starts_with("Complete"));
        assert!(recalled(&cron_job, 0).unwrap().starts_with("Complete"));
    }

    #[test]
    fn a_stored_record_with_only_a_result_is_recalled_and_completed_from_its_job() {
        let mut cron_job = extract([], false);
        let bare = CronJobRun { name: "extract-10".into(), result: "Complete".into(), ..Default::default() };
        cron_job.status.get_or_insert_default().runs.push(bare);
        assert_eq!(recalled(&cron_job, 10).unwrap(), "Complete Deleted 0 1");
        remember(&mut cron_job.status.get_or_insert_default().runs, &ended(10, "Complete", 10, 5));
        assert_eq!(recalled(&cron_job, 10).unwrap(), "Complete Deleted 1 0");
    }

    #[test]
    fn the_latest_result_of_a_run_counts() {
        let result = |tries: &[(&str, i64)]| {
            let tries = tries.iter().map(|(result, finished)| ended(1, result, *finished, 0));
            extract(tries, false).status.unwrap().runs.remove(0).result
        };
        assert_eq!(result(&[("Failed", 1), ("Complete", 2), ("Failed", 1)]), "Complete");
        assert_eq!(result(&[("Failed", 1), ("Complete", 1), ("Failed", 1)]), "Complete");
        assert_eq!(result(&[("Complete", 1), ("Failed", 2)]), "Failed", "it was backfilled again");
    }

    #[test]
    fn old_outputs_are_dropped_and_counted() {
        let cron_job = extract((0..100).map(|minute| ended(minute, "Complete", minute, 4_000)), true);
        assert_eq!(recalled(&cron_job, 0).unwrap(), "Complete Deleted 0 1");
        assert_eq!(recalled(&cron_job, 40).unwrap(), "Complete Deleted 1 0");
        assert!(cron_job.encoded_len() < SUMMARY_BYTES + 10_000);
    }

    #[test]
    fn reruns_of_earlier_times_leave_the_latest_run_its_outputs() {
        let reruns = (0..100).map(|minute| ended(minute, "Complete", 400_000 + minute, 4_000));
        let cron_job = extract([ended(5_000, "Complete", 300_001, 4_000)].into_iter().chain(reruns), true);
        assert_eq!(recalled(&cron_job, 5_000).unwrap(), "Complete Deleted 1 0");
    }

    #[test]
    fn a_success_outlasts_a_cancelled_rerun() {
        let mut cron_job = extract([ended(1, "Complete", 10, 5)], false);
        let rerun = ended_by_deletion(Job { status: None, ..ended(1, "", 0, 0) }, at(20));
        remember(&mut cron_job.status.get_or_insert_default().runs, &rerun);
        assert_eq!(recalled(&cron_job, 1).unwrap(), "Complete Deleted 1 0");
        assert!(has_seen(&cron_job, &rerun));
    }

    #[test]
    fn a_job_is_seen_once_it_or_a_later_one_is_recorded() {
        let job = ended(1, "Complete", 10, 0);
        let seen = |recorded: Job| has_seen(&extract([recorded], false), &job);
        assert!(seen(job.clone()) && seen(ended(2, "Complete", 11, 0)));
        let mut cron_job = extract([job.clone()], false);
        cron_job.status.get_or_insert_default().active.push(crate::meta::object_reference(&job));
        assert!(!has_seen(&cron_job, &job), "it is still listed as active");
        assert!(!seen(ended(2, "Complete", 10, 0)) && !seen(ended(1, "Failed", 9, 0)));
    }
}
