//! What a failure blocks: the Jobs and CronJobs that need it to succeed, directly or through others.

use std::collections::{BTreeSet, HashMap, VecDeque};

use api::kind::Kind;
use api::meta::{self, Object};
use api::{cron_run, dependency, retry, verdict};
use apiserver_core::storage::cache::{CachedObject, Caches};
use proto::batch_v1::{CronJob, Job};

use super::cache_of;
use super::event::{Blocked, Details, NAMES_MAX};

/// Jobs that are counted for a root cause.
const COUNTED_MAX: usize = 1000;

/// What a failure blocks. For a Job that is blocked itself, [`with_root`] adds the Jobs later, if its event is sent at all.
pub(super) fn by(caches: &Caches, job: &Job, cron_job: Option<&CronJob>) -> Blocked {
    let roots = [retry::known_as(job)];
    let roots = if verdict::root_cause(job).is_some() { &[][..] } else { &roots };
    // A manual run has no bearing on the scheduled runs of other CronJobs.
    let is_scheduled = cron_run::time_in(retry::known_as(job)) == verdict::scheduled_time(job);
    Blocked {
        jobs: downstream(caches, job.namespace(), roots, COUNTED_MAX, needs),
        cron_jobs: cron_job.filter(|_| is_scheduled).map(|cron_job| cron_jobs(caches, cron_job)).unwrap_or_default(),
    }
}

/// Adds to the event of a blocked Job the others that its root cause has made fail, or will. This scans the namespace.
pub fn with_root(caches: &Caches, data: Details) -> Details {
    let Some(root) = data.root_cause.as_ref().filter(|root| !root.job.is_empty()) else { return data };
    let objects = cache_of::<Job>(caches).view(&data.namespace, 0).objects;
    let marked = objects.iter().filter(|job| job.mentions(&root.job));
    let has_root = |job: &Job| verdict::root_cause(job).is_some_and(|it| it.job == root.job && it.uid == root.job_uid);
    let failed = marked.filter_map(|job| job.decode().downcast::<Job>()).filter(has_root).take(COUNTED_MAX);
    let mut jobs: Vec<String> = failed.map(|job| job.name().to_owned()).collect();
    let roots: Vec<&str> = jobs.iter().chain([&root.job, &data.job]).map(String::as_str).collect();
    let waiting = downstream(caches, &data.namespace, &roots, COUNTED_MAX - jobs.len(), needs);
    jobs.extend(waiting);
    jobs.retain(|name| *name != data.job);
    let cron_jobs = data.blocked_cron_jobs.clone();
    data.blocking(Blocked { jobs, cron_jobs })
}

fn needs(job: &Job, name: &str) -> Option<String> {
    let is_needed = dependency::of(job).iter().any(|on| on.name == name && dependency::needs_success(on));
    is_needed.then(|| retry::known_as(job).to_owned())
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
