//! `GET /ui/rows/pipeline`: the grid of `services::pipeline`, at a few bytes for each run.

use api::status::StatusError;
use api::time;
use api::verdict::Verdict;
use proto::raftsman_v1::{PipelineRequest, PipelineRun, PipelineStep};

use super::actions::Actions;
use super::call::{Call, millis, non_empty};
use super::contract::{Time, responses};
use super::crons;
use super::jobs::{self, JobRow};
use super::verdicts::{self, RunState, RunVerdict};
use crate::services::{history, pipeline};

/// The columns of a request for details, which reads a record for each.
const DETAILS_MAX: u32 = 10;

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
        /// The state for each letter: `a` is the first.
        states: Vec<RunState>,
        has_older: bool,
        omitted_steps: u32,
    }

    struct Step {
        name: String,
        uid: String,
        schedule: String,
        time_zone: Option<String>,
        paused: bool,
        depends_on: Vec<String>,
        /// One letter of `Pipeline.states` for each column, in upper case if the run was retried. A space: nothing is known.
        cells: String,
        /// The duration in each column, or -1.
        seconds: Vec<i64>,
        /// With `detail=true`, for the step that `name` selects.
        runs: Option<Vec<StepRun>>,
        actions: Actions,
    }

    struct StepRun {
        column: u32,
        verdict: RunVerdict,
        root_cause: Option<RunVerdict>,
        attempts: u32,
        changes: Vec<String>,
        /// Absent if neither the Job nor its record exists.
        job: Option<JobRow>,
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
    };
    let mut grid = pipeline::get(call.registry(), &call.ctx, &request).await?;
    grid.steps.retain(|step| !params.detail || step.name == params.name);
    let mut steps = Vec::new();
    for step in grid.steps {
        let (cells, seconds) = compact(&step, grid.columns.len());
        steps.push(Step {
            runs: if params.detail { Some(details(call, &step.runs).await?) } else { None },
            actions: crons::actions(call, &params.namespace, &step.name, step.suspended),
            name: step.name,
            uid: step.uid,
            schedule: step.schedule,
            time_zone: non_empty(&step.time_zone),
            paused: step.suspended,
            depends_on: step.depends_on,
            cells,
            seconds,
        });
    }
    let manual = grid.columns.iter().enumerate().filter(|(_, column)| column.manual);
    Ok(Pipeline {
        steps,
        times: grid.columns.iter().map(|column| millis(&column.time).unwrap_or_default()).collect(),
        manual: manual.map(|(position, _)| position).collect(),
        states: Verdict::ALL.map(verdicts::state).into(),
        has_older: grid.has_older,
        omitted_steps: grid.omitted_steps,
    })
}

/// `Step.cells` and `Step.seconds`.
fn compact(step: &PipelineStep, columns: usize) -> (String, Vec<i64>) {
    let (mut cells, mut seconds) = (vec![' '; columns], vec![-1; columns]);
    for run in step.runs.iter().filter(|run| (run.column as usize) < columns) {
        let verdict = run.verdict.as_ref().map(Verdict::stored);
        let letters = if run.attempts > 1 { 'A'..='Z' } else { 'a'..='z' };
        let letter = letters.zip(Verdict::ALL).find(|(_, other)| Some(*other) == verdict);
        cells[run.column as usize] = letter.map_or(' ', |(letter, _)| letter);
        seconds[run.column as usize] = run.duration_seconds.unwrap_or(-1);
    }
    (cells.into_iter().collect(), seconds)
}

async fn details(call: &Call, runs: &[PipelineRun]) -> Result<Vec<StepRun>, StatusError> {
    let mut details = Vec::new();
    for run in runs {
        let Some(verdict) = &run.verdict else { continue };
        let job = match verdict.uid.as_str() {
            "" => None,
            uid => match history::find(call.registry(), &call.ctx, &call.params.namespace, &verdict.job, uid).await {
                Err(error) if error.is_not_found() => None,
                found => Some(jobs::recorded_row(call, &found?.job)),
            },
        };
        details.push(StepRun {
            column: run.column,
            verdict: RunVerdict::of(verdict),
            root_cause: run.root_cause.as_ref().map(RunVerdict::of),
            attempts: run.attempts,
            changes: run.changes.clone(),
            job,
        });
    }
    Ok(details)
}

#[cfg(test)]
mod tests {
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
}
