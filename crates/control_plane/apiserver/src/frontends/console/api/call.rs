//! One request of a console: who sent it, and what they may see.

use std::sync::Arc;
use std::time::Instant;

use api::kind::Kind;
use api::meta::{Object, key_of};
use api::status::StatusError;
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::cache::{CachedObject, Filter, KindCache};
use apiserver_files::files::Files;
use apiserver_files::log_archive::LogArchive;
use proto::batch_v1::Job;

use super::contract::Time;
use super::params::Params;
use crate::registry::{Registry, WriteOptions};
use crate::services::explain::Explainer;
use crate::services::history;
use crate::services::status::monitor::Findings;
use crate::services::tasks::Tasks;

/// The names of a Job's Pods and retries begin with at least this many bytes of its own name.
const NAME_STEM: usize = 36;

/// Where the console's data comes from.
pub(super) struct Sources {
    pub registry: Arc<Registry>,
    pub archive: Arc<LogArchive>,
    pub files: Arc<Files>,
    pub explainer: Explainer,
    pub tasks: Tasks,
    pub findings: Findings,
    pub version: String,
}

#[derive(Clone)]
pub(super) struct Call {
    pub sources: Arc<Sources>,
    pub ctx: RequestContext,
    pub params: Params,
    /// Summaries that are older than this must be brought up to date.
    pub as_of: Instant,
}

/// The Job that a request names.
pub(super) struct Subject {
    pub job: Job,
    /// `Some` if the Job is deleted: the fields that its record has cut.
    pub cut: Option<Vec<String>>,
}

impl Call {
    pub fn new(sources: Arc<Sources>, ctx: RequestContext, params: Params) -> Call {
        Call { sources, ctx, params, as_of: Instant::now() }
    }

    pub fn registry(&self) -> &Registry {
        &self.sources.registry
    }

    pub fn cache<K: Kind>(&self) -> &KindCache {
        self.registry().caches.kind(resource_of::<K>())
    }

    /// The permit for the request's object. The audit log describes a request by its first permit.
    pub fn permit<'a, K: Kind>(&'a self, verb: &'a str, subresource: &'a str) -> Result<Permit<'a>, StatusError> {
        let Params { namespace, name, .. } = &self.params;
        self.params.require_object(K::INFO.namespaced)?;
        let namespace = if K::INFO.namespaced { namespace.as_str() } else { "" };
        self.registry().permit(&self.ctx, verb, target::<K>(namespace, name), subresource)
    }

    /// Checks a permission. A node's permission for its own objects does not count.
    ///
    /// # Errors
    /// 403, as the equivalent REST request would get.
    pub fn require<K: Kind>(
        &self,
        verb: &str,
        subresource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<(), StatusError> {
        let authorizer = &self.registry().authorizer;
        let permit = authorizer.permit(&self.ctx.identity, verb, target::<K>(namespace, name), subresource)?;
        authorizer.require_all(&self.ctx.identity, &permit, &Filter::default())
    }

    pub fn may<K: Kind>(&self, verb: &str, subresource: &str, namespace: &str, name: &str) -> bool {
        self.require::<K>(verb, subresource, namespace, name).is_ok()
    }

    /// An empty namespace means all of them.
    pub fn may_list<K: Kind>(&self, namespace: &str) -> bool {
        self.may::<K>("list", "", namespace, "")
    }

    /// The names of all namespaces. The caller must not see them unfiltered.
    pub fn all_namespaces(&self) -> Vec<String> {
        let namespaces = self.registry().caches.kind(apiserver_core::model::strategy::namespaces()).view("", 0).objects;
        namespaces.iter().map(|namespace| namespace.name().to_owned()).collect()
    }

    /// The key prefixes of the objects in `namespace`, or if that is empty, in each one that the caller may list.
    ///
    /// # Errors
    /// 403 if there is none.
    pub fn scope<K: Kind>(&self, namespace: &str) -> Result<Vec<String>, StatusError> {
        let prefix = |namespace: &str| key_of(namespace, "");
        match self.require::<K>("list", "", namespace, "") {
            Ok(()) => Ok(vec![prefix(namespace)]),
            Err(denied) if namespace.is_empty() && K::INFO.namespaced => {
                let mut allowed = self.all_namespaces();
                allowed.retain(|namespace| self.may_list::<K>(namespace));
                if allowed.is_empty() { Err(denied) } else { Ok(allowed.iter().map(|one| prefix(one)).collect()) }
            }
            Err(denied) => Err(denied),
        }
    }

    /// The live Job of this name, without authorization. An empty `uid` matches any.
    pub fn live_job(&self, namespace: &str, name: &str, uid: &str) -> Option<Job> {
        let job: Job = decode(self.cache::<Job>().get(&key_of(namespace, name))?.as_ref());
        (uid.is_empty() || job.uid() == uid).then_some(job)
    }

    /// One attempt in the request's namespace, live or from its record. `None` if it is gone, or `uid` is empty.
    pub async fn attempt(&self, name: &str, uid: &str) -> Result<Option<Job>, StatusError> {
        if uid.is_empty() {
            return Ok(None);
        }
        match history::find(self.registry(), &self.ctx, &self.params.namespace, name, uid).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?.job)),
        }
    }

    /// The Job that `ns`, `name` and `uid` select: the live one, or else its record.
    ///
    /// # Errors
    /// 400, 403, 404.
    pub async fn subject(&self) -> Result<Subject, StatusError> {
        let Params { namespace, name, uid, .. } = &self.params;
        self.params.require_object(true)?;
        self.require::<Job>("get", "", namespace, name)?;
        // Unlike the history, the cache needs no request to the store.
        if let Some(job) = self.live_job(namespace, name, uid) {
            return Ok(Subject { job, cut: None });
        }
        let mut found = history::find(self.registry(), &self.ctx, namespace, name, uid).await?;
        if let Some(record) = &found.record {
            // A record keeps the creator outside its Job.
            found.job.status.get_or_insert_default().created_by.clone_from(&record.started_by);
        }
        Ok(Subject { job: found.job, cut: found.record.map(|record| record.cut) })
    }
}

pub(super) fn options() -> WriteOptions {
    WriteOptions { dry_run: false, field_manager: "raftsman-console".to_owned() }
}

pub(super) fn target<'a, K: Kind>(namespace: &'a str, name: &'a str) -> Target<'a> {
    Target { resource: resource_of::<K>(), namespace, name }
}

pub(super) fn decode<K: Kind>(object: &CachedObject) -> K {
    object.decode().downcast().expect("a cache holds objects of its own kind")
}

/// What the keys of the Pods and retries of a Job begin with. Those of other Jobs may begin with it too.
pub(super) fn derived_prefix(namespace: &str, name: &str) -> String {
    if name.len() <= NAME_STEM {
        format!("{namespace}/{name}-")
    } else {
        key_of(namespace, api::meta::cut(name, NAME_STEM).trim_end_matches(['-', '.']))
    }
}

pub(super) fn millis(time: &Option<proto::meta_v1::Time>) -> Option<Time> {
    api::time::opt(time).map(|at| at.timestamp_millis())
}

pub(super) fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
