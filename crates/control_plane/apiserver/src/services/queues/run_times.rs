//! How long earlier runs of a Job took, from the index of the history.

use std::collections::HashMap;
use std::sync::Arc;

use api::job_record;
use api::meta::Object;
use api::time::Instant;
use apiserver_core::storage::job_record::index::Entry;
use apiserver_core::storage::job_record::write::template_hash;
use proto::batch_v1::Job;

use crate::registry::Registry;

/// The latest successful runs that are considered.
const RUNS_MAX: usize = 10;

/// Seconds, in ascending order.
pub(super) type Runs = Arc<[i64]>;

#[derive(Default)]
struct OfNamespace {
    by_cron_job: HashMap<String, Runs>,
    by_template: HashMap<String, Runs>,
}

pub(super) struct RunTimes<'a> {
    registry: &'a Registry,
    now: Instant,
    namespaces: HashMap<String, OfNamespace>,
}

impl<'a> RunTimes<'a> {
    pub fn new(registry: &'a Registry, now: Instant) -> RunTimes<'a> {
        RunTimes { registry, now, namespaces: HashMap::new() }
    }

    /// The runs of the Job's CronJob, or else those of Jobs with the same spec.
    pub fn of(&mut self, job: &Job) -> Runs {
        let (registry, now) = (self.registry, self.now);
        let known =
            self.namespaces.entry(job.namespace().to_owned()).or_insert_with_key(|name| read(registry, name, now));
        let of_template = || {
            let template = job_record::split(job, now, job_record::TEMPLATE_MAX).1?;
            known.by_template.get(&template_hash(&template))
        };
        let of_cron_job = job_record::cron_job(job).and_then(|name| known.by_cron_job.get(name));
        let runs = if of_cron_job.is_some() || known.by_template.is_empty() { of_cron_job } else { of_template() };
        runs.cloned().unwrap_or_default()
    }
}

fn read(registry: &Registry, namespace: &str, now: Instant) -> OfNamespace {
    let (uid, cutoff) = (registry.namespace_uid(namespace), registry.history.cutoff(now));
    let index = registry.history.index();
    let records = uid.and_then(|uid| index.namespace(&uid)).into_iter().flat_map(|known| known.records.values());
    // A retry skips the work that had succeeded.
    let is_usable =
        |run: &&Arc<Entry>| run.result == job_record::COMPLETE && run.end >= cutoff && run.retry_of.is_empty();
    let runs: Vec<Arc<Entry>> = records.filter(is_usable).cloned().collect();
    drop(index);
    OfNamespace {
        by_cron_job: latest(&runs, |run| Some(&*run.cron_job).filter(|name| !name.is_empty())),
        by_template: latest(&runs, |run| run.template.as_deref().map(job_record::overflow::spec_hash)),
    }
}

/// The latest runs of each group.
fn latest(runs: &[Arc<Entry>], group_of: impl Fn(&Entry) -> Option<&str>) -> HashMap<String, Runs> {
    let mut groups: HashMap<&str, Vec<(Instant, i64)>> = HashMap::new();
    for run in runs {
        if let (Some(group), Some(start)) = (group_of(run), run.start) {
            groups.entry(group).or_default().push((run.end, (run.end.timestamp() - start.timestamp()).max(1)));
        }
    }
    let newest = |(group, mut runs): (&str, Vec<(Instant, i64)>)| {
        runs.sort_unstable();
        let mut seconds: Vec<i64> = runs.iter().rev().take(RUNS_MAX).map(|(_, seconds)| *seconds).collect();
        seconds.sort_unstable();
        (group.to_owned(), Runs::from(seconds))
    };
    groups.into_iter().map(newest).collect()
}
