//! Decides whether this member should lead, from how well the voters reach each other.
//!
//! Heartbeats are small, and use connections that the leader opened long ago. So they pass an inbound firewall and a wrong
//! MTU, while nothing else does. Each voter therefore checks each other one with a large message on a new connection.
//! Requests and responses both carry a report, so one working direction is enough to learn of a fault.
//!
//! ```text
//!    a  <--x--  b        a is connected to no majority, and b is connected to one without a.
//!    ^          ^        So b is a successor: a transfers leadership to it, and starts no election.
//!    x          |
//!    '--- c <---'        If only b could not reach a, or if b could not reach c, nothing would change.
//! ```
//!
//! A member only ever stands back for a successor, and votes as before. Time is counted in rounds that it has observed.

mod link;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::member_fault::MemberFault;
use proto::raftsman_store_v1::{LinkReport, LinkState};

use self::link::Link;
pub use self::link::{Outcome, Probe};

/// The least time between two rounds, at the default heartbeat interval.
pub const ROUND: Duration = Duration::from_millis(500);
/// With fewer voters, every majority includes this member.
const VOTERS_MIN: usize = 3;
/// If nobody has had a quorum for this many rounds of standing back, the member campaigns for as many.
const LEADERLESS_ROUNDS: u32 = 16;
/// Rounds of stalled replication after which a leader resigns although all checks pass. By then, every stream of entries
/// has timed out once.
const STALLED_ROUNDS: u32 = 20;
/// No check shows when such a fault ends, so the member stands back for this long.
const STALLED_PENALTY_ROUNDS: u32 = 120;

/// What the member observes about itself in a round.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    pub voters: BTreeSet<u64>,
    /// It is neither starting nor stopping.
    pub is_running: bool,
    pub is_disk_hung: bool,
    pub has_quorum: bool,
    /// It leads, and its entries are not committed.
    pub is_stalled_leader: bool,
}

/// A probe to start.
#[derive(Debug, Clone, Copy)]
pub struct Due {
    pub peer: u64,
    pub probe: Probe,
    /// The rounds that a slow link adds to the timeout of a check.
    pub allowance: u32,
}

#[derive(Debug, Default)]
pub struct Eligibility {
    id: u64,
    observed: Observed,
    links: BTreeMap<u64, Link>,
    leaderless_rounds: u32,
    stalled_rounds: u32,
    /// Rounds left in which it campaigns whatever its links are like.
    last_resort: u32,
    /// Rounds left in which it stands back whatever its links are like.
    penalty: u32,
}

impl Eligibility {
    pub fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Advances by one round. The caller passes the outcome of each probe to [`Eligibility::finish`].
    pub fn round(&mut self, observed: Observed) -> Vec<Due> {
        let voters = &observed.voters;
        let probes = observed.is_running && voters.len() >= VOTERS_MIN && voters.contains(&self.id);
        self.links.retain(|peer, _| probes && voters.contains(peer));
        let mut due = Vec::new();
        for &peer in voters.iter().filter(|peer| probes && **peer != self.id) {
            let link = self.links.entry(peer).or_default();
            due.extend(link.round().into_iter().map(|probe| Due { peer, probe, allowance: link.allowance() }));
        }
        self.observed = observed;

        let is_stalled = self.observed.is_stalled_leader && self.has_successor();
        self.stalled_rounds = if is_stalled { self.stalled_rounds + 1 } else { 0 };
        self.penalty = self.penalty.saturating_sub(1);
        if self.stalled_rounds == STALLED_ROUNDS {
            self.penalty = STALLED_PENALTY_ROUNDS;
        }

        let has_leader = self.links.values().filter_map(Link::report).any(|report| report.has_quorum);
        self.leaderless_rounds = if self.withholds_campaigns() && !has_leader { self.leaderless_rounds + 1 } else { 0 };
        self.last_resort = self.last_resort.saturating_sub(1);
        if self.leaderless_rounds == LEADERLESS_ROUNDS {
            self.last_resort = LEADERLESS_ROUNDS;
        }
        due
    }

    pub fn finish(&mut self, due: Due, outcome: Outcome) {
        if let Some(link) = self.links.get_mut(&due.peer) {
            link.finish(due.probe, outcome);
        }
    }

    /// Records a peer's probe, and returns the response.
    pub fn respond(&mut self, report: LinkReport) -> LinkReport {
        let peer = report.member_id;
        if let Some(link) = self.links.get_mut(&peer) {
            link.receive(report);
        }
        self.report_to(peer)
    }

    pub fn report_to(&self, peer: u64) -> LinkReport {
        let replicates = |link: &Link| link.works() && link.report().is_none_or(|report| report.available);
        LinkReport {
            member_id: self.id,
            link: self.links.get(&peer).map_or(LinkState::Working, Link::outbound).into(),
            connected: self.links.iter().filter(|(_, link)| replicates(link)).map(|(id, _)| *id).collect(),
            available: self.observed.is_running && !self.observed.is_disk_hung,
            has_quorum: self.observed.has_quorum,
            declines_leadership: self.should_resign(),
        }
    }

    /// Whether `peer` would lead, and is connected to a majority without this member.
    pub fn is_successor(&self, peer: u64) -> bool {
        self.links.get(&peer).and_then(Link::report).is_some_and(|report| {
            let followers = self.links.keys().filter(|other| report.connected.contains(other));
            report.available && !report.declines_leadership && self.is_majority_with_leader(followers.count())
        })
    }

    /// Whether `peer` would resign if it were the leader.
    pub fn declines(&self, peer: u64) -> bool {
        self.links.get(&peer).and_then(Link::report).is_some_and(|report| report.declines_leadership)
    }

    /// The fault that separates this member from a sound majority.
    pub fn fault(&self) -> Option<MemberFault> {
        let heard = || self.links.values().filter(|link| link.is_heard());
        let usable = heard().filter(|link| fault_of(link).is_none());
        if self.is_majority_with_leader(usable.count()) || !self.has_successor() {
            return None;
        }
        // The link to any other member may show that member's own fault.
        let to_successors = self.links.iter().filter(|(peer, link)| link.is_heard() && self.is_successor(**peer));
        to_successors.map(|(_, link)| link).chain(heard()).find_map(fault_of)
    }

    pub fn should_resign(&self) -> bool {
        self.last_resort == 0 && (self.fault().is_some() || (self.penalty > 0 && self.has_successor()))
    }

    /// Unlike a resignation this costs nothing, so a suspicion is enough.
    pub fn withholds_campaigns(&self) -> bool {
        let is_connected = self.is_majority_with_leader(self.links.values().filter(|link| link.works()).count());
        self.last_resort == 0 && (!is_connected || self.penalty > 0) && self.has_successor()
    }

    fn has_successor(&self) -> bool {
        self.links.keys().any(|peer| self.is_successor(*peer))
    }

    fn is_majority_with_leader(&self, followers: usize) -> bool {
        2 * (followers + 1) > self.observed.voters.len()
    }
}

fn fault_of(link: &Link) -> Option<MemberFault> {
    match (link.inbound(), link.outbound()) {
        (LinkState::Stalled, _) | (_, LinkState::Stalled) => Some(MemberFault::LargeMessagesLost),
        (LinkState::Refused, _) => Some(MemberFault::Unreachable),
        (_, LinkState::Refused) => Some(MemberFault::CannotConnect),
        _ => None,
    }
}
