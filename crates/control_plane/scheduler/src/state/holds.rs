//! Room that pending Pods hold on nodes. A hold is stored as the Pod's `status.nominatedNodeName`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use queueing::{Awaited, Phase};

use crate::model::node::NodeIndex;
use crate::model::pod::{SeenPod, Uid};
use crate::state::fit_index::Rank;

/// One Pod's part of what is kept for its owner. It excludes Pods of equal or lower preemption priority. A reservation excludes
/// only the later ones among those, unless they end before the expected start.
#[derive(Debug, Clone)]
pub struct Hold {
    pub pod: Arc<SeenPod>,
    pub node: NodeIndex,
    pub kind: Phase,
    pub rank: Rank,
    /// The expected start of a reservation, if deadlines determine it.
    pub start: Option<DateTime<Utc>>,
    pub awaited: Arc<Awaited>,
}

impl Hold {
    pub fn new(pod: Arc<SeenPod>, node: NodeIndex, kind: Phase, rank: Rank, start: Option<DateTime<Utc>>) -> Hold {
        Hold { pod, node, kind, rank, start, awaited: Arc::default() }
    }
}

#[derive(Debug, Default)]
pub struct Holds {
    by_node: BTreeMap<NodeIndex, Vec<Hold>>,
    node_of: HashMap<Uid, NodeIndex>,
    /// While a queued workload is tried: the owners whose holds bind it, or do not, whatever the ranks say.
    pub(crate) overrides: Vec<(Arc<str>, bool)>,
}

impl Holds {
    pub fn iter(&self) -> impl Iterator<Item = &Hold> {
        self.by_node.values().flatten()
    }

    pub fn on_node(&self, node: NodeIndex) -> &[Hold] {
        self.by_node.get(&node).map_or(&[], Vec::as_slice)
    }

    pub fn of_pod(&self, uid: &str) -> Option<&Hold> {
        self.on_node(*self.node_of.get(uid)?).iter().find(|hold| *hold.pod.uid == *uid)
    }

    /// The holds of one kind, by [`SeenPod::owner`].
    pub fn by_owner(&self, kind: Phase) -> BTreeMap<Arc<str>, Vec<Hold>> {
        let mut owners: BTreeMap<Arc<str>, Vec<Hold>> = BTreeMap::new();
        for hold in self.iter().filter(|hold| hold.kind == kind) {
            owners.entry(Arc::clone(hold.pod.owner())).or_default().push(hold.clone());
        }
        owners
    }

    /// The Pod must not have a hold yet.
    pub(crate) fn insert(&mut self, hold: Hold) {
        self.node_of.insert(Arc::clone(&hold.pod.uid), hold.node);
        self.by_node.entry(hold.node).or_default().push(hold);
    }

    pub(crate) fn remove(&mut self, uid: &str) -> Option<Hold> {
        let node = self.node_of.remove(uid)?;
        let holds = self.by_node.get_mut(&node)?;
        let hold = holds.remove(holds.iter().position(|hold| *hold.pod.uid == *uid)?);
        if holds.is_empty() {
            self.by_node.remove(&node);
        }
        Some(hold)
    }
}
