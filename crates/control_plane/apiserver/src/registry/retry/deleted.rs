//! The Jobs of a retry that exist only in the history.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::advice::Command;
use api::job_record::{self, COMPLETE};
use api::meta::Object;
use api::time::Instant;
use api::verdict::Verdict;
use api::{cron_run, retry, status};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::job_record::index::Entry;
use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job};
use proto::meta_v1::OwnerReference;
use proto::raftsman_v1::JobRecord;

use crate::registry::{Registry, StatusError};

/// The records that are searched for followers.
const SEARCHED_MAX: usize = 20_000;
/// The deleted followers that one retry brings back. A transaction has a limit.
const RESTORED_MAX: usize = 100;
/// The Jobs that a warning names.
const NAMED_MAX: usize = 5;
/// Allows for clocks that differ between servers.
const SKEW: TimeDelta = TimeDelta::minutes(1);

/// Why a deleted follower does not run again.
#[derive(Debug, thiserror::Error)]
pub(super) enum LeftOut {
    #[error("one retry restores at most {RESTORED_MAX} deleted Jobs")]
    TooMany,
    #[error("you may not read their records")]
    Forbidden,
    #[error("they were cancelled")]
    Cancelled,
    #[error("their CronJobs no longer exist")]
    Orphaned,
    #[error("their records are incomplete")]
    Incomplete,
}

impl Registry {
    /// The latest attempt of a deleted Job, from the history.
    pub(super) async fn recorded(
        &self,
        ctx: &RequestContext,
        target: Target<'_>,
        uid: &str,
        scope: &retry::Scope,
    ) -> Result<Job, StatusError> {
        let not_found = move || status::not_found(target.resource.info, target.name);
        let namespace_uid = self.namespace_uid(target.namespace).ok_or_else(not_found)?;
        let latest = self.latest_entry(&namespace_uid, target.name, uid, ctx.now).ok_or_else(not_found)?;
        let target = Target { name: &latest.name, ..target };
        self.permit(ctx, "get", target, "")?;
        if let Some(live) = self.cached(target).filter(|live| live.uid() == *latest.uid) {
            return Ok(live.decode().downcast::<Job>().unwrap_or_default());
        }
        let record = self.history.read_whole(&namespace_uid, &latest).await?.ok_or_else(not_found)?;
        let conflict = |why: String| status::conflict(target.resource.info, &latest.name, &why);
        let would_repeat = repeats_successes(&record, scope.rerun);
        let job = job_record::for_retry(record).map_err(conflict)?;
        if would_repeat {
            let command = Command::on("raftsman job retry", target.name, target.namespace).words("--rerun");
            return Err(conflict(format!(
                "it was deleted, and its record does not list all work that succeeded; to repeat the whole Job, run {command}"
            )));
        }
        Ok(self.without_gone_owners(job, scope))
    }

    pub(in crate::registry) fn latest_entry(
        &self,
        namespace_uid: &str,
        name: &str,
        uid: &str,
        now: Instant,
    ) -> Option<Arc<Entry>> {
        let named = self.history.entry(namespace_uid, name, uid, now)?;
        let index = self.history.index();
        let all = index.namespace(namespace_uid)?;
        // A UID, or the name of a retry, selects one of the Jobs that have had the first name.
        let is_selected = !uid.is_empty() || !named.retry_of.is_empty();
        Some(if is_selected { all.latest_continuation(&named) } else { all.latest_attempt(&named) }.clone())
    }

    /// Whether the name of the first attempt of `job` has since been used for another Job, which has a record.
    pub(super) fn has_newer_namesake(&self, job: &Job, now: Instant) -> bool {
        let namespace_uid = self.namespace_uid(job.namespace()).unwrap_or_default();
        let newest = self.history.entry(&namespace_uid, retry::known_as(job), "", now);
        newest.zip(retry::first_attempt_uid(job)).is_some_and(|(newest, first)| *newest.uid != *first)
    }

    /// The retired Job, or deleted run of a CronJob, that has blocked `job` and has not been repaired, so that it would block a retry too.
    pub(super) fn deleted_root_cause(&self, job: &Job, live: &HashSet<&str>, now: Instant) -> Option<String> {
        let root = job.status.as_ref()?.root_cause.as_ref()?;
        let latest = self.latest_entry(&self.namespace_uid(job.namespace())?, &root.job, "", now)?;
        let name = latest.known_as();
        let is_remembered = latest.is_retired || !root.cron_job.is_empty();
        (is_remembered && latest.result != COMPLETE && !live.contains(name)).then(|| name.to_owned())
    }

    /// Adds the deleted Jobs that run again with `start` to `jobs`. Returns warnings about those that are left out.
    pub(super) async fn restore_followers(
        &self,
        ctx: &RequestContext,
        start: &Job,
        live: &HashSet<&str>,
        jobs: &mut Vec<Job>,
        scope: &retry::Scope,
    ) -> Result<Vec<String>, StatusError> {
        let Some(namespace_uid) = self.namespace_uid(start.namespace()).map(Arc::<str>::from) else {
            return Ok(Vec::new());
        };
        let mut entries = threads::in_place(|| self.candidates(&namespace_uid, start, live, ctx.now));
        let restored: HashSet<&str> = retry::by_name(jobs.iter()).into_keys().collect();
        entries.retain(|entry| !restored.contains(entry.known_as()));
        let mut warnings = Vec::new();
        if entries.len() > SEARCHED_MAX {
            entries.truncate(SEARCHED_MAX);
            warnings.push(format!("only {SEARCHED_MAX} records of the history were searched for deleted dependents"));
        }
        let located: Vec<_> = entries.iter().map(|entry| (namespace_uid.clone(), entry.clone())).collect();
        let deleted: Vec<Job> = self.history.read(&located).await?.into_iter().filter_map(|it| it.job).collect();
        let followers = threads::in_place(|| retry::repeated(start, jobs, &deleted, scope));
        let entries: HashMap<&str, &Entry> = entries.iter().map(|entry| (&*entry.uid, &**entry)).collect();
        let followers: Vec<&Entry> = followers.iter().filter_map(|job| entries.get(job.uid()).copied()).collect();
        let mut left_out: Vec<(String, Vec<&str>)> = Vec::new();
        for (position, entry) in followers.into_iter().enumerate() {
            let restored = match position {
                ..RESTORED_MAX => self.restore(ctx, (start.namespace(), &namespace_uid), entry, scope).await?,
                _ => Err(LeftOut::TooMany),
            };
            match restored.map_err(|why| why.to_string()) {
                Ok(job) => jobs.push(job),
                Err(why) => match left_out.iter_mut().find(|(known, _)| *known == why) {
                    Some((_, names)) => names.push(&entry.name),
                    None => left_out.push((why, vec![&entry.name])),
                },
            }
        }
        warnings.extend(left_out.into_iter().map(|(why, names)| {
            let (count, named) = (names.len(), names[..names.len().min(NAMED_MAX)].join(", "));
            let more = if count > NAMED_MAX { format!(" and {} more", count - NAMED_MAX) } else { String::new() };
            format!("these deleted dependents, and what follows them, are not run again, because {why}: {named}{more}")
        }));
        Ok(warnings)
    }

    /// The newest record of each name that has no Job and may follow `start`, the most likely first.
    fn candidates(&self, namespace_uid: &str, start: &Job, live: &HashSet<&str>, now: Instant) -> Vec<Arc<Entry>> {
        let cron_jobs = self.caches.kind(resource_of::<CronJob>()).view(start.namespace(), 0).objects;
        let cron_jobs = cron_jobs.iter().filter_map(|cron_job| cron_job.decode().downcast::<CronJob>());
        let waits = |cron_job: &CronJob| !api::dependency::of(&cron_run::unnamed(cron_job)).is_empty();
        let independent: HashSet<String> = cron_jobs.filter(|it| !waits(it)).map(|it| it.name().to_owned()).collect();
        // Followers of a scheduled time may have failed long before it was backfilled.
        let created = start.created_at().unwrap_or_default() - SKEW;
        let scheduled = cron_run::scheduled_time(start).map_or(created, |at| (at - SKEW).min(created));
        let since = scheduled.max(self.history.cutoff(now));
        let index = self.history.index();
        let mut newest: HashMap<&str, &Arc<Entry>> = HashMap::new();
        let records = index.namespace(namespace_uid).into_iter().flat_map(|all| all.records.values());
        for entry in records.filter(|entry| !entry.is_name_reused) {
            if entry.end >= since && !live.contains(entry.known_as()) && !independent.contains(&*entry.cron_job) {
                newest.entry(entry.known_as()).and_modify(|known| *known = entry.max(known)).or_insert(entry);
            }
        }
        let mut entries: Vec<Arc<Entry>> =
            newest.into_values().filter(|entry| entry.has_dependencies).cloned().collect();
        let distance = |entry: &Entry| entry.end - if entry.end >= created { created } else { scheduled };
        entries.sort_by_cached_key(|entry| (distance(entry), entry.revision, entry.uid.clone()));
        entries
    }

    pub(super) async fn restore(
        &self,
        ctx: &RequestContext,
        (namespace, namespace_uid): (&str, &str),
        entry: &Entry,
        scope: &retry::Scope,
    ) -> Result<Result<Job, LeftOut>, StatusError> {
        let target = Target { resource: resource_of::<Job>(), namespace, name: &entry.name };
        if self.authorizer.permit(&ctx.identity, "get", target, "").is_err() {
            return Ok(Err(LeftOut::Forbidden));
        }
        if entry.verdict == Verdict::Cancelled {
            return Ok(Err(LeftOut::Cancelled));
        }
        let record = self
            .history
            .read_whole(namespace_uid, entry)
            .await?
            .filter(|record| !repeats_successes(record, scope.rerun));
        let job = record.and_then(|record| job_record::for_retry(record).ok()).ok_or(LeftOut::Incomplete);
        let is_orphaned = |job: &Job| !entry.cron_job.is_empty() && job.controller().is_none();
        let job = job.map(|job| self.without_gone_owners(job, scope));
        Ok(job.and_then(|job| if is_orphaned(&job) { Err(LeftOut::Orphaned) } else { Ok(job) }))
    }

    /// With such an owner, the garbage collector would delete the retry at once. A run that gets the current template
    /// belongs to the CronJob that has the name now.
    fn without_gone_owners(&self, mut job: Job, scope: &retry::Scope) -> Job {
        let successor = scope.template_for(&job).map(|cron_job| cron_job.uid().to_owned());
        let meta = job.metadata.get_or_insert_default();
        if let Some((owner, uid)) =
            meta.owner_references.iter_mut().find(|it| it.controller == Some(true)).zip(successor)
        {
            owner.uid = uid;
        }
        meta.owner_references.retain(|owner| !self.is_gone(&meta.namespace, owner));
        job
    }

    fn is_gone(&self, namespace: &str, owner: &OwnerReference) -> bool {
        let mut kinds = self.resources().iter();
        let resource = kinds.find(|one| one.info.kind == owner.kind && one.info.api_version() == owner.api_version);
        let current = resource.map(|resource| self.cached(Target { resource, namespace, name: &owner.name }));
        current.is_some_and(|current| current.is_none_or(|current| current.uid() != owner.uid))
    }
}

/// A Job that has completed runs again only from the start.
fn repeats_successes(record: &JobRecord, rerun: bool) -> bool {
    job_record::loses_progress(record) && record.result != COMPLETE && !rerun
}
