//! What dependents need to know of a finished Job, so that the Job itself can be deleted.

use proto::batch_v1::{Job, JobSpec, JobStatus, JobSummary};
use proto::meta_v1::ObjectMeta;

use crate::condition;
use crate::indexes::{INDEXED, is_indexed};
use crate::time::Instant;

/// The summary of a finished Job.
pub fn of(job: &Job) -> JobSummary {
    let Some(status) = &job.status else { return JobSummary::default() };
    JobSummary {
        completions: job.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions),
        completed_indexes: status.completed_indexes.clone(),
        outputs: status.outputs.clone(),
        outputs_left_out: status.outputs_left_out,
        results_id: if status.succeeded > 0 { status.results_id.clone() } else { String::new() },
        skipped_indexes: status.skipped_indexes.clone(),
    }
}

/// Removes the outputs, and counts them as left out.
pub fn drop_outputs(summary: &mut JobSummary) {
    let dropped = i32::try_from(std::mem::take(&mut summary.outputs).len()).unwrap_or(i32::MAX);
    summary.outputs_left_out = summary.outputs_left_out.saturating_add(dropped);
}

/// A Job that stands in for a deleted one. `result` is Complete or Failed.
pub fn stand_in(name: &str, result: &str, reason: &str, summary: JobSummary) -> Job {
    let JobSummary { completions, completed_indexes, outputs, outputs_left_out, results_id, skipped_indexes } = summary;
    let conditions = vec![condition::job(result, true, reason, "", Instant::default())];
    let indexed = |_| JobSpec { completions, completion_mode: Some(INDEXED.to_owned()), ..Default::default() };
    Job {
        metadata: Some(ObjectMeta { name: name.to_owned(), ..Default::default() }),
        spec: completions.map(indexed),
        status: Some(JobStatus {
            conditions,
            completed_indexes,
            outputs,
            outputs_left_out,
            results_id,
            skipped_indexes,
            ..Default::default()
        }),
    }
}
