//! The room in ResourceQuotas that the engine keeps for preemptors, reservations and new grants, as unqueued Jobs must respect it.
//!
//! They would otherwise take what a victim returns, and the preemptor would evict another. Nobody ranks them against queued
//! Jobs, so a reservation that has yielded does not bind them at all.

use std::collections::BTreeMap;

use api::job_demand;
use api::meta::{Object, key_of};
use api::proto::batch_v1::Job;
use api::quantity::Quantity;
use api::resources::Amounts;
use api::time::Instant;

use super::{Limit, PodCharge};
use crate::amount::Name;
use crate::kept::{Kept, Phase};
use crate::state::Engine;
use crate::workload::Id;

struct Claim {
    charge: PodCharge,
    pods: i32,
    /// `None` for a promise or a grant, which nobody may pass.
    reservation: Option<Kept<()>>,
}

impl Claim {
    fn binds(&self, job: &Job, now: Instant) -> bool {
        let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
        let pod_limit = pod.and_then(|pod| pod.active_deadline_seconds);
        let time_limit = job_demand::max_run_seconds(job).into_iter().chain(pod_limit).min();
        let creator = job.status.as_ref().map(|status| status.created_by.as_str());
        self.reservation.as_ref().is_none_or(|kept| !kept.lets_pass(time_limit, None, creator, now))
    }
}

/// By namespace.
#[derive(Default)]
pub struct KeptRoom(BTreeMap<Name, Vec<Claim>>);

impl KeptRoom {
    fn add(&mut self, namespace: &str, charge: &PodCharge, pods: i32, reservation: Option<Kept<()>>) {
        if pods > 0 && !charge.is_empty() {
            self.0.entry(namespace.into()).or_default().push(Claim { charge: charge.clone(), pods, reservation });
        }
    }

    /// What an unqueued Job must leave free, by the `namespace/name` of each ResourceQuota.
    pub fn against(&self, job: &Job, now: Instant) -> BTreeMap<String, Amounts> {
        let mut room = BTreeMap::<String, Amounts>::new();
        for claim in self.0.get(job.namespace()).into_iter().flatten().filter(|claim| claim.binds(job, now)) {
            for (Limit { quota, resource }, amount) in &claim.charge.0 {
                let amount = Quantity::milli(i64::try_from(amount * i128::from(claim.pods)).unwrap_or(i64::MAX));
                let sum = room.entry(key_of(job.namespace(), quota)).or_default().entry(resource.to_string());
                sum.and_modify(|sum| *sum = sum.plus(amount)).or_insert(amount);
            }
        }
        room
    }
}

impl Engine {
    /// `granted` has the holders whose new Pods do not exist yet, and how many those are.
    pub(crate) fn kept_room<'a>(&self, granted: impl Iterator<Item = (&'a Id, i32)>) -> KeptRoom {
        let preemptors = self.kept.rooms(Phase::Promised);
        let preemptors = preemptors.map(|booking| (&booking.fit, booking.placement.count, None));
        let reservations = self.reserving_namespaces.iter().filter_map(|name| {
            let reservation = self.resource_quotas[name].reservation.as_ref()?;
            let claim = (&reservation.fit, reservation.fit.shape.min_count, Some(reservation.kept.with(())));
            (reservation.kept.phase() == Phase::Reserved).then_some(claim)
        });
        let mut room = KeptRoom::default();
        for (fit, pods, reservation) in preemptors.chain(reservations) {
            room.add(fit.shape.namespace(), &fit.charge, pods, reservation);
        }
        for (holder, pods) in granted.filter_map(|(id, pods)| Some((self.holders.get(id)?, pods))) {
            room.add(holder.admitted.namespace(), &holder.admitted.charge, pods, None);
        }
        room
    }
}
