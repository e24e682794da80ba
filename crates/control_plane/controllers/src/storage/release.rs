//! Releases the ephemeral volumes of finished Pods, by deleting their claims; pure.
//!
//! A succeeded Pod's go at once. A failed Pod's may explain the failure, so they stay until their disk or quota is needed.

use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::meta::{Object, key_of};
use api::proto::core_v1::{PersistentVolume, PersistentVolumeClaim};
use api::proto::meta_v1::{DeleteOptions, Preconditions};
use api::quota::{self, Totals, Usage};
use api::volumes::{self, Backend};

use super::observe::{World, is_ready};
use crate::cache::pod_view::{Phase, PodView};
use crate::runtime::plan::{EventDraft, Plan, Precondition, Write};

/// Claims that one Plan releases. A group has a limited size.
const RELEASES_MAX: usize = 16;

/// An ephemeral claim whose Pod has finished, that no other Pod names, and whose data need not be retained.
struct Leftover<'a> {
    claim: &'a PersistentVolumeClaim,
    pod: Arc<PodView>,
    volume: Option<Arc<PersistentVolume>>,
}

impl<'a> Leftover<'a> {
    fn of(claim: &'a PersistentVolumeClaim, world: &impl World) -> Option<Self> {
        let [owner] = &claim.meta().owner_references[..] else { return None };
        let pod = world.pod(&key_of(claim.namespace(), &owner.name))?;
        let volume = match volumes::volume_name(claim) {
            "" => None,
            name => Some(world.volume(name).filter(|volume| volumes::is_disposable(volume))?),
        };
        // The garbage collector handles a deleted Pod's claims, which may be meant to be orphaned.
        let is_finished = pod.uid == owner.uid && pod.is_terminal() && pod.deletion.is_none();
        let is_ephemeral = pod.claims.iter().any(|it| it.name == claim.name() && it.template.is_some());
        let is_left = is_finished && is_ephemeral && !claim.is_deleting() && world.pods(&claim.key()).is_empty();
        // A Pod that has failed with its node may still run there, and another node would delete a shared volume under it.
        let may_run = pod.phase == Phase::Failed
            && matches!(volume.as_deref().map(volumes::backend), Some(Ok(Backend::Shared { .. })))
            && world.node(&pod.node).is_some_and(|node| !is_ready(&node));
        (is_left && !may_run).then_some(Leftover { claim, pod, volume })
    }

    /// Whether the Pod's node has asked for the release.
    fn is_disk_short(&self) -> bool {
        let request = volumes::pressure_condition(&self.claim.name()[self.pod.name.len() + 1..]);
        self.pod.conditions.iter().any(|(kind, status)| *kind == request && status == "True")
    }

    fn release(&self, plan: &mut Plan, cause: &str) {
        let claim = self.claim;
        let (uid, resource_version) = (Some(claim.uid().to_owned()), Some(claim.resource_version().to_owned()));
        let options =
            DeleteOptions { preconditions: Some(Preconditions { uid, resource_version }), ..Default::default() };
        plan.writes.push(Write::delete(PersistentVolumeClaim::INFO, claim.namespace(), claim.name(), options));
        plan.preconditions.extend(self.volume.iter().map(|it| Precondition::seen(PersistentVolume::INFO, it.meta())));
        if self.pod.phase == Phase::Failed {
            let message = format!("Deleted the ephemeral volume claim {} and its data because {cause}", claim.name());
            plan.events.push(EventDraft::warning(self.pod.reference(), "EphemeralVolumeReleased", message));
        }
    }
}

/// Releases the claim if its Pod has succeeded, or has failed and the volume's disk is short.
pub fn decide(claim: &PersistentVolumeClaim, world: &impl World) -> Option<Plan> {
    let leftover = Leftover::of(claim, world).filter(|it| it.pod.phase == Phase::Succeeded || it.is_disk_short())?;
    let mut plan = Plan::nothing("its Pod has finished");
    leftover.release(&mut plan, &format!("of disk pressure on node {}", leftover.pod.node));
    Some(plan)
}

/// Releases the oldest claims that keep those which the Pod has `wanted` out of a ResourceQuota, unless that would not be
/// enough. `None` if they fit already.
pub fn for_quota(pod: &PodView, wanted: &[PersistentVolumeClaim], world: &impl World) -> Option<Plan> {
    let (quotas, claims) = (world.quotas(&pod.namespace), world.claims_in(&pod.namespace));
    // The status of a quota lags, and counts what has just been released.
    let (mut used, mut requested) = (Totals::default(), Totals::default());
    let staying = claims.iter().filter(|claim| !claim.is_deleting() || !world.users(claim).is_empty());
    staying.for_each(|claim| used.add(&Usage::of_claim(claim)));
    wanted.iter().for_each(|claim| requested.add(&Usage::of_claim(claim)));
    // The first quota that is exceeded in a limit to which `holder` is charged, or in any limit.
    let exceeded = |used: &Totals, holder: Option<&Usage>| {
        quotas.iter().find_map(|quota| {
            let spec = quota.spec.as_ref()?;
            let mut requested = requested.charged_to(spec);
            requested.retain(|name, _| holder.is_none_or(|usage| usage.charged_to(spec).contains_key(name)));
            quota::check(quota.name(), spec, &used.charged_to(spec), &requested).is_err().then(|| quota.name())
        })
    };
    exceeded(&used, None)?;
    let mut leftovers: Vec<_> = claims.iter().filter_map(|claim| Leftover::of(claim, world)).collect();
    leftovers.sort_by_key(|it| (it.pod.phase == Phase::Failed, it.claim.created_at(), it.claim.name()));
    let mut plan = Plan { requeue_after: Some(Duration::ZERO), ..Plan::nothing("making room in a ResourceQuota") };
    for leftover in leftovers {
        let usage = Usage::of_claim(leftover.claim);
        let Some(quota) = exceeded(&used, Some(&usage)) else { continue };
        used.remove(&usage);
        if plan.writes.len() < RELEASES_MAX {
            leftover.release(&mut plan, &format!("Pod {} needs its share of the ResourceQuota {quota}", pod.name));
        }
    }
    Some(if exceeded(&used, None).is_none() { plan } else { Plan::nothing("a ResourceQuota is full") })
}
