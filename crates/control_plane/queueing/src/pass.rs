//! The state of a pass over one pool.

use std::collections::BTreeSet;

use api::time::Instant;

use crate::amount::{Name, Totals};
use crate::kept::Kept;
use crate::state::PoolId;
use crate::workload::Id;

#[derive(Default)]
pub(crate) struct Pass {
    pub pool: PoolId,
    pub now: Instant,
    /// The queues that have changed, and have not been served since.
    pub dirty: BTreeSet<Name>,
    /// The queues in which a promise has yielded. They go first, so that its room does not go to another queue of the pool.
    pub yielded: BTreeSet<Name>,
    /// The queues that return to the line when the pass ends.
    pub blocked: Vec<Name>,
    /// The queue and workload that have the pool's reservation, even if it has yielded.
    pub reserver: Option<(Name, Id)>,
    /// The quota that is kept for that workload, against the borrowing of other queues.
    pub hold: Option<Kept<Totals>>,
    /// The queues that are charged for promises until the pass ends.
    pub set_aside: Vec<Name>,
    /// Only the nodes have changed, and no queue has been served yet.
    pub is_for_nodes: bool,
    /// Other pools are waiting for their turn.
    pub is_contended: bool,
    /// Some workload had quota, but no nodes.
    pub lacks_nodes: bool,
    /// The classes that were found to fit no usable node.
    pub parked: usize,
}
