//! An admitted Job stays in its flavors. If only nodes that it avoids fit it there, it returns its quota to get other flavors.

use std::sync::Arc;

use api::proto::core_v1::Pod;
use prost::Message;

use crate::bookings::Booking;
use crate::fit::Flavoring;
use crate::nodes::{Ask, Nodes};
use crate::notice::{Notice, reason};
use crate::state::Engine;
use crate::workload::{Id, Shape, Waiting};

impl Engine {
    /// No running Pod is stopped for this: an array gets no further quota, and is evicted after its last Pod.
    pub(crate) fn leave_avoided_flavors(&mut self, nodes: &mut dyn Nodes) {
        let avoids = |shape: &Arc<Shape>| shape.own_placement.is_some();
        self.avoiding.retain(|id| self.holders.get(id).is_some_and(|it| it.admitted.shape.iter().any(avoids)));
        for id in self.avoiding.clone() {
            let admitted = &self.holders[&id].admitted;
            if self.has_better_flavors(&id, nodes) != Some(true) {
                self.ask_for_more(id);
            } else if nodes.pods(&id) == 0 && (admitted.min_count != 1 || admitted.count == 0) {
                let message = "in its flavor it fits only nodes on which it has failed";
                self.evict(&id, Notice::new(reason::UNSCHEDULABLE, message), None);
            } else {
                self.remove_waiting(&id);
            }
        }
        self.tell(nodes);
    }

    fn has_better_flavors(&self, id: &Id, nodes: &mut dyn Nodes) -> Option<bool> {
        self.queues[&self.admitted(id)?.cluster_queue].layout.groups.iter().find(|group| group.flavors.len() > 1)?;
        let ask = self.ask_as_holder(id)?;
        let dropped = Some(nodes.dropped_exclusions(&ask)).filter(|dropped| *dropped > 0)?;
        let shape = Arc::new(ask.waiting.shape.without_flavors()?);
        let (fit, waiting) = (self.evaluate(&shape).0?, Waiting { shape, ..ask.waiting.clone() });
        let spec = |index: &usize| self.flavors.get(&self.queues[&fit.queue].layout.quotas[*index].0.flavor).cloned();
        Some(fit.flavorings().iter().any(|flavors| {
            let flavors = flavors.iter().filter_map(spec).collect();
            let ask = Ask { waiting: waiting.clone(), flavors, time_limit: fit.time_limit, ..ask.clone() };
            avoids_more(&ask, dropped, nodes)
        }))
    }

    /// The same for a preemptor, whose promised nodes may have failed, or which may have begun to avoid them.
    pub(crate) fn has_better_flavors_than(&self, id: &Id, promise: &Booking, nodes: &mut dyn Nodes) -> bool {
        let Booking { fit, flavors, .. } = promise;
        let dropped = nodes.dropped_exclusions(&self.ask(id, fit, flavors, nodes, self.now));
        let is_better = |other: &Flavoring| avoids_more(&self.ask(id, fit, other, nodes, self.now), dropped, nodes);
        dropped > 0 && fit.flavorings().iter().any(is_better)
    }
}

/// Whether the Pods could run together in these flavors, on fewer than `dropped` of the nodes that they avoid.
fn avoids_more(ask: &Ask, dropped: usize, nodes: &mut dyn Nodes) -> bool {
    nodes.obstacle(ask).is_none() && !nodes.runs_in_waves(ask) && nodes.dropped_exclusions(ask) < dropped
}

impl Shape {
    /// What an admitted Job that avoids nodes would ask for at its smallest size.
    fn without_flavors(&self) -> Option<Shape> {
        let (mut pod, own) = (self.pod(), Pod::decode(self.own_placement.as_deref()?).ok()?.spec?);
        let spec = pod.spec.as_mut()?;
        (spec.node_selector, spec.tolerations) = (own.node_selector, own.tolerations);
        let count = spec.avoided_nodes.as_ref()?.together.max(1);
        Some(Shape { held: None, count, min_count: count, pod: pod.encode_to_vec(), ..self.clone() })
    }
}
