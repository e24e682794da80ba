//! Evicts a Pod, or turns a new one away, because it or its node is short of something.

use api::cause::{CauseType, Diagnosis};
use chrono::Utc;
use proto::core_v1::PodCondition;

use super::Worker;
use super::life::{DISRUPTION, TURNED_OUT};
use crate::node::allocation::is_scheduled;
use crate::node::eviction;
use crate::node::residents::{Blame, Notice};
use crate::types::EVICTED;

impl Worker {
    /// The Pod has to go. Its status says so from now on, so that another agent goes on with it.
    pub(super) fn evict(&mut self, why: Diagnosis) {
        self.shared.teller.evicted(&self.pod, &why.message);
        let status = self.pod.status.get_or_insert_default();
        (status.reason, status.causes, status.message) = (EVICTED.to_owned(), why.stored(), why.message);
    }

    pub(super) fn leave(&mut self, Notice { why, blame }: Notice) {
        if blame != Blame::Pod {
            self.disrupt(&why);
        }
        let cause = match blame {
            Blame::Pod => CauseType::StorageLimit,
            Blame::Node => CauseType::Other,
            Blame::Others => CauseType::DiskFilledByOthers,
        };
        self.evict(Diagnosis::new(why, cause));
    }

    /// Sets the condition by which a Job's podFailurePolicy tells this end from a fault of the program.
    pub(super) fn disrupt(&mut self, why: &str) {
        let status = self.pod.status.get_or_insert_default();
        status.conditions.retain(|condition| condition.r#type != DISRUPTION);
        status.conditions.push(PodCondition {
            r#type: DISRUPTION.to_owned(),
            status: "True".to_owned(),
            reason: TURNED_OUT.to_owned(),
            message: why.to_owned(),
            last_transition_time: Some(api::time::to_time(Utc::now())),
            ..PodCondition::default()
        });
    }

    /// A node that is short of something takes no Pod that is new to it. The scheduler may not have known.
    pub(super) fn check_in(&mut self) {
        if self.lives.iter().any(|life| life.starts > 0) {
            return self.shared.allocation.adopt(&self.name.uid);
        }
        let is_new = !self.has_ended() && self.seat.is_some();
        let refusal = is_new.then(|| eviction::refusal(&self.pod, &self.shared.node.borrow().pressures)).flatten();
        if let Some(why) = refusal {
            self.turn_away(why);
        }
    }

    /// Refuses a new Pod because the node is short of memory, disk or PIDs.
    fn turn_away(&mut self, why: String) {
        let is_kept_away =
            is_scheduled(&self.pod) && eviction::heeds_taints(&self.pod, &self.shared.node.borrow().pressures);
        if self.belongs_to_job() && is_kept_away {
            return self.reject(why.into());
        }
        // Its replacement would come back at once, so only a retry's back-off and limit prevent a loop.
        if self.belongs_to_job() {
            self.disrupt(&why);
        }
        self.evict(why.into());
    }
}
