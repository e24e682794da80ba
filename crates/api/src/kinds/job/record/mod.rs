//! What the history keeps of a Job: a record of bounded size, and a template that equal Jobs share.
//!
//! ```text
//!  Job --split--> record     name, times, result, counts, failures, usage, small labels, annotations and dependsOn
//!             \-> template   the spec without its generated selector and labels, and metadata too large for the record
//! ```

pub mod overflow;

use prost::Message;
use proto::batch_v1::{Job, JobCondition, JobLineage, JobQueueStatus, JobSpec, JobStatus};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::JobRecord;

use super::generated::{self, CONTROLLER_UID, JOB_NAME, LEGACY_CONTROLLER_UID, LEGACY_JOB_NAME};
use super::retry::LAST_APPLIED;
use super::state::{JobState, REPLACED, end_by_deletion, ended_at};
use crate::cron_backfill::progress;
use crate::indexes::Indexes;
use crate::meta::{self, Object};
use crate::time::{self, Instant};
use crate::verdict::Verdict;
use crate::why::unsent_data;
use crate::{cause, verdict};
use crate::{condition, cron_run, dependency, lineage};

/// The result of a Job that succeeded.
pub const COMPLETE: &str = "Complete";
/// The result of a Job that failed.
pub const FAILED: &str = "Failed";
/// The result of a Job that was cancelled, or deleted before it finished.
pub const CANCELLED: &str = "Cancelled";
/// All results.
pub const RESULTS: [&str; 3] = [COMPLETE, FAILED, CANCELLED];
/// The verdicts that a record can have.
pub const VERDICTS: [Verdict; 6] =
    [Verdict::Succeeded, Verdict::Failed, Verdict::Blocked, Verdict::Skipped, Verdict::Replaced, Verdict::Cancelled];

/// The entry of `cut` that says that the record has no template.
pub const CUT_TEMPLATE: &str = "spec.template";
/// No encoded record is larger. A typical one has 400 bytes.
pub const RECORD_MAX: usize = 32 << 10;
/// The maximum size of an encoded template.
pub const TEMPLATE_MAX: usize = 128 << 10;

const CUT_COMPLETED: &str = "status.completedIndexes";
const CUT_FAILED: &str = "status.failedIndexes";
const CUT_SKIPPED: &str = "status.skippedIndexes";
const CUT_DEPENDENCIES: &str = "status.dependencies";
const CUT_OUTPUTS: &str = "status.outputs";
/// Bytes of each of labels, annotations, owners, dependsOn and a condition's message.
const SMALL: usize = 1 << 10;
/// Bytes of each list in the status.
const LARGE: usize = 4 << 10;
/// Bytes of `status.waiting`, `status.failures` and `status.incidents` together. The first two always fit.
const CAUSES: usize = 8 << 10;
const NAME_MAX: usize = 253;
/// Bytes of the indexes of one memory size. Without them, a retry from the record starts these tasks small.
const SIZE_INDEXES_MAX: usize = 64;

/// `None` while the Job has not finished.
pub fn result(job: &Job) -> Option<&'static str> {
    let status = job.status.as_ref()?;
    if JobState::Complete.condition(status).is_some() {
        return Some(COMPLETE);
    }
    let failed = JobState::Failed.condition(status)?;
    Some(if [CANCELLED, REPLACED].contains(&failed.reason.as_str()) { CANCELLED } else { FAILED })
}

/// The name of the CronJob that owns the Job.
pub fn cron_job(job: &Job) -> Option<&str> {
    job.controller().filter(|owner| owner.kind == "CronJob").map(|owner| meta::cut(&owner.name, NAME_MAX))
}

/// `cronjob/NAME` if the Job looks like a scheduled run.
pub fn scheduled_by(job: &Job) -> Option<String> {
    cron_job(job).filter(|_| !cron_run::is_by_user(job)).map(|name| format!("cronjob/{name}"))
}

/// `cronjob/NAME` or a user. Empty if the Job's creator is not known.
pub fn started_by(job: &Job) -> String {
    match job.status.as_ref().map_or("", |status| &status.created_by) {
        "" => scheduled_by(job).unwrap_or_default(),
        creator => meta::cut(creator, SMALL).to_owned(),
    }
}

/// The record of a Job that has finished or is deleted at `now`, and its encoded template unless that is larger than
/// `template_max`. The caller sets `template_hash`.
pub fn split(job: &Job, now: Instant, template_max: usize) -> (JobRecord, Option<Vec<u8>>) {
    let mut cut = Vec::new();
    let mut template = Job { metadata: None, spec: job.spec.clone(), status: None };
    generated::clear(&mut template);
    let metadata = split_metadata(job, template.metadata.get_or_insert_default(), &mut cut);
    let spec = split_spec(template.spec.get_or_insert_default());
    let fits = template.encoded_len() <= template_max;
    if !fits {
        let rest = template.meta();
        let lost = [
            (!rest.labels.is_empty(), "metadata.labels"),
            (!rest.annotations.is_empty(), "metadata.annotations"),
            (!dependency::of(&template).is_empty(), "spec.dependsOn"),
            (true, CUT_TEMPLATE),
        ];
        cut.extend(lost.into_iter().filter_map(|(is_lost, path)| is_lost.then_some(path)));
    }
    let status =
        reduce_status(job.status.as_ref().unwrap_or(&JobStatus::default()), &end_by_deletion(job, now), &mut cut);
    let mut record = JobRecord {
        job: Some(Job { metadata: Some(metadata), spec: Some(spec), status: Some(status) }),
        result: result(job).unwrap_or(CANCELLED).to_owned(),
        // A client that may write the status can claim any time. One in the future would outlast the retention.
        end_time: Some(time::to_time(ended_at(job).map_or(now, |ended| ended.min(now)))),
        cron_job: cron_job(job).unwrap_or_default().to_owned(),
        template_hash: String::new(),
        cut: cut.into_iter().map(str::to_owned).collect(),
        started_by: started_by(job),
        verdict: None,
        retired: false,
        code: crate::repair::code::version(job),
    };
    add_lineage(&mut record, lineage::of(job));
    (record, fits.then(|| template.encode_to_vec()))
}

/// Stores the lineage, unless it follows from the dependencies in the record. It gets the room that remains.
fn add_lineage(record: &mut JobRecord, whole: JobLineage) {
    let room = (RECORD_MAX - SMALL).saturating_sub(record.encoded_len());
    let Some(job) = record.job.as_mut().filter(|job| room > 0 && lineage::of(job) != whole) else { return };
    let mut cut = Vec::new();
    job.status.get_or_insert_default().lineage = Some(JobLineage {
        origin: meta::cut(&whole.origin, NAME_MAX).to_owned(),
        inputs: prefix(&whole.inputs, room, "status.lineage", &mut cut),
        ..JobLineage::default()
    });
    record.cut.extend(cut.into_iter().map(str::to_owned));
}

/// Puts a template back into the Job of a record.
pub fn join(job: &mut Job, template: Job) {
    let (rest, mut spec) = (template.metadata.unwrap_or_default(), template.spec.unwrap_or_default());
    spec.depends_on.extend(job.spec.take().unwrap_or_default().depends_on);
    let metadata = job.metadata.get_or_insert_default();
    metadata.labels.extend(rest.labels);
    metadata.annotations.extend(rest.annotations);
    let of_pods = spec.template.as_ref().and_then(|template| template.metadata.as_ref());
    if of_pods.is_some_and(|of_pods| of_pods.labels == metadata.labels) {
        metadata.labels.clear();
    }
    job.spec = Some(spec);
    generated::selector(job);
    generated::labels(job);
}

/// Whether a retry would repeat work that had succeeded, because neither the record nor its [`overflow`] lists all of it.
pub fn loses_progress(record: &JobRecord) -> bool {
    record.cut.iter().any(|path| path == CUT_COMPLETED || path == CUT_OUTPUTS) && !overflow::exists(record)
}

/// The lists with results of tasks that are incomplete in a record with this `cut`, after its [`overflow`] was restored.
pub fn cut_results(cut: &[String]) -> Vec<&'static str> {
    let lists = [CUT_COMPLETED, CUT_FAILED, CUT_SKIPPED, CUT_OUTPUTS];
    lists.into_iter().filter(|list| cut.iter().any(|path| path == list)).collect()
}

/// The Job from which a retry continues. `record` has been joined with its template and its [`overflow`].
///
/// # Errors
/// Why it cannot be retried.
pub fn for_retry(record: JobRecord) -> Result<Job, String> {
    let is_cut = |path: &str| record.cut.iter().any(|cut| cut == path);
    let (has_template, has_outputs, has_indexes) =
        (!is_cut(CUT_TEMPLATE), !is_cut(CUT_OUTPUTS), !is_cut(CUT_COMPLETED));
    let mut job = record.job.unwrap_or_default();
    if !has_template {
        return Err("it was deleted, and its template was too large to keep in the history; submit it again".to_owned());
    }
    let status = job.status.get_or_insert_default();
    if !has_outputs {
        (status.succeeded, status.outputs_left_out) = (0, 0);
        status.completed_indexes.clear();
        status.outputs.clear();
        status.results_id.clear();
    } else if !has_indexes {
        let completed = Indexes::known(&status.completed_indexes, i32::MAX);
        status.succeeded = i32::try_from(completed.len()).unwrap_or(i32::MAX);
        status.outputs.retain(|output| output.index.is_none_or(|index| completed.contains(index)));
    }
    Ok(job)
}

/// The record's metadata. Labels and annotations that do not fit go into `rest`.
fn split_metadata(job: &Job, rest: &mut ObjectMeta, cut: &mut Vec<&'static str>) -> ObjectMeta {
    let meta = job.meta();
    let mut kept = ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        creation_timestamp: meta.creation_timestamp,
        owner_references: prefix(&meta.owner_references, SMALL, "metadata.ownerReferences", cut),
        ..ObjectMeta::default()
    };
    let is_manual = job.spec.as_ref().is_some_and(|spec| spec.manual_selector == Some(true));
    let generated = [JOB_NAME, LEGACY_JOB_NAME, CONTROLLER_UID, LEGACY_CONTROLLER_UID];
    let maps = [
        (&meta.labels, if is_manual { &[][..] } else { &generated[..] }, &mut kept.labels, &mut rest.labels),
        (&meta.annotations, &[LAST_APPLIED][..], &mut kept.annotations, &mut rest.annotations),
    ];
    for (all, omitted, small, large) in maps {
        let mut room = SMALL;
        let mut entries: Vec<_> = all.iter().filter(|(key, _)| !omitted.contains(&key.as_str())).collect();
        // Lookups need these, and do not read the template.
        let indexed = [crate::retry::NAME_REUSED, crate::retry::FIRST_ATTEMPT, progress::LABEL, progress::LAST_LABEL];
        entries.sort_by_key(|(key, _)| !indexed.contains(&key.as_str()));
        for (key, value) in entries {
            match room.checked_sub(key.len() + value.len() + 8) {
                Some(left) => {
                    room = left;
                    small.insert(key.clone(), value.clone());
                }
                None => drop(large.insert(key.clone(), value.clone())),
            }
        }
    }
    kept
}

/// The record's spec. A short `dependsOn` moves there, because it differs between the runs of a CronJob.
fn split_spec(spec: &mut JobSpec) -> JobSpec {
    let is_short = spec.depends_on.iter().map(entry_len).sum::<usize>() <= SMALL;
    JobSpec {
        parallelism: spec.parallelism,
        completions: spec.completions,
        active_deadline_seconds: spec.active_deadline_seconds,
        start_deadline_seconds: spec.start_deadline_seconds,
        backoff_limit: spec.backoff_limit,
        backoff_limit_per_index: spec.backoff_limit_per_index,
        max_failed_indexes: spec.max_failed_indexes,
        completion_mode: spec.completion_mode.clone(),
        managed_by: spec.managed_by.clone(),
        depends_on: if is_short { std::mem::take(&mut spec.depends_on) } else { Vec::new() },
        ..JobSpec::default()
    }
}

fn reduce_status(status: &JobStatus, deleted: &JobCondition, cut: &mut Vec<&'static str>) -> JobStatus {
    let end = JobState::Complete.condition(status).or_else(|| JobState::Failed.condition(status)).unwrap_or(deleted);
    let conditions = std::iter::once(end).chain(condition::find(&status.conditions, dependency::OUTPUTS_CONDITION));
    let loss = condition::find(&status.conditions, unsent_data::CONDITION);
    let conditions = conditions.chain(loss.filter(|loss| entry_len(*loss) <= unsent_data::ENCODED_MAX));
    // What the Pods waited for explains a missed deadline or a replacement, and no other end.
    let is_late = [crate::why::reason::DEADLINE_EXCEEDED, REPLACED].contains(&end.reason.as_str());
    let waiting =
        prefix(if is_late { status.waiting.as_slice() } else { &[] }, SMALL + cause::BYTES_MAX, "status.waiting", cut)
            .pop();
    let mut memory_sizes = status.memory_sizes.clone();
    memory_sizes.iter_mut().filter(|size| size.indexes.len() > SIZE_INDEXES_MAX).for_each(|size| size.indexes.clear());
    let memory_sizes = prefix(&memory_sizes, SMALL, "status.memorySizes", cut);
    let room = CAUSES - waiting.as_ref().map_or(0, entry_len) - memory_sizes.iter().map(entry_len).sum::<usize>();
    let failures = prefix(&status.failures, room, "status.failures", cut);
    JobStatus {
        conditions: conditions.map(|condition| reduce_condition(condition, cut)).collect(),
        start_time: status.start_time,
        completion_time: status.completion_time,
        succeeded: status.succeeded,
        failed: status.failed,
        completed_indexes: indexes(&status.completed_indexes, LARGE, CUT_COMPLETED, cut),
        failed_indexes: status.failed_indexes.as_ref().map(|text| indexes(text, LARGE, CUT_FAILED, cut)),
        skipped_indexes: indexes(&status.skipped_indexes, SMALL / 2, CUT_SKIPPED, cut),
        dependencies: prefix(&status.dependencies, LARGE, CUT_DEPENDENCIES, cut),
        retry_of: meta::cut(&status.retry_of, NAME_MAX).to_owned(),
        outputs: prefix(&status.outputs, LARGE, CUT_OUTPUTS, cut),
        outputs_left_out: status.outputs_left_out,
        results_id: meta::cut(&status.results_id, NAME_MAX).to_owned(),
        checkpoints: status.checkpoints.clone().filter(|series| series.id.len() <= NAME_MAX),
        incidents: prefix(
            &status.incidents,
            room - failures.iter().map(entry_len).sum::<usize>(),
            "status.incidents",
            cut,
        ),
        failures,
        earlier_run_seconds: status.earlier_run_seconds,
        queue: status.queue.as_ref().map(|queue| JobQueueStatus {
            name: meta::cut(&queue.name, NAME_MAX).to_owned(),
            evictions: queue.evictions,
            past_execution_seconds: queue.past_execution_seconds,
            ..JobQueueStatus::default()
        }),
        waiting,
        memory_sizes,
        usage: status.usage,
        root_cause: prefix(status.root_cause.as_slice(), SMALL + 256 + verdict::CAUSES_MAX, "status.rootCause", cut)
            .pop(),
        changes: prefix(&status.changes, SMALL, "status.changes", cut),
        ..JobStatus::default()
    }
}

fn reduce_condition(condition: &JobCondition, cut: &mut Vec<&'static str>) -> JobCondition {
    const PATH: &str = "status.conditions";
    let (reason, message) = (meta::cut(&condition.reason, 128), meta::cut(&condition.message, SMALL));
    if (reason != condition.reason || message != condition.message) && !cut.contains(&PATH) {
        cut.push(PATH);
    }
    JobCondition {
        r#type: condition.r#type.clone(),
        status: meta::cut(&condition.status, 16).to_owned(),
        last_probe_time: None,
        last_transition_time: condition.last_transition_time,
        reason: reason.to_owned(),
        message: message.to_owned(),
        causes: cause::bounded(&condition.causes, verdict::CAUSES_MAX),
    }
}

/// The first intervals of a list such as `1,3-5`.
fn indexes(text: &str, room: usize, path: &'static str, cut: &mut Vec<&'static str>) -> String {
    if text.len() <= room {
        return text.to_owned();
    }
    cut.push(path);
    meta::cut(text, room).rsplit_once(',').map_or("", |(whole, _)| whole).to_owned()
}

/// The first entries that fit into `room` bytes.
fn prefix<M: Message + Clone>(all: &[M], room: usize, path: &'static str, cut: &mut Vec<&'static str>) -> Vec<M> {
    let mut used = 0;
    let fitting = all.iter().take_while(|entry| {
        used += entry_len(*entry);
        used <= room
    });
    let kept: Vec<M> = fitting.cloned().collect();
    if kept.len() < all.len() {
        cut.push(path);
    }
    kept
}

/// With its tag and length.
fn entry_len(entry: &impl Message) -> usize {
    entry.encoded_len() + 4
}

#[cfg(test)]
mod tests;
