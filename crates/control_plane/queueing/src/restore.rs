//! A new leader keeps room for the Pods that are admitted but on no node, such as those of a gang between two attempts.

use crate::balance::Balance;
use crate::candidates::Occupants;
use crate::kept::Phase;
use crate::nodes::{Ask, Nodes};
use crate::state::{Engine, Holder};
use crate::workload::{Admitted, Id};

/// How many orders are tried to fit them all.
const ORDERS: usize = 8;

struct Unplaced<'a> {
    ask: Ask,
    admitted: &'a Admitted,
    pods: i32,
}

impl Engine {
    pub(crate) fn restore_room(&mut self, nodes: &mut dyn Nodes) {
        if self.has_decided {
            return;
        }
        let unplaced = self.unplaced(nodes);
        let Some(first) = unplaced.first() else { return };
        let balance = Balance::new(self, &first.admitted.cluster_queue, None);
        let leaving = Occupants::of(self, nodes).leaving(balance, i64::MAX).pods;
        let mut order = Vec::from_iter(&unplaced);
        let mut best = (usize::MAX, Vec::new());
        // They all fitted before, but small Pods may now be spread over the room of a large one. Those left out go first next time.
        for _ in 0..ORDERS {
            let (placed, left_out): (Vec<&Unplaced>, Vec<_>) = order.iter().partition(|it| it.keep(&leaving, nodes));
            if left_out.is_empty() {
                return;
            }
            order.iter().for_each(|it| it.release(nodes));
            if left_out.len() < best.0 {
                best = (left_out.len(), order.clone());
            }
            if left_out.iter().zip(&order).all(|(one, other)| one.ask.id == other.ask.id) {
                break;
            }
            order = [left_out, placed].concat();
        }
        for workload in best.1 {
            workload.keep(&leaving, nodes);
        }
    }

    /// Describes one more Pod of an admitted workload. Its shape has the node selector of its flavors already.
    pub(crate) fn ask_as_holder(&self, id: &Id) -> Option<Ask> {
        let (waiting, (flavors, rivals, preferred)) = (self.admitted(id)?.next_pod()?, Default::default());
        let (time_limit, since) = (waiting.shape.time_limit, waiting.since);
        Some(Ask { id: id.clone(), waiting, flavors, time_limit, since, rivals, preferred })
    }

    /// In the order of admission. Arrays come last, because they return the quota of Pods that have ended.
    fn unplaced(&self, nodes: &dyn Nodes) -> Vec<Unplaced<'_>> {
        let holders = self.holders.iter().filter(|(_, holder)| !holder.is_stopping());
        let mut all = Vec::from_iter(holders.filter_map(|(id, Holder { admitted, .. })| {
            let pods = admitted.count - nodes.pods(id) as i32;
            let rivals = (pods > 0).then(|| nodes.reservers().into_iter().map(|id| (id, true)).collect())?;
            let ask = Ask { rivals, ..self.ask_as_holder(id)? };
            Some(Unplaced { ask, admitted, pods })
        }));
        all.sort_by_key(|it| (it.admitted.min_count > 0, it.admitted.since, it.admitted.order));
        all
    }
}

impl Unplaced<'_> {
    /// Keeps room for as many of its Pods as fit, and returns whether all do.
    fn keep(&self, leaving: &[Id], nodes: &mut dyn Nodes) -> bool {
        let Self { ask, pods, .. } = self;
        // A preemptor and its victims both count on their node, and so may cover the room that was kept there.
        let placement = nodes.fit(ask, (*pods, *pods), &[]).or_else(|| nodes.fit(ask, (1, *pods), leaving));
        placement.inspect(|it| nodes.keep(ask, it, Phase::Granted)).is_some_and(|it| it.count == *pods)
    }

    fn release(&self, nodes: &mut dyn Nodes) {
        nodes.resize(&self.ask.id, 0);
        nodes.resize(&self.ask.id, self.admitted.count);
    }
}
