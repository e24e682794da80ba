//! What the faces ask with, and what they get: the registry's vocabulary.

use std::sync::Arc;

use api::selector::{FieldSelector, LabelSelector};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Propagation, Resource};
use apiserver_core::storage::cache::CachedObject;
use proto::raftsman_v1::Disruption;

/// Options of create, update, update-status, bind and evict.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Do everything but store (`dryRun=All`).
    pub dry_run: bool,
    /// Who writes, for managed fields; empty when the caller did not say.
    pub field_manager: String,
}

/// The answer to a write.
#[derive(Debug)]
pub struct Written {
    /// The object as stored (or as it would be, in a dry run), with its resourceVersion.
    pub object: AnyObject,
    /// What the user should hear (`Warning: 299`), in Kubernetes' words where it has them.
    pub warnings: Vec<String>,
    /// False when an update changed nothing and so wrote nothing.
    pub changed: bool,
}

impl From<super::Done> for Written {
    fn from(done: super::Done) -> Self {
        use super::Effect;
        Written { object: done.object, warnings: done.warnings, changed: done.effect != Effect::Unchanged }
    }
}

/// How current a read must be (`resourceVersion` and `resourceVersionMatch`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// The newest state there is (`resourceVersion` absent): waits until the cache has reached the store.
    #[default]
    Consistent,
    /// Whatever the cache holds (`resourceVersion=0`).
    Any,
    /// Not older than this revision.
    NotOlderThan(i64),
    /// Exactly as of this revision (lists only).
    Exact(i64),
}

impl Freshness {
    /// From the two query parameters, as lists and gets take them.
    ///
    /// # Errors
    /// 400 BadRequest for a resourceVersion that is no number, 422 Invalid for a match that does not go with it.
    pub fn parse(resource_version: &str, resource_version_match: &str) -> Result<Self, super::StatusError> {
        super::freshness::parse(resource_version, resource_version_match)
    }
}

/// Options of a list.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Objects whose labels match; `None` for all.
    pub labels: Option<LabelSelector>,
    /// Objects whose selectable fields match; `None` for all.
    pub fields: Option<FieldSelector>,
    /// At most this many; 0 for all.
    pub limit: i64,
    /// The token of the page before; empty for the first page.
    pub continue_token: String,
    /// How current the answer must be.
    pub freshness: Freshness,
}

/// The answer to a list. All items are as of `revision`, ordered by namespace and name.
#[derive(Debug, Default)]
pub struct Listed {
    /// The matching objects, shared with the cache.
    pub items: Vec<Arc<CachedObject>>,
    /// The list's resourceVersion: the revision of which this is the state.
    pub revision: i64,
    /// The token for the next page; empty when this is the last.
    pub continue_token: String,
    /// How many items come after this page, where that is known (no selectors).
    pub remaining: Option<i64>,
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchStart {
    /// ADDED for everything there is, read consistently, then changes (`resourceVersion` absent).
    Consistent,
    /// The same from whatever the cache holds (`resourceVersion=0`).
    Any,
    /// The same, once the cache has reached that revision (`sendInitialEvents` with a resourceVersion).
    InitialNotOlderThan(i64),
    /// Changes after this revision only.
    After(i64),
}

/// Options of a watch.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    /// As in [`ListOptions`]; an object that stops matching is DELETED to the watcher, one that begins to is ADDED.
    pub labels: Option<LabelSelector>,
    /// As in [`ListOptions`].
    pub fields: Option<FieldSelector>,
    /// Where to start.
    pub start: WatchStart,
    /// Send a bookmark about every minute, and on `WatchService/Progress`.
    pub bookmarks: bool,
    /// After the initial objects send a bookmark that ends them (`sendInitialEvents=true`, WatchList).
    pub mark_initial_end: bool,
}

/// Options of a delete.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    /// Seconds to end in; `None` for the kind's default. Kinds without graceful deletion ignore it.
    pub grace_period_seconds: Option<i64>,
    /// The uid that the object must have, else 409.
    pub uid: Option<String>,
    /// The resourceVersion that the object must have, else 409.
    pub resource_version: Option<String>,
    /// What becomes of the dependents; `None` for the kind's default.
    pub propagation: Option<Propagation>,
    /// Do everything but store.
    pub dry_run: bool,
    /// Why a Pod has to go for no fault of its own: told by its condition `DisruptionTarget`.
    pub disruption: Option<Disruption>,
    /// The causes of its message.
    pub disruption_causes: Vec<api::cause::Cause>,
    /// The cluster removes the object to stay within its limits, so nothing of it may be lost.
    pub retire: bool,
}

impl DeleteOptions {
    /// From the message, legacy `orphanDependents` included.
    ///
    /// # Errors
    /// 422 Invalid as Kubernetes words it for an unknown policy or dry run, or both propagation fields.
    pub fn parse(options: &proto::meta_v1::DeleteOptions) -> Result<Self, super::StatusError> {
        super::delete::parse_options(options)
    }

    /// Jobs alone orphan their dependents by default, which surprises.
    pub fn warnings(&self, resource: &Resource) -> Vec<String> {
        const ORPHANS: &str = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to \
            remove them or set propagationPolicy=Orphan to suppress this warning";
        let orphans =
            self.propagation.is_none() && resource.strategy.default_propagation() == Some(Propagation::Orphan);
        Vec::from_iter(orphans.then(|| ORPHANS.to_owned()))
    }
}

/// The answer to a delete.
#[derive(Debug)]
pub enum Deleted {
    /// The object is gone; this was its last state. REST answers `Status` Success with its uid.
    Gone(AnyObject),
    /// The object is being deleted (grace period or finalizers); this is its state now.
    Pending(AnyObject),
}

/// What a write does about unknown and duplicate fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    Warn,
    Strict,
}

impl FieldValidation {
    /// The warnings for these fields of an object.
    ///
    /// # Errors
    /// 400 if there are any and the validation is strict.
    pub fn apply(self, info: &api::kind::KindInfo, problems: Vec<String>) -> Result<Vec<String>, super::StatusError> {
        match self {
            FieldValidation::Strict if !problems.is_empty() => Err(apiserver_core::model::resource::undecodable(
                info,
                &format!("strict decoding error: {}", problems.join(", ")),
            )),
            FieldValidation::Warn => Ok(problems),
            FieldValidation::Ignore | FieldValidation::Strict => Ok(Vec::new()),
        }
    }
}
