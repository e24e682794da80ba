//! The grid of a pipeline: CronJobs that are linked by dependencies, with one verdict for each of their scheduled times.
//!
//! ```text
//!  Jobs, history records --+
//!  status.runs ------------+--runs--> one Run for each time --grid--> columns of runs that belong together
//!  status.gaps ------------+
//! ```

use std::collections::{BTreeMap, BTreeSet, HashSet};

use proto::batch_v1::{CronJob, Job, JobVerdict};
use proto::raftsman_v1::{Pipeline, PipelineColumn, PipelineRun, PipelineStep};

use crate::meta::Object;
use crate::repair::code;
use crate::schedule::Schedule;
use crate::time::{self, Instant};
use crate::verdict::{self, Verdict};
use crate::{cron_gaps, cron_health, cron_records, cron_run, dependency, job_state, retry};

/// Steps in one grid.
pub const STEPS_MAX: usize = 200;
/// Columns in one grid.
pub const COLUMNS_MAX: usize = 1000;
/// More times in a row without a run share one column, so that a long pause does not push the runs out of the grid.
const EMPTY_COLUMNS_MAX: usize = 7;

/// One attempt of a run, or after [`runs`] the attempt that decides it.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    pub at: Instant,
    /// The name of the first attempt.
    pub name: String,
    /// `column` is set by [`grid`].
    pub cell: PipelineRun,
}

impl Run {
    /// `None` if the Job is no run of a CronJob.
    pub fn of(job: &Job, now: Instant) -> Option<Run> {
        let cell = PipelineRun {
            verdict: Some(verdict::of(job, now)),
            root_cause: verdict::root_cause(job).cloned(),
            duration_seconds: job_state::run_time(job, now).map(|time| time.num_seconds()),
            changes: job.status.as_ref().map(|status| status.changes.clone()).unwrap_or_default(),
            start_time: job.status.as_ref().and_then(|status| status.start_time),
            end_time: job_state::ended_at(job).map(time::to_time),
            code: code::version(job),
            ..PipelineRun::default()
        };
        Some(Run { at: verdict::scheduled_time(job)?, name: retry::known_as(job).to_owned(), cell })
    }

    fn bare(at: Instant, name: String, verdict: JobVerdict, root_cause: Option<JobVerdict>) -> Run {
        Run { at, name, cell: PipelineRun { verdict: Some(verdict), root_cause, ..PipelineRun::default() } }
    }

    /// The run after this attempt, given what its `earlier` attempts have come to.
    fn after(mut self, earlier: Option<Run>) -> Run {
        let count = earlier.as_ref().map_or(0, |earlier| earlier.cell.attempts) + 1;
        self.cell.attempts = count;
        self.cell.attempt = count;
        let Some(mut earlier) = earlier else { return self };
        if !self.verdict().supersedes(earlier.verdict()) {
            earlier.cell.attempts = count;
            earlier.cell.cancelled_attempt = self.cell.verdict;
            return earlier;
        }
        if !self.verdict().is_success() {
            self.cell.earlier_success = match earlier.verdict() {
                Verdict::Succeeded => earlier.cell.verdict,
                _ => earlier.cell.earlier_success,
            };
        }
        self
    }

    pub fn verdict(&self) -> Verdict {
        self.cell.verdict.as_ref().map(Verdict::stored).unwrap_or_default()
    }

    /// A backfilled run is not manual: it has a time of the schedule, and the name for that time.
    pub fn is_manual(&self) -> bool {
        cron_run::time_in(&self.name) != Some(self.at)
    }
}

/// The latest `limit` runs up to `until`, oldest first. `attempts` are the CronJob's records and Jobs, the attempts of each
/// run in their order. Its status adds what is older than those, and the times without a Job.
pub fn runs(cron_job: &CronJob, attempts: Vec<Run>, until: Instant, limit: usize) -> Vec<Run> {
    let mut runs: BTreeMap<(Instant, String), Run> = BTreeMap::new();
    for attempt in attempts.into_iter().filter(|attempt| attempt.at <= until) {
        let key = (attempt.at, attempt.name.clone());
        let earlier = runs.remove(&key);
        runs.insert(key, attempt.after(earlier));
    }
    for record in cron_job.status.iter().flat_map(|status| &status.runs) {
        let Some(at) = cron_records::time_of(record).filter(|at| *at <= until) else { continue };
        let key = (at, record.name.clone());
        // The Job of an earlier attempt can outlive both the Job and the history record of a later one.
        let is_earlier = |run: &Run| {
            let ended = time::opt(&run.cell.end_time);
            ended.is_some() && ended < time::opt(&record.finish_time) && run.verdict() != cron_records::kind(record)
        };
        let known = runs.get(&key);
        if known.is_none_or(|run| is_earlier(run) && cron_records::kind(record).supersedes(run.verdict())) {
            let verdict = JobVerdict { uid: String::new(), ..cron_records::verdict(cron_job, record) };
            let run = Run::bare(at, record.name.clone(), verdict, record.root_cause.clone());
            let earlier = runs.remove(&key);
            runs.insert(key, run.after(earlier));
        }
    }
    if let Ok(schedule) = Schedule::of(cron_job) {
        let mut room = limit;
        for gap in cron_job.status.iter().flat_map(|status| &status.gaps).rev() {
            let times = if room == 0 { break } else { cron_gaps::times(gap, &schedule, until, room) };
            room = room.saturating_sub(times.len());
            let Some(common) = times.first().map(|at| cron_gaps::verdict(cron_job, gap, *at)) else { continue };
            for at in times {
                let name = cron_run::name(cron_job, &schedule, at);
                let verdict =
                    JobVerdict { job: name.clone(), scheduled_time: Some(time::to_time(at)), ..common.clone() };
                runs.entry((at, name.clone())).or_insert_with(|| Run::bare(at, name, verdict, None));
            }
        }
    }
    let older = runs.len().saturating_sub(limit);
    runs.into_values().skip(older).collect()
}

/// The names of the CronJobs that dependencies link to `name`, each after those that it depends on. `upstream` has all CronJobs of
/// the namespace, each with the names that it depends on.
pub fn steps<'a>(name: &'a str, upstream: &BTreeMap<&'a str, &'a [String]>) -> Vec<&'a str> {
    let links = upstream.iter().flat_map(|(name, names)| names.iter().map(|other| (*name, other.as_str())));
    let mut left = dependency::connected(&[name], &links.collect::<Vec<_>>());
    left.retain(|name| upstream.contains_key(name));
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let is_ready = |name: &&str| upstream[name].iter().all(|other| !left.contains(other.as_str()));
        let ready: Vec<&str> = left.iter().copied().filter(is_ready).collect();
        // Cycles are rejected, but a restored store may have one.
        let ready = if ready.is_empty() { left.iter().copied().collect() } else { ready };
        left.retain(|name| !ready.contains(name));
        ordered.extend(ready);
    }
    ordered
}

#[derive(Default)]
struct Column {
    time: Instant,
    is_manual: bool,
    /// The next scheduled time of its first step.
    end: Option<Instant>,
    /// The steps that have a run in it, and all that they depend on.
    closed: BTreeSet<usize>,
    runs: Vec<(usize, Run)>,
    empty_times: usize,
}

impl Column {
    fn header(&self) -> PipelineColumn {
        let spans = self.runs.iter().filter_map(|(_, Run { cell, .. })| {
            let start = cell.start_time?.seconds();
            Some((start, cell.end_time.map_or(start.saturating_add(cell.duration_seconds?), |end| end.seconds())))
        });
        let span = spans.reduce(|(first, last), (start, end)| (first.min(start), last.max(end)));
        PipelineColumn {
            time: Some(time::to_time(self.time)),
            manual: self.is_manual,
            empty_times: u32::try_from(self.empty_times).unwrap_or(u32::MAX),
            duration_seconds: span.map(|(first, last)| last.saturating_sub(first).max(0)),
        }
    }
}

/// Columns for the times from `from` to `until` that lie between or after the scheduled `columns`, which are in order.
fn empty_columns(
    columns: &[Column],
    schedules: &[Option<Schedule>],
    from: Option<Instant>,
    until: Instant,
) -> Vec<Column> {
    let mut scheduled = columns.iter().filter(|column| !column.is_manual).peekable();
    let mut empty = Vec::new();
    while let Some(column) = scheduled.next() {
        // If the schedule has been edited since, the times that it had then are not known.
        let schedule = schedules[column.runs[0].0].as_ref().filter(|it| it.latest(column.time) == Some(column.time));
        let Some(schedule) = schedule else { continue };
        // The next column may lack its first step.
        let next = scheduled.peek().and_then(|next| schedule.latest(next.time));
        let since = from.map_or(column.time, |from| time::later(from, -1).max(column.time));
        let times = std::iter::successors(schedule.next_after(since), |at| schedule.next_after(*at));
        let times = times.take_while(|at| *at <= until && next.is_none_or(|next| *at < next));
        let times: Vec<Instant> = times.take(COLUMNS_MAX).collect();
        let each = if times.len() > EMPTY_COLUMNS_MAX { times.len() } else { 1 };
        empty.extend(times.chunks(each).map(|times| Column { time: times[0], empty_times: each, ..Column::default() }));
    }
    empty
}

/// Arranges the runs of steps, which are in the order of [`steps`], in the latest `limit` columns of a range.
///
/// Steps may have different schedules. A column therefore takes runs in the order of their times, until one belongs to the next
/// round: its step, or one that depends on it, is in the column already.
pub fn grid(steps: Vec<(CronJob, Vec<Run>)>, range: (Option<Instant>, Option<Instant>), limit: usize) -> Pipeline {
    grid_with_empty_columns(steps, range, limit, None)
}

/// The same, with columns for the scheduled times up to `empty_until` at which no step has a run.
pub fn grid_with_empty_columns(
    steps: Vec<(CronJob, Vec<Run>)>,
    (from, to): (Option<Instant>, Option<Instant>),
    limit: usize,
    empty_until: Option<Instant>,
) -> Pipeline {
    let (mut pipeline, mut schedules, mut ancestors) = (Pipeline::default(), Vec::new(), Vec::<BTreeSet<usize>>::new());
    let mut by_time: BTreeMap<(bool, Instant), Vec<(usize, Run)>> = BTreeMap::new();
    for (index, (cron_job, runs)) in steps.into_iter().enumerate() {
        let step = step(&cron_job);
        let names: HashSet<&String> = step.depends_on.iter().collect();
        let direct = pipeline.steps.iter().zip(&ancestors).filter(|(other, _)| names.contains(&other.name));
        ancestors.push(direct.flat_map(|(_, all)| all.iter().copied()).chain([index]).collect());
        pipeline.steps.push(step);
        schedules.push(Schedule::of(&cron_job).ok());
        runs.into_iter().for_each(|run| by_time.entry((run.is_manual(), run.at)).or_default().push((index, run)));
    }
    let mut columns: Vec<Column> = Vec::new();
    for ((is_manual, time), runs) in by_time {
        let takes = |column: &Column| {
            column.is_manual == is_manual
                && column.end.is_none_or(|end| time < end)
                && runs.iter().all(|(step, _)| !column.closed.contains(step))
        };
        if !columns.last().is_some_and(takes) {
            let end = schedules[runs[0].0].as_ref().and_then(|schedule| schedule.next_after(time));
            columns.push(Column { time, is_manual, end, ..Column::default() });
        }
        let column = columns.last_mut().expect("one was just added");
        runs.iter().for_each(|(step, _)| column.closed.extend(&ancestors[*step]));
        column.runs.extend(runs);
    }
    if let Some(until) = empty_until {
        columns.extend(empty_columns(&columns, &schedules, from, to.map_or(until, |to| to.min(until))));
    }
    columns.retain(|column| Some(column.time) >= from && to.is_none_or(|to| column.time <= to));
    columns.sort_by_key(|column| column.time);
    let older = columns.len().saturating_sub(limit);
    pipeline.has_older = older > 0;
    for (position, column) in (0..).zip(columns.into_iter().skip(older)) {
        pipeline.columns.push(column.header());
        for (step, run) in column.runs {
            pipeline.steps[step].runs.push(PipelineRun { column: position, ..run.cell });
        }
    }
    pipeline
}

/// Whether a run is known to have run something else than the step's current template.
pub fn has_other_code(step: &PipelineStep, run: &PipelineRun) -> bool {
    let has_run = run.verdict.as_ref().is_some_and(|verdict| {
        matches!(Verdict::stored(verdict), Verdict::Succeeded | Verdict::Failed)
            && verdict.reason != crate::why::reason::ACCEPTED
    });
    has_run && ((!run.code.is_empty() && run.code != step.code) || code::has_own_code(&run.changes))
}

fn step(cron_job: &CronJob) -> PipelineStep {
    let spec = cron_job.spec.as_ref();
    PipelineStep {
        name: cron_job.name().to_owned(),
        uid: cron_job.uid().to_owned(),
        schedule: spec.map(|spec| spec.schedule.clone()).unwrap_or_default(),
        time_zone: spec.and_then(|spec| spec.time_zone.clone()).unwrap_or_default(),
        suspended: spec.is_some_and(|spec| spec.suspend == Some(true)),
        depends_on: dependency::cron_jobs(cron_job),
        health: cron_health::of(cron_job),
        runs: Vec::new(),
        code: code::current_version(cron_job),
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{
        CronJobGap, CronJobRun, CronJobSpec, CronJobStatus, JobDependency, JobSpec, JobTemplateSpec,
    };
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn hour(hour: i64) -> Instant {
        Instant::from_timestamp(20_000 * 86_400 + hour * 3600, 0).unwrap()
    }

    fn cron_job(name: &str, schedule: &str, after: &[&str]) -> CronJob {
        let on = |name: &&str| JobDependency { cron_job: (*name).to_owned(), ..JobDependency::default() };
        let spec = Some(JobSpec { depends_on: after.iter().map(on).collect(), ..JobSpec::default() });
        let job_template = Some(JobTemplateSpec { spec, metadata: None });
        CronJob {
            metadata: Some(ObjectMeta { name: name.to_owned(), ..ObjectMeta::default() }),
            spec: Some(CronJobSpec { schedule: schedule.to_owned(), job_template, ..CronJobSpec::default() }),
            status: None,
        }
    }

    fn run(at: i64, verdict: Verdict) -> Run {
        let verdict = JobVerdict { verdict: verdict.to_string(), ..JobVerdict::default() };
        Run::bare(hour(at), format!("a-{}", hour(at).timestamp() / 60), verdict, None)
    }

    #[test]
    fn each_time_has_one_verdict_from_the_best_source() {
        let mut cron_job = cron_job("a", "0 * * * *", &[]);
        let record = |at| CronJobRun { name: run(at, Verdict::Failed).name, ..CronJobRun::default() };
        let (first_time, last_time) = (Some(time::to_time(hour(4))), Some(time::to_time(hour(7))));
        let gaps = vec![CronJobGap { first_time, last_time, ..CronJobGap::default() }];
        cron_job.status =
            Some(CronJobStatus { runs: vec![record(0), record(1), record(2)], gaps, ..Default::default() });
        let (failed, succeeded) = (Verdict::Failed, Verdict::Succeeded);
        let attempts = [(2, failed), (2, succeeded), (3, failed), (3, Verdict::Cancelled), (5, Verdict::Running)];
        let found = runs(&cron_job, attempts.map(|(at, verdict)| run(at, verdict)).into(), hour(6), 6);
        let found: Vec<_> = found.iter().map(|run| (run.verdict(), run.cell.attempts)).collect();
        let missed = (Verdict::Missed, 0);
        assert_eq!(found, [(failed, 1), (succeeded, 2), (failed, 2), missed, (Verdict::Running, 1), missed]);
    }

    #[test]
    fn a_night_is_one_column_although_its_steps_have_different_times() {
        let ran = |hours: &[i64]| hours.iter().map(|at| run(*at, Verdict::Succeeded)).collect::<Vec<_>>();
        let manual = Run { name: "a-x7k2p".to_owned(), ..run(27, Verdict::Failed) };
        let steps = vec![
            (cron_job("a", "0 2 * * *", &[]), [ran(&[26]), vec![manual], ran(&[50, 98])].concat()),
            (cron_job("b", "0 4 * * *", &["a"]), ran(&[4, 28, 76, 100])),
        ];
        let pipeline = grid(steps.clone(), (None, None), 10);
        let columns = |step: usize| pipeline.steps[step].runs.iter().map(|run| run.column).collect::<Vec<_>>();
        assert_eq!((columns(0), columns(1)), (vec![1, 2, 3, 5], vec![0, 1, 4, 5]));
        assert!(pipeline.columns[2].manual && !pipeline.has_older);
        let latest = grid(steps, (Some(hour(27)), None), 3);
        assert_eq!((time::opt(&latest.columns[0].time), latest.has_older), (Some(hour(50)), true));
    }

    #[test]
    fn times_without_a_run_get_empty_columns_and_a_long_pause_only_one() {
        let ran = [1, 4, 20].map(|at| run(at, Verdict::Succeeded)).to_vec();
        let columns = |schedule, range| {
            let steps = vec![(cron_job("a", schedule, &[]), ran.clone())];
            let columns = grid_with_empty_columns(steps, range, 30, Some(hour(21))).columns;
            columns
                .iter()
                .map(|it| ((time::opt(&it.time).unwrap() - hour(0)).num_hours(), it.empty_times))
                .collect::<Vec<_>>()
        };
        assert_eq!(columns("0 * * * *", (None, None)), [(1, 0), (2, 1), (3, 1), (4, 0), (5, 15), (20, 0), (21, 1)]);
        assert_eq!(columns("0 * * * *", (Some(hour(8)), Some(hour(9)))), [(8, 1), (9, 1)]);
        assert_eq!(columns("30 * * * *", (None, None)), [(1, 0), (4, 0), (20, 0)], "the schedule was edited");
    }

    #[test]
    fn a_column_lasts_from_its_first_start_to_its_last_end() {
        let timed = |start, end: Option<i64>| {
            let mut run = run(2, Verdict::Succeeded);
            (run.cell.start_time, run.cell.duration_seconds) = (Some(time::to_time(hour(start))), Some(60));
            run.cell.end_time = end.map(|end| time::to_time(hour(end)));
            vec![run]
        };
        let (first, running) = (timed(2, Some(3)), timed(4, None));
        let steps = vec![(cron_job("a", "0 2 * * *", &[]), first), (cron_job("b", "0 2 * * *", &["a"]), running)];
        assert_eq!(grid(steps, (None, None), 1).columns[0].duration_seconds, Some(2 * 3600 + 60));
    }

    #[test]
    fn a_record_of_a_later_attempt_decides_over_the_job_of_an_earlier_one() {
        let (mut cron_job, mut first) = (cron_job("a", "0 * * * *", &[]), run(1, Verdict::Succeeded));
        first.cell.end_time = Some(time::to_time(hour(2)));
        let finish_time = Some(time::to_time(hour(3)));
        let failed = CronJobRun { name: first.name.clone(), finish_time, ..CronJobRun::default() };
        cron_job.status.get_or_insert_default().runs.push(failed);
        assert_eq!(runs(&cron_job, vec![first], hour(9), 9)[0].verdict(), Verdict::Failed);
    }

    #[test]
    fn steps_follow_what_they_depend_on() {
        let (none, on_z, on_b) = (Vec::new(), vec!["z".to_owned()], vec!["b".to_owned(), "gone".to_owned()]);
        let upstream = BTreeMap::from([("a", &on_b[..]), ("b", &on_z), ("other", &none), ("z", &none)]);
        assert_eq!(steps("b", &upstream), ["z", "b", "a"]);
    }
}
