//! Finds the current attempts of upstream Jobs, live or recorded, for a retry and for `job why`.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use api::meta::Object;
use api::retry::{self, Current, Scope, roots};
use api::verdict::Verdict;
use api::{cron_records, dependency, job_record, job_state, upstream, why};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::job_record::index::Entry;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::JobExplanation;

use super::related;
use crate::registry::{Registry, StatusError};

/// The blocked ancestors whose dependencies one search follows.
const ANCESTORS_MAX: usize = 200;
/// The Jobs that a retry includes apart from its followers. A transaction has a limit.
const OTHERS_MAX: usize = 32;

/// The Jobs of one namespace, as far as a caller may get them.
pub(super) struct Lookup<'a> {
    registry: &'a Registry,
    ctx: &'a RequestContext,
    namespace: &'a str,
    live: HashMap<&'a str, Vec<&'a CachedObject>>,
}

impl<'a> Lookup<'a> {
    pub fn new(
        registry: &'a Registry,
        ctx: &'a RequestContext,
        namespace: &'a str,
        cached: &'a [Arc<CachedObject>],
    ) -> Self {
        Lookup { registry, ctx, namespace, live: threads::in_place(|| related::attempts(cached)) }
    }

    fn may(&self, verb: &'static str, name: &str, subresource: &'static str) -> bool {
        let target = Target { resource: resource_of::<Job>(), namespace: self.namespace, name };
        self.registry.authorizer.permit(&self.ctx.identity, verb, target, subresource).is_ok()
    }

    /// Adds the dependencies of `job` with these `names` to `current`, and what blocks those.
    pub async fn load(&self, job: &Job, names: Vec<String>, current: &mut Current) -> Result<(), StatusError> {
        let mut next = VecDeque::from([(job.clone(), names)]);
        for _ in 0..=ANCESTORS_MAX {
            let Some((dependent, names)) = next.pop_front() else { break };
            for name in names {
                if !current.contains_key(&name)
                    && let Some(parent) = self.attempt(&dependent, &name).await?
                {
                    next.extend(roots::is_blocked(&parent).then(|| (parent.clone(), roots::needed(&parent))));
                    current.insert(name, parent);
                }
            }
        }
        Ok(())
    }

    /// One attempt of a name, live or recorded.
    pub async fn by_uid(&self, name: &str, uid: &str) -> Result<Option<Job>, StatusError> {
        if let Some(live) = self.live.get(name).into_iter().flatten().find(|job| job.uid() == uid) {
            return Ok(live.decode().downcast::<Job>().filter(|job| self.may("get", job.name(), "")));
        }
        let namespace_uid = self.registry.namespace_uid(self.namespace).unwrap_or_default();
        let entry =
            self.registry.history.index().namespace(&namespace_uid).and_then(|all| all.records.get(uid).cloned());
        let Some(entry) = entry.filter(|entry| self.may("get", &entry.name, "")) else { return Ok(None) };
        Ok(self.registry.history.read_whole(&namespace_uid, &entry).await?.and_then(|record| record.job))
    }

    /// The attempt that a dependency of `dependent` on `name` means now.
    pub async fn attempt(&self, dependent: &Job, name: &str) -> Result<Option<Job>, StatusError> {
        let live = self.live.get(name).into_iter().flatten().filter(|job| self.may("get", job.name(), ""));
        let mut live: Vec<Job> = live.filter_map(|job| job.decode().downcast::<Job>()).collect();
        live.retain(|job| !retry::is_name_reused(job));
        let (namespace_uid, mut attempts) =
            (self.registry.namespace_uid(self.namespace).unwrap_or_default(), Vec::new());
        for entry in self.entries(&namespace_uid, dependent, name) {
            if live.iter().all(|job| job.uid() != &*entry.uid) && self.may("get", &entry.name, "") {
                let record = self.registry.history.read_whole(&namespace_uid, &entry).await?;
                attempts.extend(record.and_then(|record| {
                    let (is_cut, mut job) = (job_record::loses_progress(&record), record.job?);
                    job.status.get_or_insert_default().outputs_left_out += i32::from(is_cut);
                    Some(job)
                }));
            }
        }
        attempts.extend(live);
        Ok(roots::current(attempts).or_else(|| self.recalled(dependent, name)))
    }

    /// A stand-in for a successful run that only the status of its CronJob remembers.
    fn recalled(&self, dependent: &Job, name: &str) -> Option<Job> {
        let on = dependency::of(dependent).into_iter().find(|on| on.name == name && !self.live.contains_key(name))?;
        let target = Target { resource: resource_of::<CronJob>(), namespace: self.namespace, name: &on.cron_job };
        let cron_job = self.registry.cached(target)?.decode().downcast::<CronJob>()?;
        let mut job =
            cron_records::recall(&cron_job, name).filter(|job| Verdict::ended(job) == Some(Verdict::Succeeded))?;
        let status = job.status.as_mut()?;
        status.succeeded = 1;
        job.metadata.as_mut()?.uid.clone_from(&status.lineage.as_ref()?.uid);
        Some(job)
    }

    /// The latest record of a name, and the latest that was not cancelled.
    fn entries(&self, namespace_uid: &str, dependent: &Job, name: &str) -> BTreeSet<Arc<Entry>> {
        let (cutoff, index) = (self.registry.history.cutoff(self.ctx.now), self.registry.history.index());
        let decided_by = upstream::decided_by(upstream::recorded(dependent, name));
        // Otherwise a Job that was deleted before `dependent` existed belongs to an earlier use of the name.
        let counts = |entry: &&Arc<Entry>| {
            let is_remembered = entry.is_retired || !entry.cron_job.is_empty() || decided_by == Some(&entry.uid);
            let is_recent = Some(entry.end) >= dependent.created_at();
            entry.end >= cutoff && !entry.is_name_reused && (is_remembered || is_recent)
        };
        let all: Vec<_> =
            index.namespace(namespace_uid).into_iter().flat_map(|all| all.attempts(name)).filter(counts).collect();
        let decisive = all.iter().filter(|entry| entry.verdict != Verdict::Cancelled).max();
        decisive.into_iter().chain(all.iter().max()).map(|entry| Arc::clone(entry)).collect()
    }

    /// Adds the Jobs that would block a follower of `start` again to `scope.others`, and to `jobs` if they are deleted.
    /// Returns warnings about the followers for which that is not possible.
    pub async fn add_other_causes(
        &self,
        start: &Job,
        jobs: &mut Vec<Job>,
        scope: &mut Scope,
    ) -> Result<Vec<String>, StatusError> {
        let (mut chosen, blocked) = threads::in_place(|| roots::blocked_with(start, jobs, scope));
        let mut warnings = Vec::new();
        for job in blocked {
            self.load(&job, roots::needed(&job), &mut scope.upstream).await?;
            let (ancestry, is_chosen) = (roots::of(&job, &scope.upstream), chosen.contains(retry::known_as(&job)));
            let mut wanted = ancestry.unsuccessful;
            wanted.retain(|job| !chosen.contains(retry::known_as(job)));
            if !is_chosen && !ancestry.missing.is_empty() {
                continue;
            }
            let (mut found, mut obstacle) = (Vec::new(), None);
            for other in wanted {
                let has_room = scope.others.len() + found.len() < OTHERS_MAX;
                let Some(other) = self.retryable(other, scope).await?.filter(|_| has_room) else {
                    obstacle = Some(retry::known_as(other));
                    break;
                };
                found.push(other);
            }
            if let Some(other) = obstacle {
                let name = retry::known_as(&job);
                warnings.push(format!(
                    "{name} stays blocked by {other}, which this retry cannot include; retry that one too"
                ));
                continue;
            }
            for other in found.into_iter().filter(|other| retry::add_deleted(other, jobs).is_ok()) {
                chosen.insert(retry::known_as(&other).to_owned());
                scope.others.push(other);
            }
        }
        Ok(warnings)
    }

    /// The Job from which a retry continues, unless it needs a decision of the user or a permission.
    async fn retryable(&self, job: &Job, scope: &Scope) -> Result<Option<Job>, StatusError> {
        let is_ours = !job.is_deleting() && job.spec.as_ref().and_then(job_state::other_manager).is_none();
        if !is_ours || !Verdict::ended(job).is_some_and(Verdict::is_failure) || !self.may("create", job.name(), "retry")
        {
            return Ok(None);
        }
        if self.live.get(retry::known_as(job)).is_some_and(|all| all.iter().any(|live| live.uid() == job.uid())) {
            return Ok(Some(job.clone()));
        }
        let namespace_uid = self.registry.namespace_uid(self.namespace).unwrap_or_default();
        let Some(entry) = self.registry.history.entry(&namespace_uid, job.name(), job.uid(), self.ctx.now) else {
            return Ok(None);
        };
        Ok(self.registry.restore(self.ctx, (self.namespace, &namespace_uid), &entry, scope).await?.ok())
    }
}

impl Registry {
    /// Replaces the stored root cause and advice of a blocked Job with what blocks it now.
    pub(crate) async fn explain_blocked(
        &self,
        ctx: &RequestContext,
        job: &Job,
        explained: &mut JobExplanation,
    ) -> Result<(), StatusError> {
        if !roots::is_blocked(job) {
            return Ok(());
        }
        let cached = self.caches.kind(resource_of::<Job>()).view(job.namespace(), 0).objects;
        let (lookup, mut current) = (Lookup::new(self, ctx, job.namespace(), &cached), Current::new());
        // What an earlier attempt says is history.
        let latest = lookup.attempt(job, retry::known_as(job)).await?;
        if latest.is_none_or(|latest| latest.uid() == job.uid()) {
            lookup.load(job, roots::needed(job), &mut current).await?;
            why::set_root_causes(explained, job, &roots::of(job, &current).roots, ctx.now);
        }
        Ok(())
    }
}
