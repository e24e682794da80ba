//! The lists of a Job's status that are too long for its record, such as the scattered successes of a large array.
//!
//! They are the status of a template that only this record uses, stored under `SPEC_HASH-STATUS_HASH`. So lists of records stay
//! small, and it is counted and pruned like any template.

use prost::Message;
use proto::batch_v1::{Job, JobStatus};
use proto::raftsman_v1::JobRecord;

use super::{CUT_COMPLETED, CUT_DEPENDENCIES, CUT_FAILED, CUT_OUTPUTS, CUT_SKIPPED};

/// Holds any result of 100,000 indexes with their outputs, and fits into one transaction with a template and a record.
pub const BYTES_MAX: usize = 768 << 10;
const SEPARATOR: char = '-';

/// Appends what was cut from `record` to its encoded `template`, if that takes at most `bytes_max`, and extends `template_hash`.
pub fn append(job: &Job, record: &mut JobRecord, template: &mut Vec<u8>, bytes_max: usize, hash: fn(&[u8]) -> String) {
    let is_list = |path: &String| {
        [CUT_COMPLETED, CUT_OUTPUTS, CUT_FAILED, CUT_SKIPPED, CUT_DEPENDENCIES].contains(&path.as_str())
    };
    let Some(status) = job.status.as_ref().filter(|_| record.cut.iter().any(is_list)) else { return };
    let (completed_indexes, outputs) = (status.completed_indexes.clone(), status.outputs.clone());
    let successes = JobStatus { completed_indexes, outputs, ..JobStatus::default() };
    let results = JobStatus { failed_indexes: status.failed_indexes.clone(), ..successes.clone() };
    let ends = JobStatus { skipped_indexes: status.skipped_indexes.clone(), ..results.clone() };
    let all = JobStatus { dependencies: status.dependencies.clone(), ..ends.clone() };
    if let Some(kept) = [all, ends, results, successes].into_iter().find(|kept| kept.encoded_len() <= bytes_max) {
        let encoded = Job { status: Some(kept), ..Job::default() }.encode_to_vec();
        record.template_hash = format!("{}{SEPARATOR}{}", record.template_hash, hash(&encoded));
        template.extend(encoded);
    }
}

/// Puts the status of its template back into a record.
pub fn restore(record: &mut JobRecord, kept: JobStatus) {
    let status = record.job.get_or_insert_default().status.get_or_insert_default();
    let mut restored = vec![CUT_COMPLETED, CUT_OUTPUTS];
    (status.completed_indexes, status.outputs) = (kept.completed_indexes, kept.outputs);
    if kept.failed_indexes.is_some() {
        status.failed_indexes = kept.failed_indexes;
        restored.push(CUT_FAILED);
    }
    if !kept.skipped_indexes.is_empty() {
        status.skipped_indexes = kept.skipped_indexes;
        restored.push(CUT_SKIPPED);
    }
    if !kept.dependencies.is_empty() {
        status.dependencies = kept.dependencies;
        restored.push(CUT_DEPENDENCIES);
    }
    record.cut.retain(|path| !restored.contains(&path.as_str()));
}

/// The part of a `template_hash` that Jobs with the same spec share.
pub fn spec_hash(template_hash: &str) -> &str {
    template_hash.split_once(SEPARATOR).map_or(template_hash, |(spec, _)| spec)
}

pub(super) fn exists(record: &JobRecord) -> bool {
    record.template_hash.contains(SEPARATOR)
}
