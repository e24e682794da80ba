//! The storage controllers.
//!
//! | Controller | Key | Does |
//! |---|---|---|
//! | [`Claims`] | a PersistentVolumeClaim | binds and provisions, sets the default class and the status, protects it while in use, releases an ephemeral one |
//! | [`Volumes`] | a PersistentVolume | sets the phase, grants exclusive use, reclaims it |
//! | [`EphemeralClaims`] | a Pod | creates the claims of its ephemeral volumes, and makes room for them in quotas |
//!
//! The scheduler binds a `WaitForFirstConsumer` claim together with its first Pod. Every binding writes the claim and the
//! volume in one group, conditional on both versions, so two binders cannot both succeed.

mod claim;
mod ephemeral;
mod observe;
mod release;
mod volume;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::meta::Object;
use api::proto::core_v1::{Node, PersistentVolume, PersistentVolumeClaim};
use api::proto::meta_v1::Status;
use api::volumes;
use chrono::{DateTime, Utc};
use client::informer::Delta;
use client::{EventDraft, WorkQueue};
use parking_lot::Mutex;

use crate::cache::informers::Informers;
use crate::cache::pod_view::PodView;
use crate::cache::storage_informers::{CLAIM, PHASE, VOLUME, claim_keys};
use crate::runtime::driver::Controller;
use crate::runtime::footing::Footing;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;
use observe::{Informed, World};

/// How many Pods retry their rejected claims when a quota may have room. The others wait for their back-off.
const RETRIES_MAX: usize = 16;

pub struct Claims(Informed);

impl Claims {
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        let (claims, add) = (informers.claims.clone(), queue.clone());
        let naming = move |volume: &str| claims.visit_index(VOLUME, volume, |claim| add.add(claim.key()));
        let (changed, add) = (naming.clone(), queue.clone());
        informers.volumes.on_change(move |delta| {
            changed(&delta.key);
            let versions = || delta.old.iter().chain(&delta.new);
            versions().filter_map(|volume| volumes::claim_key(volume)).for_each(|key| add.add(key));
            // A free volume may match any unbound claim, and a static one decides whether its class has a fallback.
            if versions().any(|volume| volumes::is_free(volume) || !volumes::is_provisioned(volume)) {
                changed("");
            }
        });
        let changed = naming.clone();
        informers.storage_classes.on_change(move |_| changed(""));
        on_node_change(informers, move || naming(""));
        let add = queue.clone();
        on_user_change(informers, move |key| add.add(key));
        let add = queue.clone();
        on_leftover_change(informers, move |key| add.add(key));
        informers.claims.on_change(move |delta| queue.add(&*delta.key));
        Claims(Informed(Arc::clone(informers)))
    }
}

impl Controller for Claims {
    /// The writes of a Plan belong together, so none is left out.
    fn plan(&self, key: &str, _now: DateTime<Utc>, _rejected: &Rejected) -> Plan {
        self.0.claim(key).map_or_else(|| Plan::nothing("it is gone"), |claim| claim::decide(&claim, &self.0))
    }

    /// A claim goes only when no Pod uses it, and is Lost only when its volume is absent.
    fn footing(&self, key: &str) -> Option<Footing> {
        let claim = self.0.claim(key)?;
        let name = volumes::volume_name(&claim);
        let lacks_volume = !name.is_empty() && self.0.volume(name).is_none_or(|it| !volumes::is_bound(&claim, &it));
        (claim.is_deleting() || lacks_volume).then(|| Footing::on_absence(claim.resource_version()))
    }

    fn refused(&self, key: &str, status: &Status, creating: bool) -> Option<EventDraft> {
        let claim = self.0.claim(key).filter(|_| creating)?;
        Some(EventDraft::warning(api::meta::object_reference(&*claim), "ProvisioningFailed", &status.message))
    }
}

pub struct Volumes(Informed);

impl Volumes {
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        let (volumes, add) = (informers.volumes.clone(), queue.clone());
        let indexed = move |index: &str, value: &str| {
            volumes.visit_index(index, value, |volume: &Arc<PersistentVolume>| add.add(volume.name()));
        };
        let changed = indexed.clone();
        informers.claims.on_change(move |delta| changed(CLAIM, &delta.key));
        let changed = indexed.clone();
        on_user_change(informers, move |key| changed(CLAIM, key));
        let changed = indexed.clone();
        on_grant_change(informers, move |key| changed(CLAIM, key));
        on_node_change(informers, move || ["Released", "Failed"].into_iter().for_each(|phase| indexed(PHASE, phase)));
        informers.volumes.on_change(move |delta| queue.add(&*delta.key));
        Volumes(Informed(Arc::clone(informers)))
    }
}

impl Controller for Volumes {
    /// A Plan has one write, so there is nothing to leave out.
    fn plan(&self, key: &str, now: DateTime<Utc>, _rejected: &Rejected) -> Plan {
        self.0.volume(key).map_or_else(|| Plan::nothing("it is gone"), |volume| volume::decide(&volume, &self.0, now))
    }

    /// A volume is reclaimed only when its claim and its Pods are absent.
    fn footing(&self, key: &str) -> Option<Footing> {
        let volume = self.0.volume(key)?;
        let claim = self.0.claim(&volumes::claim_key(&volume)?);
        let is_bound = claim.is_some_and(|claim| volumes::is_bound(&claim, &volume));
        (!is_bound).then(|| Footing::on_absence(volume.resource_version()))
    }
}

pub struct EphemeralClaims {
    world: Informed,
    /// The keys of the Pods whose claims are rejected.
    blocked: Arc<Mutex<BTreeSet<String>>>,
}

impl EphemeralClaims {
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        let blocked = Arc::<Mutex<BTreeSet<String>>>::default();
        let (waiting, add) = (blocked.clone(), queue.clone());
        let retry_namespace = move |key: &str| {
            let prefix = format!("{}/", api::meta::split_key(key).0);
            let waiting = waiting.lock();
            let keys = waiting.range(prefix.clone()..).take_while(|key| key.starts_with(&prefix));
            keys.take(RETRIES_MAX).for_each(|key| add.add(key.as_str()));
        };
        on_leftover_change(informers, retry_namespace.clone());
        let has_ephemeral = |pod: &PodView| pod.claims.iter().any(|claim| claim.template.is_some());
        let add = move |pod: &PodView| {
            if has_ephemeral(pod) {
                queue.add(api::meta::key_of(&pod.namespace, &pod.name));
            }
        };
        let (pods, add_user) = (informers.pods.clone(), add.clone());
        informers.claims.on_change(move |delta| {
            if delta.new.is_none() {
                pods.visit_index(CLAIM, &delta.key, |pod| add_user(pod));
                retry_namespace(&delta.key);
            }
        });
        informers.pods.on_change(move |delta| {
            if let Some(pod) = delta.new.as_ref().filter(|new| delta.old.as_ref().is_none_or(|old| old.uid != new.uid))
            {
                add(pod);
            }
        });
        EphemeralClaims { world: Informed(Arc::clone(informers)), blocked }
    }
}

impl Controller for EphemeralClaims {
    /// The Pod needs all of its claims, so none is left out.
    fn plan(&self, key: &str, _now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        self.blocked.lock().remove(key);
        let Some(pod) = self.world.pod(key) else { return Plan::nothing("it is gone") };
        let plan = ephemeral::decide(&pod, &self.world);
        if plan.writes.is_empty() || rejected.allows_create(PersistentVolumeClaim::INFO) {
            return plan;
        }
        self.blocked.lock().insert(key.to_owned());
        // The next reconcile takes the Pod out of `blocked` if this retry succeeds.
        let retry = Plan { requeue_after: Some(Duration::ZERO), ..plan };
        ephemeral::after_rejection(&pod, rejected.create_error(), &self.world).unwrap_or(retry)
    }

    fn refused(&self, key: &str, status: &Status, _creating: bool) -> Option<EventDraft> {
        let pod = self.world.pod(key)?;
        Some(EventDraft::warning(pod.reference(), "FailedBinding", format!("ephemeral volume: {}", status.message)))
    }
}

/// Calls `changed` with the key of each claim that has gained or lost a user.
fn on_user_change(informers: &Informers, changed: impl Fn(&str) + Send + Sync + 'static) {
    fn user(pod: Option<&Arc<PodView>>) -> Option<&Arc<PodView>> {
        pod.filter(|pod| !pod.claims.is_empty() && observe::is_user(pod))
    }
    informers.pods.on_change(move |delta: &Delta<PodView>| {
        let (old, new) = (user(delta.old.as_ref()), user(delta.new.as_ref()));
        if old.map(|pod| &pod.uid) != new.map(|pod| &pod.uid) {
            old.into_iter().chain(new).flat_map(|pod| claim_keys(pod)).for_each(|key| changed(&key));
        }
    });
}

/// Calls `changed` with the key of each claim that may have become due for release.
fn on_leftover_change(informers: &Informers, changed: impl Fn(&str) + Send + Sync + 'static) {
    let of_pod = move |pod: &Arc<PodView>| {
        pod.claims.iter().for_each(|claim| changed(&api::meta::key_of(&pod.namespace, &claim.name)));
    };
    informers.pods.on_change(move |delta| match (&delta.old, &delta.new) {
        (_, Some(pod)) if pod.is_terminal() => of_pod(pod),
        (Some(pod), None) => of_pod(pod),
        _ => {}
    });
}

/// Calls `changed` with the key of each claim that shares a Pod with a volume whose grant has changed.
fn on_grant_change(informers: &Informers, changed: impl Fn(&str) + Send + Sync + 'static) {
    fn grant(volume: Option<&PersistentVolume>) -> Option<&str> {
        volume?.annotation(volumes::IN_USE_BY)
    }
    let pods = informers.pods.clone();
    informers.volumes.on_change(move |delta| {
        let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
        let Some(key) = new.or(old).filter(|_| grant(old) != grant(new)).and_then(volumes::claim_key) else { return };
        let users = pods.by_index(CLAIM, &key);
        users.iter().filter(|pod| pod.claims.len() > 1).flat_map(|pod| claim_keys(pod)).for_each(|key| changed(&key));
    });
}

/// Calls `changed` when a node comes or goes, or changes in a way that matters for volumes.
fn on_node_change(informers: &Informers, changed: impl Fn() + Send + Sync + 'static) {
    informers.nodes.on_change(move |delta| {
        let summary = |node: &Arc<Node>| {
            let is_temporary = api::maintenance::expires_after(node).is_some();
            let state = [observe::is_ready(node), observe::can_serve(node), observe::has_reported(node), is_temporary];
            (state, node.spec.clone(), node.meta().labels.clone())
        };
        if delta.old.as_ref().map(summary) != delta.new.as_ref().map(summary) {
            changed();
        }
    });
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod release_tests;
#[cfg(test)]
mod scenario_tests;
#[cfg(test)]
mod store_tests;
