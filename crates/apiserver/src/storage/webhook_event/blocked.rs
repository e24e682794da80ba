//! What a failure blocks: the Jobs and CronJobs that need it to succeed, directly or through others.

use std::collections::{BTreeSet, HashMap, VecDeque};

use api::kind::Kind;
use api::meta::{self, Object};
use api::verdict::{self, Verdict};
use api::{cron_run, dependency, retry};
use proto::batch_v1::{CronJob, Job};

use super::cache_of;
use super::event::{Blocked, NAMES_MAX};
use crate::storage::cache::{CachedObject, Caches};

/// Jobs that are counted for a root cause.
const COUNTED_MAX: usize = 1000;

/// For a Job that is blocked itself, this also has the others that wait for its root cause.
pub(super) fn by(caches: &Caches, job: &Job, cron_job: Option<&CronJob>) -> Blocked {
    let root = verdict::root_cause(job);
    let names: Vec<&str> = [retry::known_as(job)].into_iter().chain(root.map(|root| root.job.as_str())).collect();
    // Every Job of a long chain gets here, and mostly its event is not sent.
    let limit = if Verdict::ended(job) == Some(Verdict::Blocked) { NAMES_MAX } else { COUNTED_MAX };
    let needs = |other: &Job, name: &str| {
        let is_needed = dependency::of(other).iter().any(|on| on.name == name && dependency::needs_success(on));
        is_needed.then(|| retry::known_as(other).to_owned())
    };
    // A manual run has no bearing on the scheduled runs of other CronJobs.
    let is_scheduled = cron_run::time_in(retry::known_as(job)) == verdict::scheduled_time(job);
    Blocked {
        jobs: downstream(caches, job.namespace(), &names, limit, needs),
        cron_jobs: cron_job.filter(|_| is_scheduled).map(|cron_job| cron_jobs(caches, cron_job)).unwrap_or_default(),
    }
}

/// Their Jobs for the same night may not exist yet.
pub(super) fn cron_jobs(caches: &Caches, cron_job: &CronJob) -> Vec<String> {
    let needs = |other: &CronJob, name: &str| {
        let mut dependencies = dependency::of_template(other).into_iter();
        dependencies.any(|on| on.cron_job == name && dependency::needs_success(&on)).then(|| other.name().to_owned())
    };
    downstream(caches, cron_job.namespace(), &[cron_job.name()], NAMES_MAX, needs)
}

/// The names of up to `limit` objects that wait for `roots`, the nearest first. If an object needs the success of a name, `needs`
/// returns the name by which others wait for that object.
fn downstream<K: Kind>(
    caches: &Caches,
    namespace: &str,
    roots: &[&str],
    limit: usize,
    needs: impl Fn(&K, &str) -> Option<String>,
) -> Vec<String> {
    let cache = cache_of::<K>(caches);
    if !roots.iter().any(|root| cache.is_awaited(&meta::key_of(namespace, root))) {
        return Vec::new();
    }
    let (objects, mut waiting) = (cache.view(namespace, 0).objects, HashMap::<&str, Vec<&CachedObject>>::new());
    for object in &objects {
        object.awaits().iter().for_each(|name| waiting.entry(name).or_default().push(object));
    }
    let mut next: VecDeque<String> = roots.iter().map(|root| (*root).to_owned()).collect();
    let (mut seen, mut found) = (next.iter().cloned().collect::<BTreeSet<_>>(), Vec::new());
    while let Some(name) = next.pop_front() {
        for object in waiting.get(name.as_str()).into_iter().flatten() {
            if found.len() == limit {
                return found;
            }
            let known_as = object.decode().downcast::<K>().and_then(|object| needs(&object, &name));
            if let Some(known_as) = known_as.filter(|known_as| seen.insert(known_as.clone())) {
                found.push(object.name().to_owned());
                next.push_back(known_as);
            }
        }
    }
    found
}
