//! The attempts of the runs of CronJobs, from the watch cache and the history's index.

use std::collections::HashMap;

use api::cron_backfill::progress::{Attempt, Attempts, LABEL, LAST_LABEL};
use api::meta::Object;
use api::retry;
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::job_record::index::Entry;
use proto::batch_v1::Job;

use crate::registry::Registry;

/// `jobs` are those of the namespace. Records are left out if the caller may not get Jobs.
pub(crate) fn attempts(registry: &Registry, ctx: &RequestContext, namespace: &str, jobs: &[Job]) -> Attempts {
    let mut live: HashMap<&str, &Job> = jobs.iter().map(|job| (job.uid(), job)).collect();
    let uid = registry.namespace_uid(namespace).filter(|_| super::may_get(registry, &ctx.identity, namespace, ""));
    let cutoff = registry.history.cutoff(registry.now());
    let entries: Vec<_> = {
        let index = registry.history.index();
        let runs = uid.and_then(|uid| index.namespace(&uid)).into_iter().flat_map(|all| all.runs.values().flatten());
        runs.filter(|entry| entry.end >= cutoff && !entry.is_name_reused).cloned().collect()
    };
    let mut all = Vec::new();
    for entry in &entries {
        // Records of earlier releases have no version of the code.
        all.extend(live.remove(&*entry.uid).map_or_else(|| Some(recorded(entry)), |job| Attempt::of(job, ctx.now)));
    }
    let mut unrecorded = Vec::from_iter(live.into_values().filter(|job| !retry::is_name_reused(job)));
    unrecorded.sort_by_key(|job| retry::order(job));
    all.extend(unrecorded.into_iter().filter_map(|job| Attempt::of(job, ctx.now)));
    Attempts::new(all)
}

fn recorded(entry: &Entry) -> Attempt {
    let backfill = entry.labels.iter().find(|(key, _)| key == LABEL);
    Attempt {
        job: entry.name.to_string(),
        run: entry.known_as().to_owned(),
        cron_job: entry.cron_job.to_string(),
        scheduled: entry.scheduled,
        created: entry.created,
        ended: Some(entry.end),
        verdict: entry.verdict,
        code: entry.code.to_string(),
        changes: entry.changes.to_vec(),
        backfill: backfill.map(|(_, name)| name.clone()).unwrap_or_default(),
        is_last: entry.labels.iter().any(|(key, _)| key == LAST_LABEL),
    }
}
