//! What a result was computed from, and whether that is still current.
//!
//! ```text
//!  extract (uid A) <--version A-- load <-- report      up to date
//!  extract (uid B)                                     load is outdated, and so is report
//! ```
//!
//! A Job records the version of each input: the UID of the attempt that it read. With `IndexComplete` it is that attempt's
//! origin instead, because a retry that resumes leaves finished indexes as they are. Nothing stores that a result is outdated;
//! the [`Resolver`] computes it from whichever Jobs and records remain.

mod resolver;

use std::collections::{BTreeSet, HashMap};

use prost::Message;
use proto::batch_v1::{CronJobRun, Job, JobDependency, JobDependencyStatus, JobInput, JobLineage};
pub use resolver::{Attempt, Resolver, add_record, among_jobs, among_records, next_step, to_json, warning};

use crate::dependency::{self, FAILED, FINISHED, INDEX_COMPLETE, STATE_MET};
use crate::job_state::{JobState, ended_at};
use crate::meta::Object;
use crate::{job_record, retry, time};

/// The version of a run that had no result, such as a missed one.
const NO_RESULT: &str = "none";
/// Bytes for the lineage of all records of a CronJob.
const RECORDS_BYTES: usize = 256 << 10;

/// The identity and all inputs of a Job, of its history record, or of a stand-in for it.
pub fn of(job: &Job) -> JobLineage {
    let mut lineage = identity(job);
    let Some(status) = &job.status else { return lineage };
    lineage.inputs = status.lineage.as_ref().map(|stored| stored.inputs.clone()).unwrap_or_default();
    let stored: BTreeSet<_> =
        status.lineage.iter().flat_map(|it| &it.inputs).map(|it| (&it.name, &it.version)).collect();
    let recorded: HashMap<&str, _> = status.dependencies.iter().map(|known| (known.name.as_str(), known)).collect();
    let inputs = dependency::of(job).into_iter().filter_map(|on| input(job, recorded.get(on.name.as_str())?, on));
    lineage.inputs.extend(inputs.filter(|input| !stored.contains(&(&input.name, &input.version))));
    lineage
}

fn identity(job: &Job) -> JobLineage {
    let stored = job.status.as_ref().and_then(|status| status.lineage.as_ref());
    let uid = stored.filter(|_| job.uid().is_empty()).map_or(job.uid(), |stored| &stored.uid);
    let attempt = retry::number_in(job.name()).filter(|_| retry::known_as(job) != job.name());
    JobLineage {
        uid: uid.to_owned(),
        attempt: attempt.map_or(0, |number| i32::try_from(number).unwrap_or(i32::MAX)),
        origin: stored.map(|stored| stored.origin.clone()).unwrap_or_default(),
        inputs: Vec::new(),
    }
}

/// `None` if the dependency has provided nothing that could be replaced.
fn input(job: &Job, known: &JobDependencyStatus, on: JobDependency) -> Option<JobInput> {
    let by_index = on.condition == INDEX_COMPLETE;
    // Without a version, a retry that resumed cannot be told from one that started over.
    let is_read = if by_index { !known.version.is_empty() } else { known.state == STATE_MET };
    // In a backfill that release 0.1 stored, each run waits for an earlier one, only to limit how many run at once.
    let is_sibling = on.name.rsplit_once('-').is_some_and(|(base, _)| Some(base) == job_record::cron_job(job));
    // A failure handler has nothing to renew once the failure is repaired.
    if !is_read || on.condition == FAILED || (on.condition == FINISHED && is_sibling) {
        return None;
    }
    let version = if known.version.is_empty() { &known.uid } else { &known.version };
    Some(JobInput {
        name: on.name,
        cron_job: on.cron_job,
        version: version.clone(),
        by_index,
        kept: false,
        read_before: ended_at(job).filter(|_| version.is_empty()).map(time::to_time),
    })
}

fn origin(lineage: &JobLineage) -> &str {
    if lineage.origin.is_empty() { &lineage.uid } else { &lineage.origin }
}

/// Whether `input` is known to be the result of the attempt with this lineage.
pub fn is_from(input: &JobInput, attempt: &JobLineage) -> bool {
    !input.version.is_empty() && input.version == if input.by_index { origin(attempt) } else { &attempt.uid }
}

/// `status.lineage` for a retry that keeps work of `job`. `None` if `job` has no UID.
pub fn kept(job: &Job) -> Option<JobLineage> {
    let lineage = Some(of(job)).filter(|lineage| !lineage.uid.is_empty())?;
    let (origin, mut names) = (origin(&lineage).to_owned(), BTreeSet::new());
    // The oldest version of each input suffices: if a newer one is replaced, so is that.
    let oldest = lineage.inputs.into_iter().filter(|input| names.insert(input.name.clone()));
    let inputs = oldest.map(|input| JobInput { kept: true, ..input }).collect();
    Some(JobLineage { origin, inputs, ..JobLineage::default() })
}

/// Adjusts the lineage of a retry that repeats some indexes. Its results are a new version for those who read them by index.
/// The tasks that it keeps have read nothing that changes in the dependencies that `renewed` returns, which repeat the same indexes.
pub(crate) fn forget_repeated<'a>(retry: &mut Job, renewed: impl Fn(&str) -> Option<&'a Job>) {
    let Some(kept) = retry.status.as_mut().and_then(|status| status.lineage.as_mut()) else { return };
    kept.origin.clear();
    kept.inputs.retain(|input| !renewed(&input.name).is_some_and(|parent| is_from(input, &identity(parent))));
}

/// Sets `known.version` when Pods first get something from `parent`, unless `known.uid` says the same. `before` is the previous
/// value of `known`.
pub fn record(
    known: &mut JobDependencyStatus,
    before: Option<&JobDependencyStatus>,
    on: &JobDependency,
    parent: Option<&Job>,
) {
    let Some(parent) = parent.filter(|_| known.version.is_empty() && before != Some(&*known)) else { return };
    let source = identity(parent);
    if on.condition == INDEX_COMPLETE {
        if !known.indexes.is_empty() && known.uid == parent.uid() {
            origin(&source).clone_into(&mut known.version);
        }
    } else if known.state == STATE_MET && known.uid.is_empty() {
        let has_no_result = source.uid.is_empty() && JobState::of(parent) != JobState::Complete;
        known.version = if has_no_result { NO_RESULT.to_owned() } else { source.uid };
    }
}

/// Drops the lineage of a CronJob's oldest records, which come first, beyond the size limit.
pub fn trim(runs: &mut [CronJobRun]) {
    let mut used = 0;
    for run in runs.iter_mut().rev() {
        used += run.lineage.as_ref().map_or(0, Message::encoded_len);
        if used > RECORDS_BYTES {
            run.lineage = None;
        }
    }
}

#[cfg(test)]
mod tests;
