//! The next step for one PersistentVolume; pure.
//!
//! ```text
//!  Pending --> Available --> Bound --the claim is gone--> Released --Retain--> stays
//!                                                            |  ^
//!                                                  Delete:   v  | error          a node sets `started`, deletes the data,
//!                                             status.deletion   Failed           and sets `done`; then the volume is removed
//! ```
//!
//! Data is deleted only on such an order. The order is conditional on the claim's absence in the store, and can be withdrawn
//! until the node has started.

use std::sync::Arc;

use api::advice::Command;
use api::kind::Kind;
use api::meta::{self, Object, object_reference};
use api::proto::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeStatus, VolumeDeletion};
use api::proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use api::time::{self, Instant};
use api::volumes::{self, Backend, DELETE, IN_USE_BY, RECYCLE, VOLUME_PROTECTION};
use chrono::TimeDelta;

use super::observe::{World, can_serve, is_user};
use crate::cache::pod_view::PodView;
use crate::runtime::plan::{EventDraft, Plan, Precondition, Write};

/// How long a node may fail to delete a shared volume before the next node gets the order.
const NEXT_NODE_AFTER: TimeDelta = TimeDelta::seconds(30);

const FAILED_DELETE: &str = "VolumeFailedDelete";

/// The state that a volume should have.
#[derive(Default)]
struct Target {
    phase: &'static str,
    reason: &'static str,
    message: String,
    deletion: Option<VolumeDeletion>,
    grant: Option<String>,
    /// What a change of the grant depends on.
    evidence: Vec<Precondition>,
    /// The finalizer stays, even if the volume is being deleted.
    is_needed: bool,
    /// Nothing is left of the volume but the object.
    is_finished: bool,
    look_again: Option<TimeDelta>,
}

impl Target {
    fn phase(phase: &'static str) -> Self {
        Target { phase, ..Target::default() }
    }

    fn failed(reason: &'static str, message: impl Into<String>) -> Self {
        Target { reason, message: message.into(), ..Target::phase("Failed") }
    }

    fn finished() -> Self {
        Target { is_finished: true, ..Target::default() }
    }
}

pub fn decide(volume: &PersistentVolume, world: &impl World, now: Instant) -> Plan {
    if volumes::deletion(volume).is_some_and(|deletion| deletion.started) {
        return reach(volume, delete_data(volume, world, now), now);
    }
    let Some(reference) = volumes::claim_ref(volume).filter(|reference| !reference.uid.is_empty()) else {
        return reach(volume, Target::phase("Available"), now);
    };
    let key = meta::key_of(&reference.namespace, &reference.name);
    let successor = match world.claim(&key) {
        Some(claim) if claim.uid() == reference.uid => return reach(volume, claimed(volume, &claim, world), now),
        other => other,
    };
    let mut plan = reach(volume, released(volume, &key, successor.as_deref(), world, now), now);
    let (namespace, name) = (reference.namespace.clone(), reference.name.clone());
    plan.preconditions.push(match successor {
        None => Precondition::absent(PersistentVolumeClaim::INFO, &namespace, &name),
        Some(claim) => {
            let identity = ObjectMeta { namespace, name, uid: claim.uid().to_owned(), ..Default::default() };
            Precondition::seen(PersistentVolumeClaim::INFO, &identity)
        }
    });
    plan
}

/// For a volume whose claim exists.
fn claimed(volume: &PersistentVolume, claim: &PersistentVolumeClaim, world: &impl World) -> Target {
    let name = volumes::volume_name(claim);
    if !name.is_empty() && name != volume.name() {
        return Target { message: format!("its claim is bound to volume {name}"), ..Target::phase("Released") };
    }
    let mut target = Target { is_needed: true, ..Target::phase("Bound") };
    let users = if volumes::needs_grant(volume, claim) { world.users(claim) } else { Vec::new() };
    // A Pod on a node that cannot reach the volume would hold it without ever starting.
    let can_mount = |node: &str| world.node(node).is_none_or(|node| volumes::admits(volume, &node));
    let current = volume.annotation(IN_USE_BY);
    for pod in users.iter().filter(|pod| can_mount(&pod.node)) {
        let grant = volumes::grant(claim, &pod.node, &pod.uid);
        let is_holder = current == Some(&grant);
        match awaited_volume(pod, claim.name(), world) {
            None if is_holder => return Target { grant: Some(grant), evidence: Vec::new(), ..target },
            None => target.grant = target.grant.or(Some(grant)),
            // If that view is out of date, the Pod may be running, and must keep its grant.
            Some(awaited) if is_holder => {
                let unchanged = Precondition::seen(PersistentVolume::INFO, awaited.meta());
                if !target.evidence.contains(&unchanged) {
                    target.evidence.push(unchanged);
                }
            }
            Some(_) => {}
        }
    }
    target
}

/// A volume that the Pod must be granted before that of `claim_name`. Pods acquire their volumes in the order of the claims'
/// names, so that two Pods cannot each hold what the other waits for.
fn awaited_volume(pod: &PodView, claim_name: &str, world: &impl World) -> Option<Arc<PersistentVolume>> {
    pod.claims.iter().filter(|earlier| earlier.name.as_str() < claim_name).find_map(|earlier| {
        let claim = world.claim(&meta::key_of(&pod.namespace, &earlier.name))?;
        let grant = volumes::grant(&claim, &pod.node, &pod.uid);
        world.volume(volumes::volume_name(&claim)).filter(|volume| {
            volumes::is_bound(&claim, volume)
                && volumes::needs_grant(volume, &claim)
                && volume.annotation(IN_USE_BY) != Some(&grant)
        })
    })
}

/// For a volume whose claim is gone. `successor` is a newer claim with the same name.
fn released(
    volume: &PersistentVolume,
    claim_key: &str,
    successor: Option<&PersistentVolumeClaim>,
    world: &impl World,
    now: Instant,
) -> Target {
    match volume.spec.as_ref().map_or("", |spec| &spec.persistent_volume_reclaim_policy) {
        DELETE if volumes::is_provisioned(volume) => {}
        DELETE => {
            let message =
                "Raftsman deletes only the volumes that it provisioned; delete the data yourself, then this volume";
            return Target::failed(FAILED_DELETE, message);
        }
        RECYCLE => return Target::failed("VolumeFailedRecycle", "Recycle is not supported; the data is still there"),
        _ => return Target::phase("Released"),
    }
    // This happens only if someone has removed the claim's finalizer.
    let replaced_at = successor.and_then(Object::created_at);
    let pods = world.pods(claim_key);
    if let Some(pod) = pods.iter().find(|pod| is_user(pod) && (replaced_at.is_none() || pod.created < replaced_at)) {
        let message = format!("waiting for Pod {} to end before deleting the data", pod.name);
        return Target { message, is_needed: true, ..Target::phase("Released") };
    }
    if volumes::is_initialized(volume) { delete_data(volume, world, now) } else { Target::finished() }
}

fn delete_data(volume: &PersistentVolume, world: &impl World, now: Instant) -> Target {
    let current = volumes::deletion(volume).cloned().unwrap_or_default();
    if current.done {
        return Target::finished();
    }
    let (node, look_again) = match volumes::backend(volume) {
        Ok(Backend::Local { node, .. }) => (world.node(node).map(|_| node.to_owned()), None),
        _ => shared_deleter(volume, &current, &world.nodes(), now),
    };
    let Some(node) = node else {
        let message = match volumes::backend(volume) {
            Ok(Backend::Local { node, .. }) => format!(
                "node {node}, which holds the data, has been deleted; join it again, or run {} to leave \
                 the data on its disk",
                Command::new("kubectl delete pv").arg(volume.name())
            ),
            _ => "no ready node with an up-to-date agent can reach the volume; its data will be deleted when one can"
                .to_owned(),
        };
        return Target { deletion: Some(current).filter(|it| it.started), ..Target::failed(FAILED_DELETE, message) };
    };
    let deletion =
        if node == current.node { current } else { VolumeDeletion { node, error: String::new(), ..current } };
    if deletion.error.is_empty() {
        return Target { deletion: Some(deletion), is_needed: true, ..Target::phase("Released") };
    }
    let message = format!("node {} cannot delete the data: {}", deletion.node, deletion.error);
    Target { deletion: Some(deletion), look_again, ..Target::failed(FAILED_DELETE, message) }
}

/// The node that is to delete a shared volume, and when to choose again. The first choice is the node that created it.
fn shared_deleter(
    volume: &PersistentVolume,
    current: &VolumeDeletion,
    nodes: &[Arc<Node>],
    now: Instant,
) -> (Option<String>, Option<TimeDelta>) {
    let able = nodes.iter().filter(|node| can_serve(node) && volumes::admits(volume, node));
    let able: Vec<&str> = able.map(|node| node.name()).collect();
    let status = volume.status.clone().unwrap_or_default();
    let Some(index) = able.iter().position(|name| *name == current.node) else {
        let creator = status.directory.map(|directory| directory.node).filter(|node| able.contains(&node.as_str()));
        return (creator.or_else(|| able.first().map(|name| (*name).to_owned())), None);
    };
    let failed_at = time::opt(&status.last_phase_transition_time).filter(|_| status.phase == "Failed").unwrap_or(now);
    let left = NEXT_NODE_AFTER - (now - failed_at);
    let step = usize::from(!current.error.is_empty() && left <= TimeDelta::zero());
    (Some(able[(index + step) % able.len()].to_owned()), Some(left).filter(|left| *left > TimeDelta::zero()))
}

/// The one write that brings the volume closer to its target.
fn reach(volume: &PersistentVolume, target: Target, now: Instant) -> Plan {
    let write = |write, why: &str| Plan { writes: vec![write], ..Plan::nothing(why) };
    let is_protected = meta::has_finalizer(volume.meta(), VOLUME_PROTECTION);
    if volume.is_deleting() && is_protected && !target.is_needed {
        return write(Write::release(PersistentVolume::INFO, volume.meta(), VOLUME_PROTECTION), "it is not needed");
    }
    if target.is_finished {
        if volume.is_deleting() {
            return Plan::nothing("waiting for other finalizers");
        }
        let (uid, resource_version) = (Some(volume.uid().to_owned()), Some(volume.resource_version().to_owned()));
        let options =
            DeleteOptions { preconditions: Some(Preconditions { uid, resource_version }), ..Default::default() };
        return write(Write::delete(PersistentVolume::INFO, "", volume.name(), options), "it has no data");
    }
    let (mut updated, old) = (volume.clone(), volume.status.clone().unwrap_or_default());
    let metadata = updated.metadata.get_or_insert_default();
    if !volume.is_deleting() {
        meta::add_finalizer(metadata, VOLUME_PROTECTION);
    }
    metadata.annotations.remove(IN_USE_BY);
    metadata.annotations.extend(target.grant.map(|grant| (IN_USE_BY.to_owned(), grant)));
    let is_news = target.phase == "Failed" && target.message != old.message;
    let event = is_news.then(|| EventDraft::warning(object_reference(volume), target.reason, &target.message));
    let changed_at = if old.phase == target.phase { old.last_phase_transition_time } else { Some(time::to_time(now)) };
    updated.status = Some(PersistentVolumeStatus {
        phase: target.phase.to_owned(),
        reason: target.reason.to_owned(),
        message: target.message,
        last_phase_transition_time: changed_at,
        directory: old.directory,
        deletion: target.deletion,
    });
    Plan {
        writes: (updated != *volume).then(|| Write::update_status(updated)).into_iter().collect(),
        preconditions: target.evidence,
        events: event.into_iter().collect(),
        requeue_after: target.look_again.and_then(|delay| delay.to_std().ok()),
        ..Plan::nothing(format!("it is {}", target.phase))
    }
}
