//! The working state of one scheduling pass.

use std::sync::Arc;

use api::cause::Diagnosis;
use chrono::{DateTime, Utc};
use queueing::Phase;

use crate::model::pod::Uid;
use crate::pass::gang_state::State;
use crate::pass::{Pass, Placement};
use crate::placement::backfill::Applicant;
use crate::placement::filter;
use crate::placement::trial::Trial;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::holds::Hold;
use crate::state::pending::{Pending, QueueId, WaitingPod};

/// The result of trying a gang.
#[derive(Debug)]
pub enum Attempt {
    /// Some Pods were placed. Any that remain are tried next.
    Placed,
    /// With the message for all its Pods, or `None` if there is nothing to report yet.
    Unschedulable(Option<Arc<Diagnosis>>),
}

/// A pass in progress.
pub struct Round<'a> {
    pub trial: Trial<'a>,
    pub pending: &'a mut Pending,
    pub state: &'a mut State,
    pub pass: Pass,
    pub now: DateTime<Utc>,
    /// The Pods whose hold has changed, and whose status must follow.
    pub(crate) renominated: Vec<Uid>,
    /// The message of some gang has changed.
    pub(crate) has_new_messages: bool,
}

impl<'a> Round<'a> {
    pub fn new(cluster: &'a mut Cluster, pending: &'a mut Pending, state: &'a mut State, now: DateTime<Utc>) -> Self {
        pending.refresh(cluster.census());
        let (trial, pass) = (Trial::new(cluster, now), Pass::default());
        Self { trial, pending, state, pass, now, renominated: Vec::new(), has_new_messages: false }
    }

    /// Makes a placement final, together with every other step of the trial so far. The caller adds it to the pass.
    pub fn accept(&mut self, placement: &Placement) {
        self.trial.keep();
        self.trial.cluster.release(&placement.pod.uid);
        self.pending.remove(&placement.pod.uid);
        self.pass.created.push(placement.pod.created);
        self.state.bound_workloads.extend(placement.pod.workload.clone());
    }

    /// Holds room for a pending Pod against Pods of equal or lower preemption priority.
    pub fn nominate(&mut self, uid: &str, node: NodeIndex) {
        if let Some(pod) = self.pending.get(uid) {
            self.hold(Hold::new(Arc::clone(&pod.seen), node, Phase::Promised, pod.rank, None));
        }
    }

    /// Ends the Pod's hold, of either kind.
    pub fn clear_nomination(&mut self, uid: &str) {
        if self.trial.cluster.release(uid) {
            self.renominated.push(uid.into());
        }
    }

    pub(crate) fn hold(&mut self, hold: Hold) {
        self.pending.isolate(&hold.pod.uid);
        self.renominated.push(Arc::clone(&hold.pod.uid));
        self.trial.cluster.hold(hold);
    }

    /// Whether the Pod may preempt, and some placed Pod has a lower priority.
    pub(crate) fn could_preempt(&self, pod: &WaitingPod) -> bool {
        pod.may_preempt && self.trial.lowest_priority().is_some_and(|lowest| lowest < pod.preemption_priority)
    }

    /// Whether holds permit the head of the queue, or the smallest Pod of a gang, to use the node. `None` if the node
    /// has no room for it anyway.
    pub(crate) fn permission(&self, id: QueueId, node: NodeIndex) -> Option<bool> {
        let (queue, head, state) = (self.pending.queue(id)?, self.pending.head(id)?, self.trial.node(node));
        let mut applicant = Applicant::of(head, self.now);
        let has_room = if head.gang.is_some() {
            (applicant.requested, applicant.class) = (&queue.smallest, None);
            state.has_free(&queue.smallest)
        } else {
            filter::with_room(&head.class, state).is_some() && !filter::outlasts(head, state, self.now)
        };
        has_room.then(|| applicant.is_permitted(node, &self.trial))
    }
}
