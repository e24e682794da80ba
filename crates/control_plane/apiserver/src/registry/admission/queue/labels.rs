//! The labels and annotations of a queued workload: their values, and when they may change.

use api::field::{Error, Errors, Path};
use api::queue::{self, DEFAULT_QUEUE, MAX_EXEC_TIME_LABEL, MIN_PARALLELISM, PRIORITY_LABEL, QUEUE_LABEL};
use api::{names, status};
use proto::batch_v1::{JobQueueStatus, JobSpec};
use proto::core_v1::PodSpec;
use proto::meta_v1::ObjectMeta;

use super::{Effects, Request, placement};
use crate::registry::StatusError;

/// 422 if there are errors.
pub(super) fn reject(request: &Request<'_>, errors: &[Error]) -> Result<(), StatusError> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(status::invalid(request.target.resource.info, request.target.name, errors))
}

/// The invalid values of the metadata at the field path `at`.
pub(super) fn validate(meta: &ObjectMeta, at: &str) -> Errors {
    let mut errors = Errors::new();
    let at = Path::new(at);
    let labels = at.child("labels");
    if let Some(name) = placement::label(meta) {
        let problems = names::dns_subdomain(name);
        errors.extend(problems.iter().map(|problem| Error::invalid(&labels.key(QUEUE_LABEL), name, problem)));
    }
    if let Some(text) = meta.labels.get(MAX_EXEC_TIME_LABEL).filter(|_| queue::max_exec_seconds(meta).is_none()) {
        let detail = "must be a number of seconds from 1 to 2147483647";
        errors.push(Error::invalid(&labels.key(MAX_EXEC_TIME_LABEL), text, detail));
    }
    errors
}

/// The error for a minimum that is not below the number of Pods that the Job would otherwise ask for.
pub(super) fn validate_min_parallelism(meta: &ObjectMeta, spec: Option<&JobSpec>, at: &str) -> Option<Error> {
    let text = meta.annotations.get(MIN_PARALLELISM)?;
    let pods = spec.map_or(1, |spec| spec.parallelism.unwrap_or(1).min(spec.completions.unwrap_or(i32::MAX)));
    // An array that was scaled down to one Pod can still be retried.
    if queue::min_parallelism(meta).is_some_and(|least| least < pods || least == 1) {
        return None;
    }
    let detail = format!("must be a positive integer below {pods}, the number of Pods that the Job runs at once");
    Some(Error::invalid(&Path::new(at).child("annotations").key(MIN_PARALLELISM), text, &detail))
}

/// Restores the labels in a write that is not meant to change them, such as one of the status.
pub(super) fn keep(meta: &mut ObjectMeta, old: &ObjectMeta) {
    for key in [QUEUE_LABEL, PRIORITY_LABEL, MAX_EXEC_TIME_LABEL] {
        match old.labels.get(key) {
            Some(value) => meta.labels.insert(key.to_owned(), value.clone()),
            None => meta.labels.remove(key),
        };
    }
}

/// Applies changed labels to the `place` of a queued workload.
///
/// # Errors
/// 422 for a change that is not allowed.
pub(super) fn update(
    request: &Request<'_>,
    (meta, old): (&mut ObjectMeta, &ObjectMeta),
    spec: Option<&PodSpec>,
    place: &mut JobQueueStatus,
    effects: &mut Effects,
) -> Result<(), StatusError> {
    if placement::label(meta).is_none() && place.name == DEFAULT_QUEUE {
        // The server added this label, so the user's manifest does not have it.
        meta.labels.insert(QUEUE_LABEL.to_owned(), DEFAULT_QUEUE.to_owned());
    }
    reject(request, &forbidden_changes(meta, old, place))?;
    if let Some(name) = placement::label(meta).filter(|name| *name != place.name) {
        placement::requeue(request, name, place, effects);
    }
    if meta.labels.get(PRIORITY_LABEL) != old.labels.get(PRIORITY_LABEL) {
        placement::prioritize(request, (&*meta, spec), place, effects);
    }
    Ok(())
}

fn forbidden_changes(meta: &ObjectMeta, old: &ObjectMeta, place: &JobQueueStatus) -> Errors {
    const WHILE_ADMITTED: &str = "may not be changed while the workload holds quota; suspend the Job first";
    let mut errors = validate(meta, "metadata");
    let is_admitted = place.admission.is_some();
    let values = |key: &str| (old.labels.get(key), meta.labels.get(key));
    let mut forbid =
        |key: &str, detail: &str| errors.push(Error::forbidden(&Path::new("metadata.labels").key(key), detail));
    match placement::label(meta) {
        None => forbid(QUEUE_LABEL, "may not be removed from a queued workload; name another queue, or recreate it"),
        Some(name) if name != place.name && is_admitted => forbid(QUEUE_LABEL, WHILE_ADMITTED),
        Some(_) => {}
    }
    match values(PRIORITY_LABEL) {
        (Some(_), None) => forbid(PRIORITY_LABEL, "may not be removed; name another class"),
        (None, Some(_)) if is_admitted => forbid(PRIORITY_LABEL, "may not be added while the workload holds quota"),
        _ => {}
    }
    let (before, after) = values(MAX_EXEC_TIME_LABEL);
    if before != after && is_admitted {
        forbid(MAX_EXEC_TIME_LABEL, WHILE_ADMITTED);
    }
    errors
}
