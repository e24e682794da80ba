//! Turns writes of Jobs and CronJobs into webhook events.
//!
//! Each event is one small write to the outbox, which the registry adds to the Commit that stores the fact. It has no condition,
//! and its key is derived from the written object, so it cannot make that Commit fail. `webhooks` delivers it, unless its root
//! cause has been reported.

mod blocked;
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
use api::verdict::Verdict;
use api::{cron_health, cron_records, cron_run, retry};
use apiserver_core::job_lookup;
use apiserver_core::storage::cache::{Caches, KindCache};
use apiserver_core::storage::commit::Change;
pub use blocked::with_root as blocked_with;
pub use config::{CONFIG, Format, Settings, Webhook};
pub use event::{Blocked, Details, Entry, Event, EventType, OUTBOX, Root, id};
pub use missed::given_up;
use proto::batch_v1::{CronJob, CronJobRun, Job};

/// An attempt of a Job that has ended.
pub struct Attempt {
    /// The store's revision at its end. End times cannot order attempts, as they come from different clocks.
    pub revision: i64,
    pub uid: String,
    pub name: String,
    pub verdict: Verdict,
}

/// Returns the attempts in the history for the name of a Job.
type Recorded<'a> = Box<dyn Fn(&str) -> Vec<Attempt> + 'a>;

/// What the events of a write are made from, beside the object.
pub struct Source<'a> {
    pub caches: &'a Caches,
    pub recorded: Recorded<'a>,
    pub now: Instant,
}

impl Source<'_> {
    /// The events of the write that finishes or replaces a Job.
    pub fn job_ended(&self, job: &Job) -> Vec<Change> {
        let webhooks = webhooks(self.caches);
        let verdict = Verdict::of(job, self.now);
        let reports_success = webhooks.iter().any(|it| it.settings.events.contains(&EventType::Succeeded));
        let may_recover = finished::is_retry(job);
        if webhooks.is_empty() || !(verdict.is_failure() || reports_success || may_recover) {
            return Vec::new();
        }
        let cron_job = owner(self.caches, job);
        // A dead man's switch must not take a trial or the repair of an old night for today's run.
        let is_current =
            || !cron_run::is_trial(job) && !cron_job.as_ref().is_some_and(|it| cron_run::is_for_earlier_time(it, job));
        let mut events = Vec::new();
        if verdict.is_failure() {
            let blocked = blocked::by(self.caches, job, cron_job.as_ref());
            events.push(finished::failed(job, cron_job.as_ref(), blocked, self.now));
        } else if verdict == Verdict::Succeeded && reports_success && is_current() {
            events.push(finished::succeeded(job, cron_job.as_ref(), self.now));
        }
        // The recovery of a CronJob's run is reported by the write that records it.
        if verdict.is_success() && may_recover && cron_job.is_none() && !retry::is_name_reused(job) {
            events.extend(finished::retry_recovered(job, self.earlier_attempts(job), self.now));
        }
        let labels = job_labels(job, cron_job.as_ref());
        events.iter().filter_map(|event| enqueue(&webhooks, event, job.uid(), &labels)).collect()
    }

    /// The events of a write that gives up scheduled times of a CronJob, or ends its failure. Its resourceVersion orders these
    /// writes, so each recovery is seen once. Status updates may lack the spec.
    pub fn cron_job_updated(&self, old: &CronJob, new: &CronJob) -> Vec<Change> {
        if !has_webhooks(self.caches) {
            return Vec::new();
        }
        let recovery = cron_health::recovery(runs(old), runs(new));
        if recovery.is_none() && given_up(old, new) == (0, 0) {
            return Vec::new();
        }
        let spec = old.spec.clone().or_else(|| cached::<CronJob>(self.caches, old.namespace(), old.name())?.spec);
        let old = &CronJob { spec, metadata: old.metadata.clone(), status: old.status.clone() };
        let (webhooks, labels) = (webhooks(self.caches), cron_job_labels(old));
        let missed = missed::event(old, new, self.now).and_then(|mut event| {
            event.data.blocked_cron_jobs = blocked::cron_jobs(self.caches, old);
            enqueue(&webhooks, &event, old.uid(), &labels)
        });
        let recovered = recovery.and_then(|recovery| {
            let job = latest_attempt(self.caches, old.namespace(), &recovery.run.name, None);
            let labels = job.as_ref().map_or(labels, |job| job_labels(job, Some(old)));
            let mut event = finished::run_recovered(old, &recovery, job.as_ref(), self.now);
            if event.data.was_blocked
                && let Some(success) = finished::previous_success(runs(old), runs(new), &recovery)
            {
                event.data.previous_success_time = cron_records::time_of(success).map(time::rfc3339);
                let finished =
                    time::opt(&success.finish_time).filter(|_| !finished::follows_backfill(runs(old), success));
                event.data.previous_success_finish_time = finished.map(time::rfc3339);
            }
            enqueue(&webhooks, &event, old.uid(), &labels)
        });
        missed.into_iter().chain(recovered).collect()
    }

    fn earlier_attempts(&self, job: &Job) -> Vec<Attempt> {
        let name = retry::known_as(job);
        let (first, retries) = attempts(self.caches, job.namespace(), name);
        let retries = retries.into_iter().filter(|job| !retry::is_name_reused(job));
        let recorded = (self.recorded)(name);
        // A record has the exact revision. A Job may have been written again since its end.
        let unrecorded = first.into_iter().chain(retries).filter(|job| recorded.iter().all(|it| it.uid != job.uid()));
        let ended = |job: Job| {
            let revision = job.resource_version().parse().ok()?;
            let verdict = Verdict::ended(&job)?;
            Some(Attempt { revision, uid: job.uid().to_owned(), name: job.name().to_owned(), verdict })
        };
        let finished = unrecorded.filter(|job| JobState::of(job).is_finished());
        let mut attempts: Vec<Attempt> = finished.filter_map(ended).collect();
        attempts.extend(recorded);
        attempts
    }
}

fn runs(cron_job: &CronJob) -> &[CronJobRun] {
    cron_job.status.as_ref().map_or(&[], |status| &status.runs)
}

/// The CronJob of a run.
fn owner(caches: &Caches, job: &Job) -> Option<CronJob> {
    let owner = job.controller().filter(|owner| owner.kind == CronJob::INFO.kind)?;
    cached::<CronJob>(caches, job.namespace(), &owner.name).filter(|cron_job| cron_job.uid() == owner.uid)
}

/// The labels that a selector sees: the Job's, and those of its CronJob.
pub(crate) fn job_labels(job: &Job, cron_job: Option<&CronJob>) -> BTreeMap<String, String> {
    let mut labels = cron_job.map(|cron_job| cron_job.meta().labels.clone()).unwrap_or_default();
    labels.extend(job.meta().labels.clone());
    labels
}

pub fn is_suspended(cron_job: &CronJob) -> bool {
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
    let resource =
        apiserver_core::model::strategy::resources().iter().find(|resource| resource.info.kind == K::INFO.kind);
    caches.kind(resource.expect("Jobs and CronJobs are served"))
}

pub fn cached<K: Kind>(caches: &Caches, namespace: &str, name: &str) -> Option<K> {
    cache_of::<K>(caches).get(&meta::key_of(namespace, name))?.decode().downcast()
}

/// The Job of this name, and its retries.
fn attempts(caches: &Caches, namespace: &str, name: &str) -> (Option<Job>, Vec<Job>) {
    (cached(caches, namespace, name), job_lookup::live_retries(caches, namespace, name))
}

/// The Job that a name means for a dependent Job that was created at `asked`.
pub fn latest_attempt(caches: &Caches, namespace: &str, name: &str, asked: Option<Instant>) -> Option<Job> {
    let (first, retries) = attempts(caches, namespace, name);
    retry::latest(first.map(Box::new), retries.into_iter().map(Box::new).collect(), asked).map(|job| *job)
}

fn webhooks(caches: &Caches) -> Vec<Webhook> {
    caches.side.values(CONFIG).iter().filter_map(|value| serde_json::from_slice(value).ok()).collect()
}

fn enqueue(webhooks: &[Webhook], event: &Event, source_uid: &str, labels: &BTreeMap<String, String>) -> Option<Change> {
    let wanted = webhooks.iter().filter(|webhook| webhook.settings.wants(event.r#type, &event.data.namespace, labels));
    let receivers: Vec<String> = wanted.map(|webhook| webhook.uid.clone()).collect();
    (!receivers.is_empty()).then(|| Entry { receivers, event }.put(&event.key(source_uid)))
}
