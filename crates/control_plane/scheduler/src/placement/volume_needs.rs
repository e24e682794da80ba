//! What a Pod's claims require of its node, and the bindings that its placement makes.
//!
//! ```text
//!  bound claim                     the node must reach the volume, and the access mode must admit another user there
//!  unbound, WaitForFirstConsumer   the node must reach a matching volume, or one is provisioned for it
//!  anything else                   the Pod is blocked on every node
//! ```

use api::advice::Command;
use api::cause::{CauseType, Diagnosis};
use api::meta::Object;
use api::placement::{CLAIM_AWAITED, CLAIMS_APART, CORDONED};
use api::proto::core_v1::{PersistentVolume, PersistentVolumeClaim};
use api::volumes::{self, Backend, Binding, Provisioner, Sharing, Unsuitable};

use crate::model::class::ClaimUse;
use crate::model::node::Offer;
use crate::placement::filter::Reason;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::storage::{Storage, Users};

/// Keeps a group within etcd's limit. The volume controller binds any further claims once the Pod has its node.
const BINDINGS_MAX: usize = 32;
/// How many claims a message names.
pub const NAMES_MAX: usize = 3;

const UNBOUND: &str = "pod has unbound immediate PersistentVolumeClaims";
const AFFINITY: Reason =
    Reason::new(CauseType::VolumeAffinity, "node(s) didn't match PersistentVolume's node affinity");
const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
const TEMPORARY: Reason =
    Reason::new(CauseType::TemporaryNode, "node(s) were temporary and get no lasting local volume");
const ONE_NODE: Reason = Reason::new(
    CauseType::ClaimInUse,
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOnce access mode already in-use on another node",
);
const ONE_POD: Reason = Reason::new(
    CauseType::ClaimInUse,
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
);

/// Why no node can take the Pod.
#[derive(Debug, PartialEq, Eq)]
pub enum Blocked {
    /// A binding is about to become visible, so there is nothing to report.
    Briefly,
    Because(Diagnosis),
}

impl Blocked {
    fn unusable(claim: &str, problem: String) -> Blocked {
        Blocked::Because(Diagnosis::new(problem, CauseType::ClaimUnusable.named(claim)))
    }
}

pub struct VolumeNeeds<'a> {
    /// The bound volumes that only some nodes can reach.
    pinned: Vec<&'a PersistentVolume>,
    /// The exclusive claims that are in use, by name.
    in_use: Vec<(&'a str, Sharing, &'a Users)>,
    unbound: Vec<Unbound<'a>>,
}

struct Unbound<'a> {
    claim: &'a PersistentVolumeClaim,
    matches: Vec<&'a PersistentVolume>,
    provisioner: Option<Provisioner<'a>>,
}

enum Choice<'a> {
    Existing(&'a PersistentVolume),
    New(Provisioner<'a>),
}

impl<'a> VolumeNeeds<'a> {
    /// # Errors
    /// If one of the claims blocks the Pod.
    pub fn of(claims: &[ClaimUse], cluster: &'a Cluster) -> Result<Self, Blocked> {
        let storage = cluster.storage();
        let mut needs = VolumeNeeds { pinned: Vec::new(), in_use: Vec::new(), unbound: Vec::new() };
        for used in claims {
            let claim = usable_claim(used, storage)?;
            if volumes::volume_name(claim).is_empty() {
                needs.unbound.push(unbound(claim, cluster)?);
            } else {
                let volume = bound_volume(claim, cluster)?;
                let has_affinity = volume.spec.as_ref().is_some_and(|spec| spec.node_affinity.is_some());
                if has_affinity || matches!(volumes::backend(volume), Ok(Backend::Local { .. })) {
                    needs.pinned.push(volume);
                }
            }
            let sharing = volumes::sharing(claim);
            let users = storage.users(&used.key).filter(|_| sharing != Sharing::ManyNodes);
            needs.in_use.extend(users.map(|users| (claim.name(), sharing, users)));
        }
        Ok(needs)
    }

    /// Why this node cannot take the Pod.
    pub fn objection(&self, index: NodeIndex, name: &str, offer: &Offer) -> Option<Reason> {
        if !self.pinned.iter().all(|volume| volumes::admits_named(volume, name, &offer.labels)) {
            return Some(AFFINITY);
        }
        for (_, sharing, users) in &self.in_use {
            if *sharing == Sharing::OnePod {
                return Some(ONE_POD);
            }
            if !users.contains_key(&index) {
                return Some(ONE_NODE);
            }
        }
        self.choose(name, offer).err()
    }

    /// Whether the node could serve the claims if no other Pod used them.
    pub fn are_reachable(&self, name: &str, offer: &Offer) -> bool {
        self.pinned.iter().all(|volume| volumes::admits_named(volume, name, &offer.labels))
            && self.choose(name, offer).is_ok()
    }

    /// Sentences that name the nodes to which the claims confine the Pod.
    pub fn describe(&self, cluster: &Cluster) -> Diagnosis {
        let reaching = |pinned: &[&PersistentVolume]| -> Vec<NodeIndex> {
            let nodes = cluster.offers().filter(|(_, node, offer)| {
                pinned.iter().all(|volume| volumes::admits_named(volume, &node.name, &offer.labels))
            });
            nodes.map(|(index, ..)| index).collect()
        };
        let claim = |volume: &'a PersistentVolume| volumes::claim_ref(volume).map_or("", |claim| claim.name.as_str());
        let mut places: Vec<_> = self.pinned.iter().map(|&it| (reaching(&[it]), claim(it), "is")).collect();
        let is_apart =
            places.len() > 1 && places.iter().all(|it| !it.0.is_empty()) && reaching(&self.pinned).is_empty();
        places.extend(self.in_use.iter().map(|(name, _, users)| (users.keys().copied().collect(), *name, "is in use")));
        // One claim stands for all that have the same nodes.
        places.sort();
        places.dedup_by(|a, b| a.0 == b.0);
        let sentences = places.iter().take(NAMES_MAX).map(|(nodes, claim, verb)| {
            names(nodes, cluster).reworded(|nodes| format!("Claim {claim:?} {verb} on {nodes}."))
        });
        let apart = is_apart.then(|| Diagnosis::new(CLAIMS_APART, CauseType::ClaimsApart));
        sentences.chain(apart).fold(Diagnosis::default(), Diagnosis::and)
    }

    /// The bindings to commit together with the Pod's own, on a node to which there is no objection.
    pub fn bindings(&self, name: &str, offer: &Offer) -> Vec<Binding> {
        let choices = self.unbound.iter().zip(self.choose(name, offer).unwrap_or_default());
        let bindings = choices.take(BINDINGS_MAX).map(|(unbound, choice)| match choice {
            Choice::Existing(volume) => volumes::bind(unbound.claim, volume),
            Choice::New(provisioner) => provisioner.provision(unbound.claim, name, &offer.labels),
        });
        bindings.collect()
    }

    /// One choice for each unbound claim, or why the node cannot serve all of them.
    fn choose(&self, name: &str, offer: &Offer) -> Result<Vec<Choice<'a>>, Reason> {
        let mut choices: Vec<Choice<'a>> = Vec::new();
        for unbound in &self.unbound {
            let is_chosen = |volume: &PersistentVolume| {
                choices
                    .iter()
                    .any(|choice| matches!(choice, Choice::Existing(chosen) if chosen.name() == volume.name()))
            };
            let reachable = unbound.matches.iter().copied();
            let reachable =
                reachable.filter(|volume| volumes::admits_named(volume, name, &offer.labels) && !is_chosen(volume));
            let choice = match volumes::best_match(unbound.claim, reachable) {
                Some(volume) => Choice::Existing(volume),
                None => Choice::New(unbound.provisioner_for(offer)?),
            };
            choices.push(choice);
        }
        Ok(choices)
    }
}

impl<'a> Unbound<'a> {
    fn provisioner_for(&self, offer: &Offer) -> Result<Provisioner<'a>, Reason> {
        let unavailable = || Reason::new(CauseType::VolumeUnavailable, NO_VOLUME);
        let provisioner = self.provisioner.ok_or_else(unavailable)?;
        match provisioner.check_node(self.claim, &offer.labels, offer.is_temporary) {
            Ok(()) => Ok(provisioner),
            Err(Unsuitable::Topology) => Err(unavailable()),
            Err(Unsuitable::TemporaryNode) => Err(TEMPORARY),
        }
    }
}

fn names(nodes: &[NodeIndex], cluster: &Cluster) -> Diagnosis {
    let mut nodes: Vec<_> = nodes.iter().map(|index| cluster.node(*index)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    match nodes[..] {
        [] => "no node: none matches the nodeAffinity of its volume".into(),
        [node] if node.offer.as_ref().is_some_and(|offer| offer.unschedulable) => {
            Diagnosis::new(format!("node {}{CORDONED}", node.name), CauseType::VolumeNodeCordoned.named(&node.name))
        }
        [node] => format!("node {}", node.name).into(),
        [first, ..] => format!("node {} and {} more", first.name, nodes.len() - 1).into(),
    }
}

fn usable_claim<'a>(used: &ClaimUse, storage: &'a Storage) -> Result<&'a PersistentVolumeClaim, Blocked> {
    let name = api::meta::split_key(&used.key).1;
    let (cause, problem) = match (storage.claim(&used.key), &used.owner_uid) {
        (None, None) => (
            CauseType::ClaimMissing,
            format!("persistentvolumeclaim \"{name}\" not found; create it in the Pod's namespace"),
        ),
        (None, Some(_)) => (CauseType::ClaimAwaited, format!("{CLAIM_AWAITED} \"{name}\"")),
        (Some(claim), Some(uid)) if claim.controller().is_none_or(|owner| owner.uid != *uid) => (
            CauseType::ClaimUnusable,
            format!(
                "persistentvolumeclaim \"{name}\" was not created for this pod (pod is not owner); delete the claim, or rename \
             the Pod or its ephemeral volume"
            ),
        ),
        (Some(claim), _) if claim.is_deleting() => (
            CauseType::ClaimUnusable,
            format!("persistentvolumeclaim \"{name}\" is being deleted; create it again when it is gone"),
        ),
        (Some(claim), _) if storage.is_binding(claim.uid()) => return Err(Blocked::Briefly),
        (Some(claim), _) => return Ok(claim),
    };
    Err(Blocked::Because(Diagnosis::new(problem, cause.named(name))))
}

fn unbound<'a>(claim: &'a PersistentVolumeClaim, cluster: &'a Cluster) -> Result<Unbound<'a>, Blocked> {
    let storage = cluster.storage();
    let matches: Vec<_> =
        storage.unbound_volumes().filter(|volume| volumes::check_match(volume, claim).is_ok()).collect();
    let policy = storage.policy(claim);
    // The volume controller binds a reserved volume at once, whatever the binding mode.
    let is_immediate = !policy.waits_for_consumer || !matches.iter().all(|volume| volumes::is_free(volume));
    match policy.provisioner {
        Err(obstacle) if matches.is_empty() => {
            let summary = if is_immediate { UNBOUND } else { NO_VOLUME };
            let problem = format!("{summary}: persistentvolumeclaim \"{}\": {obstacle}", claim.name());
            Err(match obstacle {
                volumes::Obstacle::UnknownClass(class) => {
                    let why = Diagnosis::new(problem, CauseType::ClaimUnusable.named(claim.name()));
                    Blocked::Because(why.with(CauseType::StorageClassMissing.named(class)))
                }
                _ => Blocked::unusable(claim.name(), problem),
            })
        }
        Ok(provisioner) if is_immediate && matches.is_empty() => {
            Err(lacks_permanent_node(claim, provisioner, cluster).unwrap_or_else(|| unbound_immediate(claim, storage)))
        }
        _ if is_immediate => Err(unbound_immediate(claim, storage)),
        provisioner => Ok(Unbound { claim, matches, provisioner: provisioner.ok() }),
    }
}

/// For a claim that the volume controller provisions: set if only temporary nodes could hold its volume.
fn lacks_permanent_node(
    claim: &PersistentVolumeClaim,
    provisioner: Provisioner<'_>,
    cluster: &Cluster,
) -> Option<Blocked> {
    let mut temporary = 0_usize;
    for (_, _, offer) in cluster.offers().filter(|(_, _, offer)| !offer.unschedulable && !offer.is_unready) {
        match provisioner.check_node(claim, &offer.labels, offer.is_temporary) {
            Ok(()) => return None,
            Err(Unsuitable::TemporaryNode) => temporary += 1,
            Err(Unsuitable::Topology) => {}
        }
    }
    let problem = format!("{UNBOUND}: persistentvolumeclaim {:?}: {temporary} {TEMPORARY}", claim.name());
    let why = Diagnosis::new(problem, CauseType::ClaimUnusable.named(claim.name()));
    (temporary > 0).then(|| Blocked::Because(why.with(TEMPORARY.cause(temporary))))
}

fn unbound_immediate(claim: &PersistentVolumeClaim, storage: &Storage) -> Blocked {
    let (name, wanted) = (claim.name(), volumes::volume_name(claim));
    let problem = match storage.volume(wanted).map(|volume| volumes::check_match(volume, claim)) {
        Some(Err(mismatch)) => format!("persistentvolumeclaim {name:?} cannot bind to volume {wanted:?}: {mismatch}"),
        None if !wanted.is_empty() => {
            format!("persistentvolumeclaim {name:?}: volume {wanted:?} does not exist; create it")
        }
        _ => format!("see {}", Command::within("kubectl describe pvc", claim.namespace()).arg(name)),
    };
    Blocked::unusable(name, format!("{UNBOUND}: {problem}"))
}

fn bound_volume<'a>(claim: &PersistentVolumeClaim, cluster: &'a Cluster) -> Result<&'a PersistentVolume, Blocked> {
    let (name, volume_name) = (claim.name(), volumes::volume_name(claim));
    let Some(volume) = cluster.storage().volume(volume_name).filter(|volume| volumes::is_bound(claim, volume)) else {
        return Err(match volumes::claim_phase(claim) {
            "Lost" => Blocked::unusable(
                name,
                format!(
                    "persistentvolumeclaim \"{name}\" bound to non-existent persistentvolume \"{volume_name}\"; restore the \
                 volume, or recreate the claim to start empty"
                ),
            ),
            // The informer of the volumes is behind that of the claims, or the claim is about to become Lost.
            _ if claim.annotation(volumes::BIND_COMPLETED).is_some() => Blocked::Briefly,
            _ => unbound_immediate(claim, cluster.storage()),
        });
    };
    match volumes::backend(volume) {
        Err(problem) => {
            Err(Blocked::unusable(name, format!("persistentvolume \"{volume_name}\" cannot be mounted: {problem}")))
        }
        Ok(Backend::Local { node, .. }) if !cluster.is_registered(node) => Err(Blocked::unusable(
            name,
            format!(
                "the data of persistentvolumeclaim \"{name}\" is on node {node}, which has been deleted; join that machine \
             again with the same name and disk, or recreate the claim to start empty"
            ),
        )),
        Ok(_) => Ok(volume),
    }
}
