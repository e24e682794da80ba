//! What a subsystem needs to read and write the cluster's state.

use std::sync::Arc;

use api::time::Instant;

use super::cache::{CachedObject, Caches};
use super::commit::Committer;
use super::job_record;
use super::records::Records;
use crate::model::resource::Target;
use crate::model::strategy;

/// The watch cache, Commit and the Job history. Nothing here authorizes or admits a request.
pub struct Handles {
    pub caches: Arc<Caches>,
    pub committer: Committer,
    /// The index of the Job history.
    pub history: Arc<job_record::Records>,
}

impl Handles {
    /// By the clocks of most members.
    pub fn now(&self) -> Instant {
        self.committer.storage().clock.now()
    }

    /// The cluster state that is not a Kubernetes object.
    pub fn records(&self) -> Records {
        Records::new(self.caches.clone(), self.committer.clone())
    }

    /// The UID of the namespace of this name.
    pub fn namespace_uid(&self, name: &str) -> Option<String> {
        self.caches.kind(strategy::namespaces()).get(name).map(|namespace| namespace.uid())
    }

    /// An object in the cache, for what the server does by itself.
    pub fn cached(&self, target: Target<'_>) -> Option<Arc<CachedObject>> {
        self.caches.kind(target.resource).get(&cache_key(target))
    }
}

/// The key in the cache: `namespace/name`, or `name`.
pub fn cache_key(target: Target<'_>) -> String {
    if target.resource.info.namespaced { [target.namespace, target.name].join("/") } else { target.name.to_string() }
}
