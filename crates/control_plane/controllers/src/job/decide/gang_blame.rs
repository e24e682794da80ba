//! Which nodes a gang blames. The rank that exits first has often only lost its peer, so it is no more than a first guess.
//!
//! ```text
//!  attempt   nodes   first exit   in common   blamed
//!     1      a b c       a          a b c     (a is suspect)
//!     2      d b c       d            b c     b c
//!     3      a d c       a              c     c
//! ```

use std::collections::BTreeSet;

use api::avoidance::{GANG_NODES_MAX, LIST_MAX, proof_seconds};
use api::proto::batch_v1::JobAvoidance;
use api::time::{self, Instant};

use crate::cache::pod_view::PodView;

pub(super) struct Verdict {
    /// The nodes that this attempt and the failed ones before it have all used.
    pub common: Vec<String>,
    /// Those that the next attempt should do without. Empty while there is nothing to compare.
    pub blamed: Vec<String>,
}

/// Compares an attempt that failed `at` with the earlier ones. `None` if some ranks have survived an earlier failure, because
/// their nodes would be in common for that reason alone.
pub(super) fn judge(
    memory: Option<&JobAvoidance>,
    ranks: &[&PodView],
    first: &PodView,
    at: Instant,
) -> Option<Verdict> {
    let known = memory.map_or(&[][..], |memory| &memory.nodes);
    let earlier = memory.map_or(&[][..], |memory| &memory.gang_nodes);
    let last_failure = known.iter().filter_map(|node| time::opt(&node.last_failure_time)).max();
    if ranks.iter().any(|rank| rank.created <= last_failure) {
        return None;
    }
    let used = BTreeSet::from_iter(ranks.iter().map(|rank| &rank.node));
    let common = Vec::from_iter(earlier.iter().filter(|name| used.contains(name)).cloned());
    let longest_run = known.iter().map(|node| node.run_seconds).max().unwrap_or_default();
    let has_worked = first.started.is_some_and(|started| (at - started).num_seconds() >= proof_seconds(longest_run));
    if common.is_empty() || has_worked || common.len() == used.len() {
        return Some(Verdict { common: used.into_iter().take(GANG_NODES_MAX).cloned().collect(), blamed: Vec::new() });
    }
    let was_blamed = |name: &String| known.iter().any(|node| node.common && node.name == *name);
    let blamed = if !common.iter().any(was_blamed) {
        common.iter().take(LIST_MAX / 2).cloned().collect()
    } else if common.contains(&first.node) {
        // The gang could not do without all of them, so it leaves them out one by one.
        vec![first.node.clone()]
    } else {
        common[..1].to_vec()
    };
    Some(Verdict { common, blamed })
}
