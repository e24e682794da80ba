//! Following one Job to its end.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosed};
use api::job_state::{self, JobState};
use api::meta::Object;
use api::selector::FieldSelector;
use api::{retry, status};
use apiserver_core::auth::Permit;
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Resource, Target};
use apiserver_core::storage::cache::{CachedObject, EventType, Filter, WatchItem, WatchStream, Watcher};
use apiserver_core::storage::handles::Handles;
use futures::StreamExt;
use futures::stream::BoxStream;
use proto::batch_v1::Job;

use super::{Registry, StatusError};

/// One step of a followed Job.
pub(crate) enum Followed {
    /// The Job's current state. The caller stops at a finished one.
    State(Box<Job>),
    /// The Job of this name was deleted before it was seen to finish.
    Deleted(String),
}

impl Registry {
    /// The states of the permit's Job, or of its latest retry. The stream ends when the server stops. A deleted Job has
    /// one state, from the history.
    ///
    /// # Errors
    /// 403, 404, and the store's errors.
    pub(crate) async fn follow(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
    ) -> Result<BoxStream<'static, Followed>, StatusError> {
        let Target { resource, namespace, name } = permit.target();
        // A retry has another name, so the permission must cover the namespace.
        let all = Filter { namespace: namespace.to_owned(), ..Filter::default() };
        self.authorizer.require_all(&ctx.identity, &permit, &all)?;
        // The watch starts before the Job is read, so it sees a Job finish that is deleted right after.
        let position = self.caches.consistent().await?;
        let Some(job) = self.latest_attempt(permit.target()) else {
            let end =
                self.recorded_end(ctx, permit.target()).await?.ok_or_else(|| status::not_found(resource.info, name))?;
            return Ok(futures::stream::iter([end]).boxed());
        };
        let meta = job.metadata.clone().unwrap_or_default();
        let filter = Filter { fields: Some(FieldSelector::equal("metadata.name", &meta.name)), ..all };
        let follower = Follower {
            changes: Watcher::after(self.caches.clone(), resource, filter.clone(), position).into_stream(),
            handles: self.handles.clone(),
            resource,
            filter,
            seen: meta.resource_version.parse().unwrap_or_default(),
            name: meta.name,
            uid: meta.uid,
        };
        let later = futures::stream::unfold(follower, |mut follower| async move {
            let next = follower.next().await?;
            Some((next, follower))
        });
        Ok(futures::stream::iter([Followed::State(Box::new(job))]).chain(later).boxed())
    }

    /// How the latest attempt of a deleted Job ended, if the caller may read its record.
    async fn recorded_end(&self, ctx: &RequestContext, target: Target<'_>) -> Result<Option<Followed>, StatusError> {
        self.history.reached(self.caches.revision()).await?;
        let Some(namespace) = self.namespace_uid(target.namespace) else { return Ok(None) };
        let may_get = |name: &str| self.authorizer.permit(&ctx.identity, "get", Target { name, ..target }, "").is_ok();
        let entry = self.latest_entry(&namespace, target.name, "", ctx.now).filter(|entry| may_get(&entry.name));
        let Some(entry) = entry else { return Ok(None) };
        let job = self.history.read_whole(&namespace, &entry).await?.and_then(|record| record.job);
        Ok(job.map(end_of))
    }

    fn latest_attempt(&self, target: Target<'_>) -> Option<Job> {
        let named = self.cached(target).map(|found| job(&found));
        let first = named.as_ref().map_or(target.name, retry::known_as);
        // The name of a retry means that retry, unless it has failed too.
        let is_final = |job: &Job| JobState::of(job) != JobState::Failed || retry::is_name_reused(job);
        if first != target.name && named.as_ref().is_some_and(is_final) {
            return named;
        }
        let retries = job_lookup::live_retries(&self.caches, target.namespace, first);
        // After a withdrawn retry, the name means an attempt in the history.
        let is_meant = |job: &&Job| job.name() == target.name || !api::rerun::is_withdrawn(job);
        retry::latest(named.as_ref(), retries.iter().collect(), None).filter(is_meant).cloned()
    }
}

struct Follower {
    handles: Arc<Handles>,
    resource: &'static Resource,
    filter: Filter,
    changes: WatchStream,
    name: String,
    uid: String,
    /// The revision of the last state that was returned.
    seen: i64,
}

impl Follower {
    /// Returns `None` when the server stops, or cannot read the store.
    async fn next(&mut self) -> Option<Followed> {
        loop {
            let events = match self.changes.next().await? {
                WatchItem::Events { events, .. } => events,
                WatchItem::Error(_) => return self.restart().await,
                _ => continue,
            };
            let mut latest = None;
            for event in events.iter().filter(|event| event.object.revision() > self.seen) {
                let job = Box::new(job(&event.object));
                if JobState::of(&job).is_finished() {
                    return Some(Followed::State(job));
                }
                if event.event_type == EventType::Deleted {
                    return Some(Followed::Deleted(self.name.clone()));
                }
                latest = Some((event.object.revision(), job));
            }
            if let Some((revision, job)) = latest {
                self.seen = revision;
                return Some(Followed::State(job));
            }
        }
    }

    /// Continues from the current state, after the watch fell behind.
    async fn restart(&mut self) -> Option<Followed> {
        let caches = &self.handles.caches;
        self.changes =
            Watcher::after(caches.clone(), self.resource, self.filter.clone(), caches.revision()).into_stream();
        let found =
            job_lookup::find_unchecked(&self.handles, &self.filter.namespace, &self.name, &self.uid).await.ok()?;
        Some(match found {
            None => Followed::Deleted(self.name.clone()),
            Some(found) if found.record.is_some() => end_of(found.job),
            Some(found) => {
                self.seen = found.job.resource_version().parse().unwrap_or_default();
                Followed::State(Box::new(found.job))
            }
        })
    }
}

fn job(cached: &CachedObject) -> Job {
    cached.decode().downcast().expect("only Jobs are followed")
}

/// How the Job of a record has ended.
fn end_of(job: Job) -> Followed {
    let failed = job.status.as_ref().and_then(|status| JobState::Failed.condition(status));
    if failed.is_some_and(|failed| failed.reason == job_state::REPLACED || failed.diagnosis().has(CauseType::Deleted)) {
        Followed::Deleted(job.name().to_owned())
    } else {
        Followed::State(Box::new(job))
    }
}
