//! What `spec.memoryRetry` has done for a Job, and what to do when that was not enough.

use proto::batch_v1::{Job, JobFailure};

use super::{commands, usage};
use crate::cause::{CauseType, Diagnosed};
use crate::indexes::Indexes;
use crate::job_demand;
use crate::job_memory::{self, Policy};
use crate::job_state::JobState;
use crate::quantity::Quantity;

/// The tasks that have grown, and those that wait for their size.
pub(super) fn notes(job: &Job) -> impl Iterator<Item = String> {
    [growth(job), held_back(job)].into_iter().flatten()
}

fn growth(job: &Job) -> Option<String> {
    let sizes = &job.status.as_ref()?.memory_sizes;
    let largest = sizes.last()?;
    if largest.all {
        return Some(format!("the Job needed more memory: its Pods got {}", job_memory::memory(largest)));
    }
    let listed = || sizes.iter().filter(|size| !size.all);
    let grown: i64 = listed().map(|size| i64::from(size.tasks)).sum();
    let parts = Vec::from_iter(listed().map(|size| format!("{} got {}", size.tasks, job_memory::memory(size))));
    let total = job.spec.as_ref()?.completions?;
    Some(format!("{grown} of {total} tasks needed more memory: {}", parts.join(", ")))
}

fn held_back(job: &Job) -> Option<String> {
    let spec = job.spec.as_ref()?;
    let status = job.status.as_ref().filter(|status| status.queue.is_some() && !JobState::of(job).is_finished())?;
    let settled = job_demand::settled(spec, status);
    let current = job_demand::current_size(job, status, &settled)?.memory;
    let open: Indexes = settled.missing(spec.completions?);
    let larger = Policy::of(spec)?.groups(status, &open).into_iter().filter(|group| group.memory > current);
    let waiting: i64 = larger.map(|group| group.indexes.len()).sum();
    let subject = if waiting == 1 { "1 task waits".to_owned() } else { format!("{waiting} tasks wait") };
    (waiting > 0).then(|| {
        format!("{subject} for more memory until those with {current} have finished, because a queue admits one size at a time")
    })
}

/// Whether the Job's `memoryRetry` applies to the container of this failure.
pub(super) fn covers(job: &Job, failure: &JobFailure) -> bool {
    job.spec.as_ref().and_then(Policy::of).is_some_and(|policy| policy.container == failure.container)
}

/// A sentence, with a leading space, on retrying after `oom_kill`. `None` unless the Job's policy [`covers`] it.
pub(super) fn repair(job: &Job, oom_kill: &JobFailure) -> Option<String> {
    if !covers(job, oom_kill) {
        return None;
    }
    let retry = commands::retry(job);
    if oom_kill.diagnosis().has(CauseType::MemoryUnavailable) {
        return Some(format!(" Then run {retry}, or add a --max-memory that is available."));
    }
    let max = Quantity::bytes(usage::more_memory(job, oom_kill)?);
    Some(format!(" To repeat the failed work with more memory, run {}.", retry.flag("--max-memory", max)))
}
