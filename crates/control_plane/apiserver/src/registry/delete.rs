//! Deletion: preconditions, grace, propagation, finalizers, and collections.
//!
//! ```text
//!  delete --> precondition? --> propagation adds `orphan` / `foregroundDeletion`, or takes them off
//!         --> grace > 0 (Pods), or finalizers?  yes: deletionTimestamp is set, the object stays (Pending)
//!                                               no:  it goes at once (Gone)
//!  update that takes the last finalizer of a deleting object --> it goes (is_due)
//! ```

use api::time::{Instant, later, to_time};
use api::{job_state, status};
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{Propagation, Resource, Target};
use proto::batch_v1::Job;
use proto::core_v1::{Pod, PodCondition};
use proto::raftsman_v1::Disruption;

use super::ask::{Ask, Effect};
use super::{DeleteOptions, Deleted, ListOptions, Listed, Registry, StatusError};

/// The finalizer of a deletion that leaves the dependents.
pub(crate) const ORPHAN: &str = "orphan";
/// The finalizer of a deletion that takes the dependents first.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";

/// From the message.
///
/// # Errors
/// 422 Invalid as Kubernetes words it.
pub(super) fn parse_options(options: &proto::meta_v1::DeleteOptions) -> Result<DeleteOptions, StatusError> {
    let errors = api::validate::delete_options(options);
    if !errors.is_empty() {
        return Err(status::invalid_kind("meta.k8s.io", "DeleteOptions", "", &errors));
    }
    let propagation = match (options.propagation_policy.as_deref(), options.orphan_dependents) {
        (Some("Orphan"), _) | (None, Some(true)) => Some(Propagation::Orphan),
        (Some("Background"), _) | (None, Some(false)) => Some(Propagation::Background),
        (Some("Foreground"), _) => Some(Propagation::Foreground),
        _ => None,
    };
    let preconditions = options.preconditions.as_ref();
    Ok(DeleteOptions {
        grace_period_seconds: options.grace_period_seconds,
        uid: preconditions.and_then(|p| p.uid.clone()),
        resource_version: preconditions.and_then(|p| p.resource_version.clone()),
        propagation,
        dry_run: !options.dry_run.is_empty(),
        disruption: None,
        disruption_causes: Vec::new(),
        retire: false,
    })
}

/// The object must be the one that the caller means.
///
/// # Errors
/// 409 in Kubernetes' words.
pub(super) fn require(target: Target<'_>, object: &dyn Object, options: &DeleteOptions) -> Result<(), StatusError> {
    let (info, meta) = (target.resource.info, object.metadata());
    if let Some(uid) = options.uid.as_ref().filter(|uid| **uid != meta.uid) {
        return Err(status::delete_precondition_failed(info, target.name, "UID", uid, &meta.uid));
    }
    if let Some(revision) = options.resource_version.as_ref().filter(|revision| **revision != meta.resource_version) {
        return Err(status::delete_precondition_failed(
            info,
            target.name,
            "ResourceVersion",
            revision,
            &meta.resource_version,
        ));
    }
    Ok(())
}

/// Namespaces and PriorityClasses that a cluster cannot be without.
///
/// # Errors
/// 403 as Kubernetes' admission words it.
pub(super) fn require_mortal(target: Target<'_>) -> Result<(), StatusError> {
    let namespaces = apiserver_core::model::strategy::namespaces();
    if target.resource.index == namespaces.index && matches!(target.name, "default" | "kube-system") {
        return Err(status::forbidden(namespaces.info, target.name, "this namespace may not be deleted"));
    }
    if target.resource.info.kind == "PriorityClass" && target.name.starts_with(api::priority::SYSTEM_PREFIX) {
        let cause = "this is a system priority class and cannot be deleted";
        return Err(status::forbidden(target.resource.info, target.name, cause));
    }
    Ok(())
}

/// Changes the object into one that is being deleted; true when nothing holds it and it goes at once.
pub(super) fn begin(object: &mut dyn Object, resource: &Resource, options: &DeleteOptions, now: Instant) -> bool {
    let strategy = resource.strategy;
    propagate(object, options.propagation.or_else(|| strategy.default_propagation()));
    strategy.on_delete(object);
    if let (Some(why), Some(pod)) = (&options.disruption, object.downcast_mut::<Pod>())
        // Evicting a terminating Pod can only shorten its grace period. It still stops for the earlier reason.
        && !(why.reason == api::drain::EVICTION && api::meta::Object::is_deleting(pod))
    {
        disrupt(pod, why, &options.disruption_causes, now);
    }
    if let (Some(why), Some(job)) = (&options.disruption, object.downcast_mut::<Job>())
        && why.reason == job_state::REPLACED
        && !api::meta::Object::is_deleting(job)
    {
        job_state::mark_replaced(job, &api::text::line(&why.message, api::verdict::MESSAGE_MAX), now);
    }
    let grace = strategy.grace(object, options.grace_period_seconds);
    let meta = object.metadata_mut();
    if meta.deletion_timestamp.is_none() {
        meta.deletion_timestamp = Some(to_time(later(now, grace)));
        meta.deletion_grace_period_seconds = Some(grace);
        if meta.generation > 0 {
            meta.generation += 1;
        }
    } else if meta.deletion_grace_period_seconds.is_some_and(|left| grace < left) {
        // A second delete may only hurry.
        meta.deletion_timestamp = Some(to_time(later(now, grace)));
        meta.deletion_grace_period_seconds = Some(grace);
    }
    is_due(object)
}

fn disrupt(pod: &mut Pod, why: &Disruption, causes: &[api::cause::Cause], now: Instant) {
    let condition = PodCondition {
        r#type: "DisruptionTarget".to_string(),
        status: "True".to_string(),
        reason: why.reason.clone(),
        message: why.message.clone(),
        causes: causes.to_vec(),
        ..PodCondition::default()
    };
    api::condition::set(&mut pod.status.get_or_insert_default().conditions, condition, now);
}

fn propagate(object: &mut dyn Object, propagation: Option<Propagation>) {
    let meta = object.metadata_mut();
    // The latest wish counts; finalizers of others stay.
    if let Some(propagation) = propagation {
        meta.finalizers.retain(|finalizer| finalizer != ORPHAN && finalizer != FOREGROUND);
        match propagation {
            Propagation::Orphan => meta.finalizers.push(ORPHAN.to_string()),
            Propagation::Foreground => meta.finalizers.push(FOREGROUND.to_string()),
            Propagation::Background => {}
        }
    }
}

/// Ends the grace period of a deleted Pod that was lost with its node, because no agent will finish the deletion. Call it
/// after validation, which forbids clients to change the grace period.
pub(super) fn end_grace_if_lost(object: &mut dyn Object) {
    let status = object.downcast_ref::<Pod>().and_then(|pod| pod.status.as_ref());
    if status.is_some_and(|status| status.reason == api::silence::NODE_LOST && status.phase == "Failed")
        && let Some(grace) = &mut object.metadata_mut().deletion_grace_period_seconds
    {
        *grace = 0;
    }
}

/// Whether a deleting object has nothing left that holds it.
pub(super) fn is_due(object: &dyn Object) -> bool {
    let meta = object.metadata();
    meta.deletion_timestamp.is_some()
        && meta.finalizers.is_empty()
        && meta.deletion_grace_period_seconds.unwrap_or(0) == 0
        && object.may_go()
}

impl Registry {
    /// A namespace that is being deleted goes by a second delete, once nothing is left in it: this is how the namespace
    /// controller ends it.
    pub(super) fn require_empty(&self, target: Target<'_>, object: &dyn Object) -> Result<(), StatusError> {
        let namespaces = apiserver_core::model::strategy::namespaces();
        if target.resource.index != namespaces.index || object.metadata().deletion_timestamp.is_none() {
            return Ok(());
        }
        let kinds = self.resources().iter().filter(|resource| resource.info.namespaced);
        let full = { kinds }.any(|resource| self.caches.kind(resource).any(target.name, |_| true));
        if full {
            let cause = "The system is ensuring all content is removed from this namespace.  Upon completion, this namespace \
                         will automatically be purged by the system.";
            return Err(status::conflict(namespaces.info, target.name, cause));
        }
        Ok(())
    }

    /// Deletes one object, gracefully where its kind knows how.
    ///
    /// # Errors
    /// 403, 404, 409 for a precondition or a namespace that is still being emptied.
    pub async fn delete(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        options: &DeleteOptions,
    ) -> Result<Deleted, StatusError> {
        // The other policies add a finalizer, which an unreadable Secret cannot take.
        let propagation = options.propagation.filter(|_| !self.is_unreadable(permit.target()));
        let ask = Ask::Delete { permit, options: DeleteOptions { propagation, ..options.clone() } };
        let done = self.one(ctx, ask, options.dry_run).await?;
        Ok(match done.effect {
            Effect::Removed => Deleted::Gone(done.object),
            Effect::Stored | Effect::Unchanged => Deleted::Pending(done.object),
        })
    }

    /// Deletes all objects that `list` matches; answers with them as they were.
    ///
    /// # Errors
    /// As [`Registry::list`] and [`Registry::delete`]; objects that went meanwhile are no error.
    pub async fn delete_collection(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        options: &DeleteOptions,
        list: &ListOptions,
    ) -> Result<Listed, StatusError> {
        let listed = self.list(ctx, permit, list).await?;
        let is_unfiltered = list.labels.as_ref().is_none_or(|labels| labels.is_empty())
            && list.fields.as_ref().is_none_or(|fields| fields.is_empty());
        let unreadable = if is_unfiltered { self.omitted(permit.target(), list) } else { Vec::new() };
        for object in listed.items.iter().chain(&unreadable) {
            match self.delete(ctx, permit.one(object.name(), object.namespace()), options).await {
                Err(error) if error.is_not_found() => {}
                other => drop(other?),
            }
        }
        Ok(listed)
    }
}
