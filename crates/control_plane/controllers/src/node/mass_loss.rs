//! Pauses eviction from nodes that were lost together with most others, because the fault is probably the servers' network.
//!
//! Each node is compared with the losses around its own. So nodes that vanished earlier do not delay its recovery, and the nodes of a
//! partition stay protected however long it lasts. The times come from the condition `Ready`, so a new leader decides the same.
//! Fencing does not depend on them.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::time::Duration;

use api::maintenance::{self, EVICTION_PAUSED};
use api::proto::core_v1::{Node, NodeCondition};
use api::{condition, time};

use super::decide::{Snapshot, most_are_silent};
use super::eviction::time_scale;
use crate::runtime::plan::{Plan, Write};

/// Losses that are at most this far apart count together.
const WINDOW_SECONDS: i64 = 300;
/// For simulated nodes with a time scale: longer than the interval between Lease renewals.
const WINDOW_SECONDS_MIN: i64 = 15;
/// Temporary nodes often do vanish together, so their pause ends if any node is reachable.
const TEMPORARY_PAUSE_MAX: Duration = Duration::from_secs(3600);
const MESSAGE: &str = "eviction is paused, because most nodes became unreachable together; restore the network or their agents, \
                       or delete the Nodes that are gone with `kubectl delete node`";

/// The number of unreachable nodes, by the second in which they were marked so.
#[derive(Debug, Default)]
pub struct Losses(BTreeMap<i64, usize>);

impl Losses {
    pub fn update(&mut self, old: Option<&Node>, new: Option<&Node>) {
        if let Some(at) = old.and_then(lost_at)
            && let Some(count @ 2..) = self.0.remove(&at)
        {
            self.0.insert(at, count - 1);
        }
        if let Some(at) = new.and_then(lost_at) {
            *self.0.entry(at).or_default() += 1;
        }
    }

    /// Whether eviction from this node is paused, if it is one of `silent` nodes among `all`.
    pub fn pauses(&self, node: &Node, silent_for: Duration, (silent, all): (usize, usize)) -> bool {
        let Some(at) = lost_at(node).filter(|_| silent < all) else { return most_are_silent(silent, all) };
        if maintenance::expires_after(node).is_some() && silent_for >= TEMPORARY_PAUSE_MAX / time_scale(node) {
            return false;
        }
        let window = (WINDOW_SECONDS / i64::from(time_scale(node))).max(WINDOW_SECONDS_MIN);
        let (earlier, later) = (self.count(..at - window), self.count(at + window + 1..));
        most_are_silent(silent.saturating_sub(earlier + later), all.saturating_sub(earlier))
    }

    fn count(&self, seconds: impl RangeBounds<i64>) -> usize {
        self.0.range(seconds).map(|(_, count)| count).sum()
    }
}

fn lost_at(node: &Node) -> Option<i64> {
    let ready =
        condition::find(&node.status.as_ref()?.conditions, "Ready").filter(|ready| ready.status == "Unknown")?;
    Some(time::opt(&ready.last_transition_time)?.timestamp())
}

/// Adds or removes the condition that reports the pause. The report of an agent that returns removes it too.
pub fn report(node: &Node, snapshot: &Snapshot) -> Option<Plan> {
    if !snapshot.is_silent() || snapshot.frozen == maintenance::eviction_pause(node).is_some() {
        return None;
    }
    let mut node = node.clone();
    let conditions = &mut node.status.get_or_insert_default().conditions;
    conditions.retain(|condition| condition.r#type != EVICTION_PAUSED);
    conditions.extend(snapshot.frozen.then(|| NodeCondition {
        r#type: EVICTION_PAUSED.into(),
        status: "True".into(),
        reason: "MostNodesUnreachable".into(),
        message: MESSAGE.into(),
        last_transition_time: Some(time::to_time(snapshot.now)),
        last_heartbeat_time: None,
    }));
    let writes = vec![Write::update_status(node)];
    Some(Plan { writes, requeue_after: Some(Duration::ZERO), ..Plan::nothing("reporting whether eviction is paused") })
}
