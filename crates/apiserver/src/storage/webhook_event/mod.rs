//! Turns writes of Jobs and CronJobs into webhook events.
//!
//! Each function returns at most one small write to the outbox, which the registry adds to the Commit that stores the fact. It
//! has no condition, and its key is derived from the written object, so it cannot make that Commit fail. `webhooks` delivers it.

mod config;
mod event;
mod finished;
#[cfg(test)]
pub(crate) mod fixtures;
mod missed;

use std::collections::BTreeMap;

use api::job_state::JobState;
use api::kind::Kind;
use api::meta::{self, Object};
use api::time::{self, Instant};
use api::{job_record, retry};
use proto::batch_v1::{CronJob, Job};

pub(crate) use config::{CONFIG, Format, Settings, Webhook};
pub(crate) use event::{Details, Entry, Event, EventType, OUTBOX};
pub(crate) use missed::CONCURRENCY_LIMIT;

use crate::storage::cache::{Caches, KindCache};
use crate::storage::commit::Change;

/// The name of a retry starts with at least this many bytes of the original Job's name.
const RETRY_PREFIX: usize = 40;

/// The event of the write that makes a Job Complete or Failed. `recorded` returns the result in the history for the name of
/// another Job in its namespace.
pub(crate) fn job_finished(
    caches: &Caches,
    job: &Job,
    recorded: &dyn Fn(&str) -> Option<&'static str>,
    now: Instant,
) -> Option<Change> {
    let is_failed = JobState::of(job) == JobState::Failed;
    let owner = job.controller().filter(|owner| owner.kind == CronJob::INFO.kind);
    if !(is_failed || owner.is_some() || finished::is_retry(job)) || !has_webhooks(caches) {
        return None;
    }
    let cron_job = owner.and_then(|owner| {
        cached::<CronJob>(caches, job.namespace(), &owner.name).filter(|cron_job| cron_job.uid() == owner.uid)
    });
    let event = if is_failed {
        finished::failed(job, cron_job.as_ref(), now)?
    } else {
        let find = |name: &str| cached::<Job>(caches, job.namespace(), name);
        let result = |name: &str| find(name).map_or_else(|| recorded(name), |other| job_record::result(&other));
        let previous = match previous_attempt(caches, job) {
            Some(previous) => job_record::result(&previous),
            None => recorded(retry::known_as(job)).filter(|_| retry::order(job).1 == 1),
        };
        finished::recovered(job, cron_job.as_ref(), previous, &finished::Others { find: &find, result: &result }, now)?
    };
    let mut labels = cron_job.map(|cron_job| cron_job.meta().labels.clone()).unwrap_or_default();
    labels.extend(job.meta().labels.clone());
    enqueue(caches, event, job.uid(), &labels)
}

/// The event of a write that gives up scheduled times of a CronJob. Status updates may lack the spec.
pub(crate) fn cron_job_updated(caches: &Caches, old: &CronJob, new: &CronJob, now: Instant) -> Option<Change> {
    if missed::increase(old, new) == (0, 0) || !has_webhooks(caches) {
        return None;
    }
    let spec = old.spec.clone().or_else(|| cached::<CronJob>(caches, old.namespace(), old.name())?.spec);
    let old = CronJob { spec, metadata: old.metadata.clone(), status: old.status.clone() };
    enqueue(caches, missed::event(&old, new, now)?, old.uid(), &cron_job_labels(&old))
}

/// Records when a CronJob is resumed, so that the times of its suspension cause no events. Webhooks exist only from cluster
/// version 2 on, which the field needs too.
pub(crate) fn note_resume(
    caches: &Caches,
    new: &mut (dyn crate::model::object::Object + 'static),
    old: &(dyn crate::model::object::Object + 'static),
    now: Instant,
) {
    if let (Some(new), Some(old)) = (new.downcast_mut::<CronJob>(), old.downcast_ref::<CronJob>())
        && is_suspended(old)
        && !is_suspended(new)
        && has_webhooks(caches)
    {
        new.status.get_or_insert_default().resumed_time = Some(time::to_time(now));
    }
}

pub(crate) fn is_suspended(cron_job: &CronJob) -> bool {
    cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true))
}

pub(crate) fn resumed_at(cron_job: &CronJob) -> Option<Instant> {
    time::opt(&cron_job.status.as_ref()?.resumed_time)
}

pub(crate) fn has_webhooks(caches: &Caches) -> bool {
    !caches.side.values(CONFIG).is_empty()
}

/// The labels that a selector sees: the CronJob's own, and those that its Jobs get.
pub(crate) fn cron_job_labels(cron_job: &CronJob) -> BTreeMap<String, String> {
    let template = cron_job.spec.as_ref().and_then(|spec| spec.job_template.as_ref()?.metadata.as_ref());
    let mut labels = cron_job.meta().labels.clone();
    labels.extend(template.map(|template| template.labels.clone()).unwrap_or_default());
    labels
}

pub(crate) fn cache_of<K: Kind>(caches: &Caches) -> &KindCache {
    let resource = crate::model::strategy::resources().iter().find(|resource| resource.info.kind == K::INFO.kind);
    caches.kind(resource.expect("Jobs and CronJobs are served"))
}

pub(crate) fn cached<K: Kind>(caches: &Caches, namespace: &str, name: &str) -> Option<K> {
    cache_of::<K>(caches).get(&meta::key_of(namespace, name))?.decode().downcast()
}

/// The attempt before this retry, if it still exists.
fn previous_attempt(caches: &Caches, job: &Job) -> Option<Job> {
    if !finished::is_retry(job) {
        return None;
    }
    let (original, mut attempts) = (retry::known_as(job), Vec::new());
    cache_of::<Job>(caches).any(job.namespace(), |other| {
        if other.name().starts_with(meta::cut(original, RETRY_PREFIX)) && other.name() != job.name() {
            let other = other.decode_apart().0.downcast::<Job>();
            attempts.extend(other.filter(|other| retry::known_as(other) == original));
        }
        false
    });
    attempts.into_iter().max_by_key(retry::order)
}

fn enqueue(caches: &Caches, event: Event, source_uid: &str, labels: &BTreeMap<String, String>) -> Option<Change> {
    let webhooks = caches.side.values(CONFIG);
    let webhooks = webhooks.iter().filter_map(|value| serde_json::from_slice::<Webhook>(value).ok());
    let wanted = webhooks.filter(|webhook| webhook.settings.wants(event.r#type, &event.data.namespace, labels));
    let receivers: Vec<String> = wanted.map(|webhook| webhook.uid).collect();
    (!receivers.is_empty()).then(|| Entry { receivers, event: &event }.put(&event.key(source_uid)))
}
