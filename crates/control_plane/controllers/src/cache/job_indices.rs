//! The indices of the informers that the Job controller reads.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use api::job_state::{CONTROLLER_UID, JOB_NAME, JobState};
use api::meta::{self, Object};
use api::proto::batch_v1::{Job, JobDependency, JobDependencyStatus};
use api::proto::core_v1::Pod;
use api::{cron_slot, dependency, retry};
use client::informer::Builder;

use crate::cache::job_view::JobView;
use crate::cache::pod_view::{Phase, PodView};

/// The index of Pods by the key of the Job that manages them. A Pod that has ended and is counted leaves it: so a look at a Job
/// costs as much as the Job runs at a time, whatever it has run before.
pub const PODS_BY_JOB: &str = "job";
/// The index of the Pods that have left [`PODS_BY_JOB`] as failed, by the same key.
pub const FAILED_BY_JOB: &str = "failed of job";
/// The index of Pods that nobody manages, by their namespace, and by `NAMESPACE/UID` of the Job that their labels name.
pub const UNOWNED: &str = "unowned";
/// The index of Jobs by the keys of the Jobs that they depend on.
pub const JOBS_BY_PARENT: &str = "parent";
/// The index of Jobs by the keys of the CronJobs whose runs they depend on.
pub const JOBS_BY_CRON_JOB: &str = "cron job";
/// The index of Jobs by the key of the CronJob from which they need a slot.
pub const NEEDING_SLOT: &str = "slot";
/// The index of Jobs by the key of the one that they run again.
pub const RETRIES: &str = "retries";
/// The index of the Jobs whose users select their Pods themselves, by namespace.
pub const SELECTING_JOBS: &str = "manual selector";

/// Stands for the name of a Job in the keys of Pods that are held for none; no Job can have it.
const NO_JOB: &str = ":none";

/// The indices that the Job controller needs of Pods.
pub fn indexed_pods(builder: Builder<Pod, PodView>) -> Builder<Pod, PodView> {
    builder.index(PODS_BY_JOB, pods_by_job).index(FAILED_BY_JOB, failed_by_job).index(UNOWNED, unowned)
}

/// The indices that the Job controller needs of Jobs.
pub fn indexed_jobs(builder: Builder<Job, JobView>) -> Builder<Job, JobView> {
    builder
        .index(JOBS_BY_PARENT, |job| job.decoded().map(jobs_by_parent).unwrap_or_default())
        .index(JOBS_BY_CRON_JOB, |job| job.decoded().map(jobs_by_cron_job).unwrap_or_default())
        .index(NEEDING_SLOT, |job| job.decoded().map(needing_slot).unwrap_or_default())
        .index(RETRIES, |job| job.decoded().map(retries).unwrap_or_default())
        .index(SELECTING_JOBS, |job| job.decoded().map(selecting_jobs).unwrap_or_default())
}

/// The values of [`PODS_BY_JOB`]. A Pod that has lost its owner may still be held to be counted. It has the key of the Job that its
/// labels name; all that name none have one key of their own.
pub fn pods_by_job(pod: &PodView) -> Vec<String> {
    if pod.is_terminal() && !pod.is_tracked() {
        return Vec::new();
    }
    let name = pod.labels.get(JOB_NAME).map_or(NO_JOB, String::as_str);
    let unmanaged = || pod.is_tracked().then(|| meta::key_of(&pod.namespace, name));
    pod.job_key().or_else(unmanaged).into_iter().collect()
}

/// Drops the labels of a Pod that its Job has counted as succeeded. No selector is matched against it while it has that owner.
pub fn compact(mut pod: PodView) -> PodView {
    static NO_LABELS: LazyLock<Arc<BTreeMap<String, String>>> = LazyLock::new(Arc::default);
    if pod.phase == Phase::Succeeded && !pod.is_tracked() && pod.controller().is_some() && pod.address.is_none() {
        pod.labels = NO_LABELS.clone();
    }
    pod
}

/// The values of [`FAILED_BY_JOB`].
pub fn failed_by_job(pod: &PodView) -> Vec<String> {
    let is_kept = pod.phase == Phase::Failed && !pod.is_tracked() && pod.deletion.is_none();
    is_kept.then(|| pod.job_key()).flatten().into_iter().collect()
}

/// The values of [`UNOWNED`].
pub fn unowned(pod: &PodView) -> Vec<String> {
    if pod.controller().is_some() {
        return Vec::new();
    }
    // Users choose the label, so it must not lead to a Job in another namespace.
    let labelled = pod.labels.get(CONTROLLER_UID).map(|uid| meta::key_of(&pod.namespace, uid));
    labelled.into_iter().chain([pod.namespace.clone()]).collect()
}

/// The values of [`JOBS_BY_PARENT`].
pub fn jobs_by_parent(job: &Job) -> Vec<String> {
    dependency::of(job).iter().map(|dependency| meta::key_of(job.namespace(), &dependency.name)).collect()
}

/// The values of [`JOBS_BY_CRON_JOB`]: a Job that has ended waits for nothing.
fn jobs_by_cron_job(job: &Job) -> Vec<String> {
    let on = if JobState::of(job).is_finished() { Vec::new() } else { dependency::of(job) };
    let runs = on.iter().filter(|on| needs_record(job, on));
    runs.map(|on| meta::key_of(job.namespace(), &on.cron_job)).collect()
}

/// Whether the dependency is on a run of a CronJob whose record may still matter.
pub fn needs_record(job: &Job, on: &JobDependency) -> bool {
    let is_final = |known: &JobDependencyStatus| match on.condition == dependency::INDEX_COMPLETE {
        true => !known.result.is_empty(),
        false => dependency::is_settled(known),
    };
    !on.cron_job.is_empty() && !dependencies(Some(job)).iter().any(|known| known.name == on.name && is_final(known))
}

/// The values of [`NEEDING_SLOT`].
fn needing_slot(job: &Job) -> Vec<String> {
    cron_slot::needed_from(job).map(|name| meta::key_of(job.namespace(), name)).into_iter().collect()
}

/// The values of [`RETRIES`].
fn retries(job: &Job) -> Vec<String> {
    let is_retry = retry::known_as(job) != job.name();
    is_retry.then(|| known_key(job)).into_iter().collect()
}

/// The values of [`SELECTING_JOBS`].
fn selecting_jobs(job: &Job) -> Vec<String> {
    selects_itself(job).then(|| job.namespace().to_owned()).into_iter().collect()
}

pub fn selects_itself(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| spec.manual_selector == Some(true))
}

/// The key by which others wait for a Job: that of the one that it runs again, or its own.
pub fn known_key(job: &Job) -> String {
    meta::key_of(job.namespace(), retry::known_as(job))
}

/// What is recorded of the Jobs that this one depends on.
pub fn dependencies(job: Option<&Job>) -> &[JobDependencyStatus] {
    job.and_then(|job| job.status.as_ref()).map_or(&[][..], |status| &status.dependencies)
}
