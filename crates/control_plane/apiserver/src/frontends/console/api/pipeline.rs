//! `GET /ui/rows/pipeline`: the grid of `services::pipeline`, at a few bytes for each run.

use api::meta::key_of;
use api::schedule::Schedule;
use api::status::StatusError;
use api::time;
use api::why::reason;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::Pod;
use proto::raftsman_v1::{PipelineRequest, PipelineRun, PipelineStep};

use super::actions::Actions;
use super::call::{Call, decode, millis, non_empty};
use super::contract::{Time, responses};
use super::crons::{self, Upstream};
use super::jobs::{self, JobRow};
use super::outdated::{self, Outdated};
use super::plan::{self, BackfillRow};
use super::verdicts::{self, RunState, RunVerdict};
use crate::services::{backfills, pipeline};

/// The backfills above the grid.
const BACKFILLS_MAX: usize = 5;
/// The columns of a request for details, which reads a record for each.
const DETAILS_MAX: u32 = 10;
/// The states of cells, in the order of their letters.
const STATES: [RunState; 13] = {
    use RunState::*;
    [
        Succeeded, Failed, Blocked, Skipped, Replaced, Cancelled, Missed, Rejected, Waiting, Running, Paused, Unknown,
        Outdated,
    ]
};

responses!(
    /// `GET /ui/rows/pipeline?ns=&name=&since=&until=&columns=&detail=`: the latest `columns` scheduled times of a CronJob and
    /// of those that are linked to it. `detail=true` is for one time, and returns at most 10 columns.
    pub(super) struct Pipeline {
        /// Upstream first.
        steps: Vec<Step>,
        /// Oldest first.
        times: Vec<Time>,
        /// The columns that are manual runs.
        manual: Vec<usize>,
        /// From the first start to the last end in each column, or -1.
        seconds: Vec<i64>,
        /// For each column, 0 if it has runs, and otherwise the number of scheduled times that it stands for.
        empty_times: Vec<u32>,
        may_read_logs: bool,
        /// The state for each letter: `a` is the first.
        states: Vec<RunState>,
        has_older: bool,
        omitted_steps: u32,
        /// The latest backfills of these steps. Empty with `detail=true`, and if the caller may not list Jobs.
        backfills: Vec<BackfillRow>,
        may_cancel: bool,
    }

    struct Step {
        name: String,
        uid: String,
        schedule: String,
        time_zone: String,
        paused: bool,
        /// Absent while it is paused.
        next: Option<Time>,
        after: Vec<Upstream>,
        /// One letter of `Pipeline.states` for each column, in upper case if the run was retried. A space: nothing is known.
        cells: String,
        /// The duration in each column, or -1.
        seconds: Vec<i64>,
        /// The version of the current template.
        code: String,
        /// What sets the result in each column apart, if anything: `o` other code than the current template's, `a` accepted,
        /// `c` a later attempt was cancelled. Otherwise a space.
        marks: String,
        /// With `detail=true`, for the step that `name` selects.
        runs: Option<Vec<StepRun>>,
        actions: Actions,
    }

    struct StepRun {
        column: u32,
        verdict: RunVerdict,
        root_cause: Option<RunVerdict>,
        attempts: u32,
        /// The one of them whose result stands.
        attempt: u32,
        /// The version of its template.
        code: Option<String>,
        changes: Vec<String>,
        /// A later attempt that was cancelled.
        cancelled_attempt: Option<RunVerdict>,
        /// An attempt that had succeeded before this one failed.
        earlier_success: Option<RunVerdict>,
        /// Absent if neither the Job nor its record exists.
        job: Option<JobRow>,
        outdated: Option<Outdated>,
        /// A failed Pod of this run, or of its root cause if it is blocked.
        failed_pod: Option<String>,
    }
);

pub(super) async fn compute(call: &Call) -> Result<Pipeline, StatusError> {
    let params = &call.params;
    params.require_object(true)?;
    let request = PipelineRequest {
        namespace: params.namespace.clone(),
        cron_job: params.name.clone(),
        from: params.since.map(time::to_time),
        to: params.until.map(time::to_time),
        limit: if params.detail { DETAILS_MAX } else { params.columns },
        empty_columns: !params.detail,
    };
    let mut grid = pipeline::get(call.registry(), &call.ctx, &request).await?;
    grid.steps.retain(|step| !params.detail || step.name == params.name);
    let names: Vec<&str> = grid.steps.iter().map(|step| step.name.as_str()).collect();
    let mut listed = match params.detail || !call.may::<Job>("list", "", &params.namespace, "") {
        true => Vec::new(),
        false => backfills::list(call.registry(), &call.ctx, &params.namespace, &names).await?,
    };
    listed.sort_by_key(|backfill| backfill.running + backfill.waiting == 0);
    let mut steps = Vec::new();
    for step in grid.steps {
        let (cells, seconds) = compact(&step, grid.columns.len());
        let cached = call.cache::<CronJob>().get(&key_of(&params.namespace, &step.name));
        let cron_job: CronJob = cached.map(|object| decode(&object)).unwrap_or_default();
        let schedule = Schedule::of(&cron_job).ok().filter(|_| !step.suspended);
        steps.push(Step {
            runs: if params.detail { Some(details(call, &step.runs).await?) } else { None },
            actions: crons::actions(call, &params.namespace, &step.name, step.suspended),
            marks: marks(&step, grid.columns.len()),
            code: step.code,
            name: step.name,
            uid: step.uid,
            schedule: step.schedule,
            time_zone: non_empty(&step.time_zone).unwrap_or_else(|| "UTC".to_owned()),
            paused: step.suspended,
            next: schedule.and_then(|schedule| schedule.next_after(call.ctx.now)).map(|at| at.timestamp_millis()),
            after: crons::after(&cron_job),
            cells,
            seconds,
        });
    }
    let manual = grid.columns.iter().enumerate().filter(|(_, column)| column.manual);
    Ok(Pipeline {
        steps,
        times: grid.columns.iter().map(|column| millis(&column.time).unwrap_or_default()).collect(),
        manual: manual.map(|(position, _)| position).collect(),
        seconds: grid.columns.iter().map(|column| column.duration_seconds.unwrap_or(-1)).collect(),
        empty_times: grid.columns.iter().map(|column| column.empty_times).collect(),
        may_read_logs: call.may::<Pod>("get", "log", &params.namespace, ""),
        states: STATES.into(),
        has_older: grid.has_older,
        omitted_steps: grid.omitted_steps,
        backfills: listed.iter().take(BACKFILLS_MAX).map(plan::backfill).collect(),
        may_cancel: call.may::<Job>("create", "cancel", &params.namespace, ""),
    })
}

/// `Step.cells` and `Step.seconds`.
fn compact(step: &PipelineStep, columns: usize) -> (String, Vec<i64>) {
    let (mut cells, mut seconds) = (vec![' '; columns], vec![-1; columns]);
    for run in step.runs.iter().filter(|run| (run.column as usize) < columns) {
        let state = verdicts::cell_state(run);
        let letters = if run.attempts > 1 { 'A'..='Z' } else { 'a'..='z' };
        let letter = letters.zip(STATES).find(|(_, other)| Some(*other) == state);
        cells[run.column as usize] = letter.map_or(' ', |(letter, _)| letter);
        seconds[run.column as usize] = run.duration_seconds.unwrap_or(-1);
    }
    (cells.into_iter().collect(), seconds)
}

/// `Step.marks`.
fn marks(step: &PipelineStep, columns: usize) -> String {
    let mut marks = vec![' '; columns];
    for run in step.runs.iter().filter(|run| (run.column as usize) < columns) {
        marks[run.column as usize] = if run.verdict.as_ref().is_some_and(|verdict| verdict.reason == reason::ACCEPTED) {
            'a'
        } else if run.cancelled_attempt.is_some() {
            'c'
        } else if api::pipeline::has_other_code(step, run) {
            'o'
        } else {
            ' '
        };
    }
    marks.into_iter().collect()
}

async fn details(call: &Call, runs: &[PipelineRun]) -> Result<Vec<StepRun>, StatusError> {
    let mut details = Vec::new();
    for run in runs {
        let Some((verdict, state)) = run.verdict.as_ref().zip(verdicts::cell_state(run)) else { continue };
        let job = call.attempt(&verdict.job, &verdict.uid).await?;
        let failed_pod = match (state, &run.root_cause) {
            (RunState::Blocked, Some(root)) => call.attempt(&root.job, &root.uid).await?.as_ref().and_then(failed_pod),
            (RunState::Failed, _) => job.as_ref().and_then(failed_pod),
            _ => None,
        };
        details.push(StepRun {
            column: run.column,
            verdict: RunVerdict::of(verdict).with_state(state),
            root_cause: run.root_cause.as_ref().map(RunVerdict::of),
            attempts: run.attempts,
            attempt: run.attempt,
            code: non_empty(&run.code),
            changes: run.changes.clone(),
            cancelled_attempt: run.cancelled_attempt.as_ref().map(RunVerdict::of),
            earlier_success: run.earlier_success.as_ref().map(RunVerdict::of),
            job: job.map(|job| jobs::recorded_row(call, &job)),
            outdated: outdated::of(call, run.outdated.clone()).await?,
            failed_pod,
        });
    }
    Ok(details)
}

fn failed_pod(job: &Job) -> Option<String> {
    non_empty(&job.status.as_ref()?.failures.first()?.last_pod)
}

#[cfg(test)]
mod tests {
    use api::verdict::Verdict;
    use proto::batch_v1::JobVerdict;

    use super::*;

    #[test]
    fn a_run_is_one_letter_and_one_number() {
        let run = |column, verdict: Verdict, attempts, duration_seconds| PipelineRun {
            column,
            verdict: Some(JobVerdict { verdict: verdict.word().to_owned(), ..JobVerdict::default() }),
            attempts,
            duration_seconds,
            ..PipelineRun::default()
        };
        let runs = vec![
            run(0, Verdict::Succeeded, 2, Some(0)),
            run(2, Verdict::Failed, 1, Some(7)),
            run(3, Verdict::Missed, 0, None),
        ];
        let step = PipelineStep { runs, ..PipelineStep::default() };
        assert_eq!(compact(&step, 5), ("A bg ".to_owned(), vec![0, -1, 7, -1, -1]));
    }

    #[test]
    fn paused_unknown_and_outdated_runs_have_states_of_their_own() {
        let run = |verdict: Verdict, reason: &str| PipelineRun {
            verdict: Some(JobVerdict {
                verdict: verdict.word().into(),
                reason: reason.into(),
                ..JobVerdict::default()
            }),
            ..PipelineRun::default()
        };
        let blocked =
            |reason| PipelineRun { root_cause: run(Verdict::Missed, reason).verdict, ..run(Verdict::Blocked, "") };
        for (run, expected) in [
            (run(Verdict::Missed, api::cron_gaps::SUSPENDED), RunState::Paused),
            (run(Verdict::Missed, api::cron_records::NOT_FOUND), RunState::Unknown),
            (blocked(api::cron_gaps::SUSPENDED), RunState::Paused),
            (blocked(api::cron_gaps::CONCURRENCY_LIMIT), RunState::Blocked),
            (PipelineRun { outdated: Some(Default::default()), ..run(Verdict::Succeeded, "") }, RunState::Outdated),
        ] {
            let (cells, _) = compact(&PipelineStep { runs: vec![run], ..PipelineStep::default() }, 1);
            assert_eq!(STATES[usize::from(cells.as_bytes()[0] - b'a')], expected);
        }
        assert!(Verdict::ALL.iter().all(|it| STATES.contains(&verdicts::cell_state(&run(*it, "")).unwrap())));
    }
}
