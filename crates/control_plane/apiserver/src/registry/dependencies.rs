//! Dependencies between Jobs: no cycle gets in, and a Job that others wait for does not go unseen.
//!
//! ```text
//!  create b (dependsOn a)      conditions: guard(ns) == seen      writes: b, guard(ns), a + finalizer raftsman.io/dependents
//!  create a (b waits for it)   conditions: guard(ns) == seen      writes: a, with that finalizer if the cache knows b
//!  retry a and b               conditions: guard(ns) == seen      writes: a-r1 with that finalizer, b-r1, guard(ns)
//! ```
//!
//! Two API servers that each see half of a cycle both write the guard: one of them loses, looks again, and sees the whole.

use std::cell::LazyCell;
use std::collections::HashSet;

use api::field::{Error, Path};
use api::job_state::{JobState, other_manager};
use api::kind::Kind;
use api::time::Instant;
use api::{cron_run, dependency, retry, status};
use apiserver_core::model::keys;
use apiserver_core::model::object::{AnyObject, Object};
use apiserver_core::model::resource::{self, Target};
use apiserver_core::storage::commit::{Change, Condition};
use apiserver_core::storage::handles::cache_key;
use bytes::Bytes;
use proto::batch_v1::{CronJob, Job};

use super::prepare::{Prepared, put};
use super::{Registry, StatusError};

/// So many of the Jobs that a new one waits for are held with its creation, for a transaction has an end. The Job controller holds
/// the others when it looks at them.
const HELD_AT_ONCE: usize = 64;

impl Registry {
    /// Checks and guards the dependencies of a Job that is created or changed.
    pub(super) fn with_dependencies(
        &self,
        target: Target<'_>,
        old: Option<&dyn Object>,
        prepared: &mut Prepared,
    ) -> Result<(), StatusError> {
        if let Some(cron_job) = prepared.object.downcast_ref::<CronJob>() {
            let names = cron_job.awaits();
            prepared.needs_fresh |= !names.is_empty();
            return self.require_no_cycle(target, &names, "spec.jobTemplate.spec.dependsOn");
        }
        let Some(job) = prepared.object.downcast_ref::<Job>() else { return Ok(()) };
        let (names, is_ours) = (dependency::awaited(job), is_ours(job));
        let before = old.and_then(|old| old.downcast_ref::<Job>()).map(dependency::awaited).unwrap_or_default();
        // Others wait for a retry by the name of the first try.
        let known_as = retry::known_as(job).to_string();
        let known_as = Target { name: &known_as, ..target };
        let guard = keys::guard(target.namespace);
        let seen = self.caches.side.revision(&guard);
        if old.is_none() {
            prepared.conditions.push(Condition { key: guard.clone(), revision: seen });
            if is_ours && self.caches.kind(target.resource).is_awaited(&cache_key(known_as)) {
                api::meta::add_finalizer(prepared.object.metadata_mut(), dependency::FINALIZER);
            }
        }
        if names == before || names.is_empty() {
            return Ok(());
        }
        prepared.needs_fresh = true;
        self.require_no_cycle(known_as, &names, "spec.dependsOn")?;
        let new: Vec<&str> = names.iter().filter(|name| !before.contains(name)).map(String::as_str).collect();
        self.require_no_retry(target, &new)?;
        if !prepared.conditions.iter().any(|condition| condition.key == guard) {
            prepared.conditions.push(Condition { key: guard.clone(), revision: seen });
        }
        prepared.changes.push(Change::Put { key: guard, value: Bytes::new(), lease: 0 });
        for name in new.into_iter().take(HELD_AT_ONCE) {
            let first = Target { name, ..target };
            let retries = self.caches.kind(target.resource).retries(&cache_key(first));
            let unfinished = retries.iter().filter(|retry| retry.finished().is_none()).map(|retry| retry.name());
            for name in std::iter::once(name).chain(unfinished).take(HELD_AT_ONCE - prepared.holds.len()) {
                self.hold_parent(Target { name, ..target }, prepared);
            }
        }
        Ok(())
    }

    /// Gives a new manual run its scheduled time, and a Job's dependencies on runs of CronJobs the names of these runs.
    pub(super) fn name_runs(&self, target: Target<'_>, old: Option<&dyn Object>, now: Instant, new: &mut dyn Object) {
        let Some(job) = new.downcast_mut::<Job>() else { return };
        let cron_job = |name: &str| {
            let resource = resource::find("batch", "v1", "cronjobs").expect("CronJobs are served");
            self.cached(Target { resource, name, ..target })?.decode().downcast::<CronJob>()
        };
        let scheduled = cron_run::scheduled_time(job);
        let manual_runs = LazyCell::new(|| self.manual_runs(target));
        dependency::name_runs(job, old.and_then(|old| old.downcast_ref()), |name| {
            let cron_job = cron_job(name);
            // A scheduled run belongs with scheduled runs, whatever users have tried out in between.
            let manual = cron_job.as_ref().filter(|_| scheduled.is_none());
            let manual = manual.and_then(|cron_job| cron_run::latest_manual(cron_job, &manual_runs, now));
            manual.unwrap_or_else(|| cron_run::latest(name, cron_job.as_ref(), scheduled.unwrap_or(now)))
        });
        if old.is_none() && scheduled.is_none() && cron_run::is_manual(job) {
            let owner = api::meta::Object::controller(job).and_then(|owner| cron_job(&owner.name));
            cron_run::stamp(job, &owner.unwrap_or_default(), now);
        }
    }

    /// The manual runs in the target's namespace. Only Jobs whose bytes contain the annotation are decoded.
    fn manual_runs(&self, target: Target<'_>) -> Vec<Job> {
        let jobs = self.caches.kind(target.resource).view(target.namespace, 0).objects;
        let marked = jobs.iter().filter(|job| job.is_cron_run && job.mentions(cron_run::INSTANTIATE));
        marked.filter_map(|job| job.decode().downcast::<Job>()).filter(cron_run::is_manual).collect()
    }

    /// `at`: the field that names them.
    fn require_no_cycle(&self, target: Target<'_>, names: &[String], at: &str) -> Result<(), StatusError> {
        let awaited = |name: &str| {
            let other = self.cached(Target { name, ..target });
            other.map(|other| other.awaits().to_vec()).unwrap_or_default()
        };
        match dependency::cycle(target.name, names, awaited) {
            Some(cycle) => {
                let error = dependency::cycle_error(&Path::new(at), &cycle);
                Err(status::invalid(target.resource.info, target.name, &[error]))
            }
            None => Ok(()),
        }
    }

    /// Refuses the names of retries. Who waits for a Job knows it by the name of its first try, and would not hear how a retry ends.
    fn require_no_retry(&self, target: Target<'_>, names: &[&str]) -> Result<(), StatusError> {
        let retry = names.iter().copied().find_map(|name| {
            let job = self.cached(Target { name, ..target })?.decode().downcast::<Job>()?;
            let first = retry::known_as(&job);
            (first != name).then(|| {
                let detail =
                    format!("is a retry of {first}; depend on {first} instead, which resolves to its latest retry");
                Error::invalid(&Path::new("spec.dependsOn"), name, &detail)
            })
        });
        retry.map_or(Ok(()), |error| Err(status::invalid(target.resource.info, target.name, &[error])))
    }

    /// Puts the finalizer on a parent that exists and has not ended.
    fn hold_parent(&self, parent: Target<'_>, prepared: &mut Prepared) {
        let Some(current) = self.cached(parent) else { return };
        let mut object: AnyObject = current.decode();
        let lives = |job: &Job| is_ours(job) && !JobState::of(job).is_finished();
        let lives = object.downcast_ref::<Job>().is_some_and(lives);
        let deleting = object.metadata().deletion_timestamp.is_some();
        if !lives || deleting || !api::meta::add_finalizer(object.metadata_mut(), dependency::FINALIZER) {
            return;
        }
        object.metadata_mut().resource_version.clear();
        let key = keys::object(parent.resource, parent.namespace, parent.name);
        prepared.conditions.push(Condition { key, revision: current.revision() });
        prepared.holds.push(put(parent.resource, parent.namespace, parent.name, &object));
    }
}

/// Puts the finalizer on those of the new `jobs` that others of them wait for.
pub(super) fn hold_parents_among(jobs: &mut [Job]) {
    let awaited: HashSet<String> = jobs.iter().flat_map(dependency::awaited).collect();
    for job in jobs.iter_mut().filter(|job| is_ours(job) && awaited.contains(retry::known_as(job))) {
        api::meta::add_finalizer(job.metadata.get_or_insert_default(), dependency::FINALIZER);
    }
}

/// Whether our Job controller runs it. It leaves other Jobs alone, and would never take the finalizer off.
fn is_ours(job: &Job) -> bool {
    job.spec.as_ref().is_none_or(|spec| other_manager(spec).is_none())
}
