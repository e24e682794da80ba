//! The next step for one PersistentVolumeClaim; pure.
//!
//! ```text
//!  Pending --a volume is matched or provisioned--> Bound <--> Lost (the volume is gone, or belongs to another claim)
//! ```

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::meta::{self, Object, object_reference};
use api::proto::core_v1::{Node, PersistentVolume, PersistentVolumeClaim};
use api::volumes::{self, BIND_COMPLETED, Binding, CLAIM_PROTECTION, Obstacle, Provisioner, Unsuitable};
use api::{maintenance, taint};

use super::observe::{World, can_serve, has_reported};
use super::release;
use crate::runtime::plan::{EventDraft, Plan, Precondition, Write};

/// Events expire, so the reason why a claim waits is recorded again at this interval.
const REMIND_EVERY: Duration = Duration::from_secs(540);

pub fn decide(claim: &PersistentVolumeClaim, world: &impl World) -> Plan {
    let name = volumes::volume_name(claim);
    let is_protected = meta::has_finalizer(claim.meta(), CLAIM_PROTECTION);
    if claim.is_deleting() {
        // A Pod that waits for an unbound claim has nothing mounted, and would wait for ever.
        if is_protected && (name.is_empty() || world.users(claim).is_empty()) {
            let release = Write::release(PersistentVolumeClaim::INFO, claim.meta(), CLAIM_PROTECTION);
            return write(release, "no Pod uses it");
        }
        return Plan::nothing("it is being deleted");
    }
    if !is_protected {
        let mut protected = claim.clone();
        meta::add_finalizer(protected.metadata.get_or_insert_default(), CLAIM_PROTECTION);
        return write(Write::update(protected), "restoring its finalizer");
    }
    if let Some(plan) = release::decide(claim, world) {
        return plan;
    }
    if name.is_empty() {
        return find_volume(claim, world);
    }
    let was_bound = claim.annotation(BIND_COMPLETED).is_some();
    let Some(volume) = world.volume(name) else {
        if !was_bound {
            return wait(warning(claim, "FailedBinding", format!("volume \"{name}\" does not exist; create it")));
        }
        let message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
        return lose(
            claim,
            Precondition::absent(PersistentVolume::INFO, "", name),
            warning(claim, "ClaimLost", message),
        );
    };
    if volumes::is_bound(claim, &volume) {
        return if was_bound { bound(claim, &volume) } else { commit(volumes::bind(claim, &volume)) };
    }
    match volumes::check_match(&volume, claim) {
        Ok(()) => commit(volumes::bind(claim, &volume)),
        Err(mismatch) => {
            let message = format!("Cannot bind to requested volume \"{name}\": {mismatch}");
            if was_bound {
                let unchanged = Precondition::seen(PersistentVolume::INFO, volume.meta());
                return lose(claim, unchanged, warning(claim, "ClaimMisbound", message));
            }
            let reason = if mismatch == volumes::Mismatch::Taken { "FailedBinding" } else { "VolumeMismatch" };
            wait(warning(claim, reason, message))
        }
    }
}

/// For a claim that names no volume.
fn find_volume(claim: &PersistentVolumeClaim, world: &impl World) -> Plan {
    let (class, classes) = (volumes::claim_class(claim), world.classes());
    let policy = volumes::policy(claim, &classes, world.has_static_volumes(class.unwrap_or_default()));
    // A Pod that is on a node already has bypassed the scheduler, which would have bound the claim.
    let consumer = world.users(claim).iter().find_map(|pod| world.node(&pod.node));
    let is_due = consumer.is_some() || !policy.waits_for_consumer;
    let is_usable = |volume: &&PersistentVolume| {
        !volumes::is_free(volume) || (is_due && consumer.as_ref().is_none_or(|node| volumes::admits(volume, node)))
    };
    let candidates = world.candidates(claim);
    if let Some(volume) = volumes::best_match(claim, candidates.iter().map(Arc::as_ref).filter(is_usable)) {
        return commit(volumes::bind(claim, volume));
    }
    if let (None, Some(default)) = (class, volumes::default_class(&classes)) {
        let mut classified = claim.clone();
        classified.spec.get_or_insert_default().storage_class_name = Some(default.name().to_owned());
        return write(Write::update(classified), "assigning the default class");
    }
    let has_match = || volumes::best_match(claim, candidates.iter().map(Arc::as_ref)).is_some();
    match policy.provisioner {
        Ok(provisioner) if is_due => provision(claim, provisioner, world),
        Err(obstacle @ (Obstacle::NoClass | Obstacle::NoDefaultClass)) => {
            wait(EventDraft::normal(object_reference(claim), "FailedBinding", obstacle.to_string()))
        }
        Err(obstacle) if is_due || !has_match() => wait(warning(claim, "ProvisioningFailed", obstacle.to_string())),
        _ => {
            let message = "waiting for first consumer to be created before binding";
            wait(EventDraft::normal(object_reference(claim), "WaitForFirstConsumer", message))
        }
    }
}

fn provision(claim: &PersistentVolumeClaim, provisioner: Provisioner<'_>, world: &impl World) -> Plan {
    if !provisioner.is_local() {
        return commit(provisioner.provision(claim, "", &Default::default()));
    }
    let check =
        |node: &Node| provisioner.check_node(claim, &node.meta().labels, maintenance::expires_after(node).is_some());
    let consumers: Vec<Arc<Node>> = world.users(claim).iter().filter_map(|pod| world.node(&pod.node)).collect();
    let nodes = if consumers.is_empty() { open_nodes(claim, world) } else { consumers.clone() };
    // Only its agent's first report tells whether a node that has joined is temporary.
    if let Some(node) = nodes.iter().find(|node| has_reported(node) && check(node).is_ok()) {
        return commit(provisioner.provision(claim, node.name(), &node.meta().labels));
    }
    let class = provisioner.class.name();
    let remedy = format!(
        "use a permanent node or a shared storage class, or name the node in the allowedTopologies of storage class {class}"
    );
    let problem = match consumers.first().map(|node| (node.name(), check(node))) {
        Some((node, Ok(()))) => format!("its Pod is on node {node}, whose agent has not reported yet"),
        Some((node, Err(Unsuitable::Topology))) => {
            format!("its Pod is on node {node}, outside the allowedTopologies of storage class {class}")
        }
        Some((node, Err(Unsuitable::TemporaryNode))) => {
            format!("its Pod is on the temporary node {node}, which gets no lasting local volume; {remedy}")
        }
        None if nodes.iter().any(|node| check(node) == Err(Unsuitable::TemporaryNode)) => {
            format!("only temporary nodes are available, which get no lasting local volume; {remedy}")
        }
        None => format!(
            "no ready, schedulable node with an up-to-date agent can hold a volume of storage class {class}; \
             see `kubectl get nodes`"
        ),
    };
    wait(warning(claim, "ProvisioningFailed", problem))
}

/// The nodes for a local volume that has no Pod yet: untainted ones first, spread by rendezvous hashing.
fn open_nodes(claim: &PersistentVolumeClaim, world: &impl World) -> Vec<Arc<Node>> {
    let mut nodes = world.nodes();
    nodes.retain(|node| can_serve(node) && node.spec.as_ref().is_none_or(|spec| !spec.unschedulable));
    nodes.sort_by_cached_key(|node| {
        let mut hasher = DefaultHasher::new();
        (claim.uid(), node.name()).hash(&mut hasher);
        let is_untainted = node.spec.as_ref().is_none_or(|spec| taint::first_untolerated(&spec.taints, &[]).is_none());
        std::cmp::Reverse((is_untainted, hasher.finish()))
    });
    nodes
}

fn commit(binding: Binding) -> Plan {
    let event = |message| EventDraft::normal(object_reference(&binding.claim), "ProvisioningSucceeded", message);
    let events = binding.provisioned_message().map(event).into_iter().collect();
    let volume = if binding.is_new { Write::create(binding.volume) } else { Write::update(binding.volume) };
    Plan { writes: vec![Write::update(binding.claim), volume], events, ..Plan::nothing("binding it") }
}

/// Follows a raised request, and copies the volume's properties into the status.
fn bound(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Plan {
    let mut plan = Plan::nothing("it is bound");
    let (request, mut capacity) = (volumes::request(claim), volumes::capacity(volume));
    if request > capacity && volumes::is_provisioned(volume) {
        // A directory has no size, so only the number changes.
        let mut resized = volume.clone();
        resized.spec.get_or_insert_default().capacity = volumes::sized(request);
        plan.writes.push(Write::update(resized));
        let message = format!("the capacity is now {request}; it is not enforced");
        plan.events.push(EventDraft::normal(object_reference(claim), "VolumeResizeSuccessful", message));
        capacity = request;
    } else if request > capacity {
        let message = format!("an administrator must raise spec.capacity of the static volume {}", volume.name());
        plan.events.push(warning(claim, "VolumeResizeFailed", message));
    }
    let mut updated = claim.clone();
    let status = updated.status.get_or_insert_default();
    "Bound".clone_into(&mut status.phase);
    status.access_modes = volumes::volume_modes(volume).to_vec();
    status.capacity = volumes::sized(capacity);
    if updated.status != claim.status {
        plan.writes.insert(0, Write::update_status(updated));
    }
    plan
}

/// `evidence` is what was seen of the volume. Its informer may be behind that of the claims.
fn lose(claim: &PersistentVolumeClaim, evidence: Precondition, event: EventDraft) -> Plan {
    if volumes::claim_phase(claim) == "Lost" {
        return Plan::nothing("it is lost");
    }
    let mut lost = claim.clone();
    "Lost".clone_into(&mut lost.status.insert(Default::default()).phase);
    Plan {
        preconditions: vec![evidence],
        events: vec![event],
        ..write(Write::update_status(lost), "it has lost its volume")
    }
}

fn wait(event: EventDraft) -> Plan {
    let why = event.message.clone();
    Plan { events: vec![event], requeue_after: Some(REMIND_EVERY), ..Plan::nothing(why) }
}

fn write(write: Write, why: &str) -> Plan {
    Plan { writes: vec![write], ..Plan::nothing(why) }
}

fn warning(claim: &PersistentVolumeClaim, reason: &str, message: impl Into<String>) -> EventDraft {
    EventDraft::warning(object_reference(claim), reason, message)
}
