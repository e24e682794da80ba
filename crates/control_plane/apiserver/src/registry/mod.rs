//! The registry: every read and every write of both faces, for every kind alike.
//!
//! ```text
//!  rest, grpc --> Registry::{create, update, ...}
//!                   1 a Permit says that the caller may do this (auth/authorizer.rs)
//!                   2 current state from the watch cache; an agent's permit holds for its own objects only
//!                   3 what the kind says: defaults, validation              (api::kinds)
//!                   4 commit: one etcd Txn under the resourceVersion seen    (commit/)
//!                   5 conflict? wait for the cache, again from 2
//! ```
//!
//! Neither face contains a rule; what differs by kind is in `api::kinds`. Objects travel as [`AnyObject`]
//! (decoded, to be changed) or as `Arc<CachedObject>` (shared with the cache, encoded bytes and what selectors need).
//! All errors are [`StatusError`]: code, reason and message as Kubernetes words them.

mod account;
mod admission;
mod ask;
mod bind;
mod cancel;
mod commit_limits;
mod committing;
mod companions;
pub(crate) mod delete;
mod deleted_dependencies;
mod dependencies;
mod ephemeral_containers;
mod essential;
mod event_lease;
mod follow;
mod freshness;
mod gate;
mod guards;
mod history;
mod internal;
mod manifest;
mod metadata;
mod options;
mod page;
mod precondition;
mod prepare;
mod quota;
mod read;
mod restriction;
mod results;
mod retirement;
mod retry;
mod reused_names;
mod review;
mod running;
pub(crate) mod runs;
pub(crate) mod served;
pub(crate) mod subdomains;
mod token;
mod unreadable;
mod write_rate;

use std::ops::Deref;
use std::sync::Arc;

pub(crate) use admission::cluster_ip;
pub(crate) use admission::queue::Sequence as QueueSequence;
pub use api::status::StatusError;
use apiserver_core::agents::Agents;
use apiserver_core::auth::{Authorizer, Permit, ServiceAccountKeys, TrustBundle, is_component};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::managed::{self, Writer};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{self, Part, Resource, Target};
use apiserver_core::storage::handles::Handles;
pub(crate) use ask::decode;
pub use ask::{Ask, Check, Done, Effect, Fence, GroupAnswer, GroupAsk, Merge, Modify, Refused, Sent};
pub(crate) use bind::binding_ask;
pub(crate) use commit_limits::require_commit_size;
pub(crate) use event_lease::EventLease;
pub(crate) use follow::Followed;
pub(crate) use internal::{replacement, target_of};
pub(crate) use manifest::{Action, Applied, ApplyOptions};
pub use options::*;
pub(crate) use running::Ports;
pub(crate) use token::token_warning;
pub(crate) use write_rate::WriteRate;

use crate::registry::subdomains::Subdomains;

/// Reads and writes objects. Cheap to share (`Arc<Registry>`); every call may run concurrently.
pub struct Registry {
    pub(crate) handles: Arc<Handles>,
    pub(crate) authorizer: Authorizer,
    pub(crate) keys: Arc<ServiceAccountKeys>,
    pub(crate) uses: Arc<apiserver_core::auth::uses::Uses>,
    pub(crate) event_lease: EventLease,
    pub(crate) write_rate: WriteRate,
    pub(crate) capacity: Arc<crate::capacity::Capacity>,
    /// What the namespaces with quotas use.
    pub(crate) ledger: quota::Ledger,
    /// Queues the writes that add to the same limit.
    pub(crate) locks: guards::Locks,
    pub(crate) queue_sequence: QueueSequence,
    /// `--default-unreachable-toleration`; `None` is Kubernetes' 300 seconds.
    pub(crate) unreachable_toleration: Option<api::silence::Stay>,
    /// New namespaces get its CAs.
    pub(crate) trust: Arc<TrustBundle>,
    /// The agents whose streams end here.
    pub agents: Arc<Agents>,
    pub(crate) subdomains: Subdomains,
}

impl Deref for Registry {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.handles
    }
}

impl Registry {
    /// Every kind that is served, in the order of discovery.
    pub fn resources(&self) -> &'static [Resource] {
        resource::all()
    }

    /// The kind served as `group`/`version`/`plural` (`""` is the core group).
    pub fn resource(&self, group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
        resource::find(group, version, plural)
    }

    /// Authorizes `verb` on `target` for the caller. Reads and writes require the result.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub fn permit<'a>(
        &self,
        ctx: &RequestContext,
        verb: &'a str,
        target: Target<'a>,
        subresource: &'a str,
    ) -> Result<Permit<'a>, StatusError> {
        self.authorizer.permit_audited(ctx, verb, target, subresource)
    }

    /// Creates `object`, in the permit's namespace.
    ///
    /// # Errors
    /// 400 namespace mismatch or resourceVersion set, 403 (also: the namespace is being deleted), 404 no such namespace, 409
    /// AlreadyExists, 422 Invalid.
    pub async fn create(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        object: AnyObject,
        options: &WriteOptions,
    ) -> Result<Written, StatusError> {
        apiserver_core::auth::audit::name(&object.metadata().name);
        let resource = permit.target().resource;
        let writer = Writer { manager: manager(ctx, options), applies: false, subresource: "", now: ctx.now };
        let object = managed::recorded(resource, Part::Main, None, object, &writer);
        let done =
            self.one(ctx, Ask::Create { permit, object: Sent::Decoded(object), begun: false }, options.dry_run).await?;
        // A generated name is known only now.
        apiserver_core::auth::audit::name(&done.object.metadata().name);
        Ok(done.into())
    }

    /// Replaces a part of the object by what `modify` makes of it. A change to nothing writes nothing.
    ///
    /// # Errors
    /// 404, 409 Conflict (precondition, or other writers won too often), 422 Invalid, and what `modify` returns.
    pub async fn update(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        part: Part,
        modify: Modify<'_>,
        options: &WriteOptions,
    ) -> Result<Written, StatusError> {
        let resource = permit.target().resource;
        let manager = manager(ctx, options);
        let writer = Writer { manager, applies: false, subresource: part.subresource(), now: ctx.now };
        let modify = move |old: &AnyObject| -> Result<AnyObject, StatusError> {
            Ok(managed::recorded(resource, part, Some(old), modify(old)?, &writer))
        };
        let ask = Ask::Update { permit, part, modify: Box::new(modify), whole: true };
        self.one(ctx, ask, options.dry_run).await.map(Written::from)
    }

    /// Makes the object what `merge` makes of it, or of nothing where there is none. `merge` also says who has which fields.
    /// Answers whether the object is new.
    ///
    /// # Errors
    /// As [`Registry::create`] and [`Registry::update`].
    pub async fn apply(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        part: Part,
        merge: Merge<'_>,
        options: &WriteOptions,
    ) -> Result<(Written, bool), StatusError> {
        loop {
            let modify = Box::new(|old: &AnyObject| merge(Some(old)));
            let updated = self.one(ctx, Ask::Update { permit, part, modify, whole: true }, options.dry_run).await;
            match updated {
                Err(error) if error.is_not_found() && part == Part::Main => {}
                updated => return Ok((updated?.into(), false)),
            }
            let permit = self.authorizer.permit_create(&ctx.identity, &permit)?;
            let ask = Ask::Create { permit, object: Sent::Decoded(merge(None)?), begun: false };
            match self.one(ctx, ask, options.dry_run).await {
                // Somebody was faster.
                Err(error) if error.is_already_exists() => {}
                created => return Ok((created?.into(), true)),
            }
        }
    }
}

/// The name under which a write is recorded in the object; none for the control plane and agents.
fn manager<'a>(ctx: &RequestContext, options: &'a WriteOptions) -> &'a str {
    if is_component(&ctx.identity) { "" } else { &options.field_manager }
}
