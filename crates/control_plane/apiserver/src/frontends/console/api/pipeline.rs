//! `GET /ui/rows/pipeline`: the grid of `services::pipeline`, at a few bytes for each run.

use api::status::StatusError;
use api::time;
use api::verdict::Verdict;
use proto::raftsman_v1::{PipelineRequest, PipelineRun, PipelineStep};
use serde_json::{Value, json};

use super::call::{Call, millis, non_empty};
use super::{crons, jobs, verdicts};
use crate::services::{history, pipeline};

/// The columns of a request for details, which reads a record for each.
const DETAILS_MAX: u32 = 10;

pub(super) async fn compute(call: &Call) -> Result<Value, StatusError> {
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
    for step in &grid.steps {
        let (cells, seconds) = compact(step, grid.columns.len());
        steps.push(json!({
            "name": step.name,
            "uid": step.uid,
            "schedule": step.schedule,
            "timeZone": non_empty(&step.time_zone),
            "paused": step.suspended,
            "dependsOn": step.depends_on,
            "cells": cells,
            "seconds": seconds,
            "runs": if params.detail { Some(details(call, &step.runs).await?) } else { None },
            "actions": crons::actions(call, &params.namespace, &step.name, step.suspended),
        }));
    }
    let manual = grid.columns.iter().enumerate().filter(|(_, column)| column.manual);
    Ok(json!({
        "steps": Value::Array(steps),
        "times": grid.columns.iter().map(|column| millis(&column.time).unwrap_or_default()).collect::<Value>(),
        "manual": manual.map(|(position, _)| position).collect::<Value>(),
        "states": Verdict::ALL.map(verdicts::state),
        "hasOlder": grid.has_older,
        "omittedSteps": grid.omitted_steps,
    }))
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

async fn details(call: &Call, runs: &[PipelineRun]) -> Result<Vec<Value>, StatusError> {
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
        details.push(json!({
            "column": run.column,
            "verdict": verdicts::to_json(verdict),
            "rootCause": run.root_cause.as_ref().map(verdicts::to_json),
            "attempts": run.attempts,
            "changes": run.changes,
            "job": job,
        }));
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
