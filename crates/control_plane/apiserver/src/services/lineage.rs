//! Gives [`api::lineage`] the attempts of a name, from the watch cache, the history's index and the CronJobs' records.

use std::collections::HashMap;

use api::lineage::{self, Attempt, Resolver};
use api::meta::Object;
use api::repair::code;
use api::{job_record, retry};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::job_record::index::Entry;
use proto::batch_v1::{CronJob, CronJobRun, Job, JobLineage};
use proto::raftsman_v1::Outdated;

use super::history;
use crate::registry::Registry;

/// Why the latest success of this Job and its retries is outdated. `None` also if the caller may not get all Jobs of the namespace.
pub(crate) fn outdated(registry: &Registry, ctx: &RequestContext, job: &Job) -> Option<Outdated> {
    if !history::may_get(registry, &ctx.identity, job.namespace(), "") {
        return None;
    }
    let cron_job = job_record::cron_job(job).unwrap_or_default();
    threads::in_place(|| resolver(registry, job.namespace()).outdated(retry::known_as(job), cron_job))
}

/// The caller has authorized `get jobs`.
pub(super) fn resolver<'a>(registry: &'a Registry, namespace: &'a str) -> Resolver<'a> {
    let namespace_uid = registry.namespace_uid(namespace).unwrap_or_default();
    let mut records = HashMap::new();
    let resolver = Resolver::new(namespace, move |name, cron_job| {
        // The cache comes first: a Job that is deleted in between is then in both, instead of in neither.
        let mut live = job_lookup::live_retries(&registry.caches, namespace, name);
        live.extend(registry.cached(job_lookup::jobs(namespace, name)).and_then(|job| job.decode().downcast::<Job>()));
        live.retain(|job| !retry::is_name_reused(job));
        live.sort_by_key(retry::order);
        let mut attempts = recorded(registry, &namespace_uid, name);
        for attempt in live.iter().filter_map(Attempt::of) {
            match attempts.iter_mut().find(|recorded| recorded.lineage.uid == attempt.lineage.uid) {
                Some(recorded) => recorded.lineage = attempt.lineage,
                None => attempts.push(attempt),
            }
        }
        let runs = records.entry(cron_job.to_owned()).or_insert_with(|| runs(registry, namespace, cron_job));
        if let Some(run) = runs.get(name) {
            lineage::add_record(&mut attempts, cron_job, run);
        }
        attempts
    });
    resolver.renewing_with(move |attempt, cron_job| {
        takes_template(registry, namespace, attempt, cron_job).unwrap_or_default()
    })
}

/// Whether an outdated attempt is renewed with `--latest`. `None` if it or its CronJob is not known.
fn takes_template(registry: &Registry, namespace: &str, attempt: &Attempt, cron_job: &str) -> Option<bool> {
    let cached = registry.cached(Target { resource: resource_of::<CronJob>(), namespace, name: cron_job })?;
    let cron_job = cached.decode().downcast::<CronJob>()?;
    let uid = attempt.lineage.uid.as_str();
    if let Some(live) = registry.cached(job_lookup::jobs(namespace, &attempt.job)).filter(|live| live.uid() == uid) {
        let job = live.decode().downcast::<Job>()?;
        return Some(code::renews_with_template(
            &cron_job,
            retry::known_as(&job),
            &code::version(&job),
            code::changes(&job),
        ));
    }
    let entry = registry.history.index().namespace(&registry.namespace_uid(namespace)?)?.records.get(uid)?.clone();
    Some(code::renews_with_template(&cron_job, entry.known_as(), &entry.code, &entry.changes))
}

fn recorded(registry: &Registry, namespace_uid: &str, name: &str) -> Vec<Attempt> {
    let (index, cutoff) = (registry.history.index(), registry.history.cutoff(registry.now()));
    let entries = index.namespace(namespace_uid).into_iter().flat_map(|all| all.attempts(name));
    let mut entries: Vec<&Entry> = entries.filter(|entry| entry.end >= cutoff).map(|entry| &**entry).collect();
    // A retry of an earlier Job of the name replaces no result of the newer one, even if it ends later.
    entries.retain(|entry| !entry.is_name_reused);
    entries.sort();
    let attempt = |entry: &Entry| Attempt {
        job: entry.name.to_string(),
        verdict: entry.verdict,
        end: Some(entry.end),
        lineage: JobLineage { uid: entry.uid.to_string(), ..entry.lineage.as_deref().cloned().unwrap_or_default() },
        recorded_by: None,
    };
    entries.into_iter().map(attempt).collect()
}

fn runs(registry: &Registry, namespace: &str, name: &str) -> HashMap<String, CronJobRun> {
    let cached = registry.cached(Target { resource: resource_of::<CronJob>(), namespace, name });
    let status = cached.and_then(|cron_job| cron_job.decode().downcast::<CronJob>()?.status);
    status.unwrap_or_default().runs.into_iter().map(|run| (run.name.clone(), run)).collect()
}
