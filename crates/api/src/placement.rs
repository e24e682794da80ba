//! What the scheduler adds to Kubernetes' text in a Pod's `PodScheduled` message.

use std::fmt;

use chrono::{DateTime, Utc};

use crate::cause::{Cause, CauseType, Diagnosis};
use crate::time;

/// Ends the message of a Pod or gang that waiting cannot help. Cordons and `node.kubernetes.io/` taints are temporary, so
/// they never cause it. Neither does a cluster without nodes.
pub const NEVER_FITS: &str = "It would not fit even if the nodes were empty.";

/// The reason for a node that has free resources, but holds them for a reservation or a nominated Pod.
pub const RESERVED_FOR_OTHERS: &str = "node(s) were reserved for other pods";

/// Part of the message of a Pod whose bound volumes have no node in common.
pub const CLAIMS_APART: &str = "No node reaches all of its claims, so it can never start.";
/// Part of the message of a Pod whose ephemeral volume has no claim yet.
pub const CLAIM_AWAITED: &str = "waiting for ephemeral volume controller to create the persistentvolumeclaim";
/// Follows the name of the node that a claim confines the Pod to.
pub const CORDONED: &str = ", which is cordoned";
/// Follows the name of a node whose disk is shared with volumes.
pub const FULL_OF_VOLUMES: &str = "is short of disk space and holds the volumes of";

const RESERVED: &str = "Reserved node ";
const START_KNOWN: &str = "expected to start by ";

/// Whether a queued Job that fits no usable node waits for nodes that are cordoned, not ready, outdated or yet to join.
pub fn lacks_usable_nodes(why: &Diagnosis) -> bool {
    !why.has(CauseType::NeverFits)
        && why.has_any(&[
            CauseType::Cordoned,
            CauseType::UntoleratedTaint,
            CauseType::AgentOutdated,
            CauseType::NoNodes,
        ])
}

/// The nodes that a waiting Pod or its gang has reserved. Displayed as the last sentence of its message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reservation {
    pub node: String,
    /// How many more nodes its gang has reserved.
    pub other_nodes: usize,
    /// When deadlines end the Pods that it waits for. `None` if one of them has no deadline.
    pub start: Option<DateTime<Utc>>,
}

impl fmt::Display for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{RESERVED}{}", self.node)?;
        if self.other_nodes > 0 {
            write!(f, " and {} more", self.other_nodes)?;
        }
        match self.start {
            Some(start) => write!(f, "; {START_KNOWN}{}.", time::rfc3339(start)),
            None => write!(f, "; expected to start when running Pods end."),
        }
    }
}

impl Reservation {
    pub fn of(why: &Diagnosis) -> Option<Reservation> {
        let Cause { name, count, time, .. } = why.find(CauseType::Reservation)?;
        Some(Reservation { node: name.clone(), other_nodes: usize::try_from(*count).ok()?, start: time::opt(time) })
    }
}

impl From<Reservation> for Cause {
    fn from(Reservation { node, other_nodes, start }: Reservation) -> Cause {
        Cause { name: node, time: start.map(time::to_time), ..CauseType::Reservation.counted(other_nodes) }
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobWaiting;

    use super::*;
    use crate::cause::Diagnosed;
    use crate::why::reason::UNSCHEDULABLE;

    #[test]
    fn a_reservation_is_read_back_from_the_message() {
        let read = |message: &str| {
            JobWaiting { reason: UNSCHEDULABLE.to_owned(), message: message.to_owned(), ..JobWaiting::default() }
                .diagnosis()
        };
        let never_fits = |message: &str| read(message).has(CauseType::NeverFits);
        let reservation = |message: &str| Reservation::of(&read(message));
        let full = "0/2 nodes are available: 2 Insufficient cpu.";
        for (other_nodes, start) in [(0, None), (3, DateTime::from_timestamp(1_800_000_000, 0))] {
            let reserved = Reservation { node: "n1.example.com".into(), other_nodes, start };
            assert_eq!(reservation(&format!("{full} {reserved}")), Some(reserved));
        }
        assert_eq!(reservation(full), None);
        assert!(!never_fits(full) && never_fits(&format!("{full} {NEVER_FITS}")));
    }
}
