//! The record of a decision that preempts: who gets the room, who loses it, and what the engine counted that is not stored.

use std::collections::BTreeMap;

use crate::bookings::Booking;
use crate::candidates::Victim;
use crate::kept::Phase;
use crate::nodes::Nodes;
use crate::spec::Ground;
use crate::state::Engine;
use crate::workload::Id;

#[derive(Clone, Debug, PartialEq)]
pub struct PreemptionRecord {
    /// Counts the records of one [`crate::Ledger`], from 1.
    pub number: u64,
    pub revisions: Revisions,
    /// The grants that the ledger had not seen stored. Each `count` includes the Pods that were admitted before.
    pub grants: Vec<Allotment>,
    /// What was promised to earlier preemptors.
    pub promises: Vec<Allotment>,
    pub preemptor: Allotment,
    /// Empty if the preemptor only claims the room of Pods that are already stopping.
    pub victims: Vec<VictimRecord>,
}

/// The ledger has recorded all changes of queued Jobs and of their Pods up to these revisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    pub jobs: i64,
    pub pods: i64,
}

/// Quota for some Pods of a workload.
#[derive(Clone, Debug, PartialEq)]
pub struct Allotment {
    pub workload: Id,
    pub count: i32,
    /// By resource. Empty in a grant for further Pods, which keep the flavors of the admission.
    pub flavors: BTreeMap<String, String>,
    /// The node of each Pod. Empty in a grant.
    pub nodes: Vec<String>,
    /// How many Pods of the workload the scheduler has on nodes. Its informer may be ahead of the ledger.
    pub placed: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub struct VictimRecord {
    pub ground: Ground,
    /// `None` for unqueued Pods.
    pub workload: Option<Id>,
    /// Whether the workload is evicted. Otherwise the scheduler deletes `pods`.
    pub is_whole: bool,
    /// The UIDs of Pods, and of the stand-ins for Pods that are not bound yet.
    pub pods: Vec<Id>,
}

impl Engine {
    /// Call it before the promise is made. The ledger adds the number, the revisions and the grants.
    pub(crate) fn record_preemption(
        &self,
        id: &Id,
        booking: &Booking,
        victims: &[Victim],
        nodes: &dyn Nodes,
    ) -> PreemptionRecord {
        let victim_record = |victim: &Victim| VictimRecord {
            ground: victim.ground,
            workload: victim.workload.clone(),
            is_whole: victim.is_whole_workload(),
            pods: victim.candidate.pods.clone(),
        };
        let promises = self.kept[Phase::Promised].iter().map(|(id, promise)| self.allotment(id, &promise.room, nodes));
        PreemptionRecord {
            number: 0,
            revisions: Revisions::default(),
            grants: Vec::new(),
            promises: promises.collect(),
            preemptor: self.allotment(id, booking, nodes),
            victims: victims.iter().map(victim_record).collect(),
        }
    }

    fn allotment(&self, id: &Id, Booking { fit, flavors, placement, .. }: &Booking, nodes: &dyn Nodes) -> Allotment {
        Allotment {
            workload: id.clone(),
            count: placement.count,
            flavors: fit.flavor_names(flavors, &self.queues[&fit.queue].layout),
            nodes: placement.nodes.clone(),
            placed: nodes.pods(id),
        }
    }
}
