//! Which alarms must be raised, and which have lost their cause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::etcdserverpb::AlarmType;
use proto::raftsman_store_v1::MemberHealth;

/// How long the NOSPACE alarm stays of a member that is unreachable or has no quorum. Those that share its cause raise their own.
const UNREACHABLE_HOLD: Duration = Duration::from_secs(5);
/// How long an alarm stays that a client raised by hand.
const MANUAL_HOLD: Duration = Duration::from_secs(30);
/// A proposal that is not committed by then counts as lost.
const PROPOSAL_LIFETIME: Duration = Duration::from_secs(120);

/// A replicated alarm: the member that it names, and its [`AlarmType`].
pub type Alarm = (u64, i32);

/// Who has raised this member's NOSPACE alarm, or will have when it appears.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Origin {
    /// This member has proposed it, last at this uptime. After a timeout, it may be committed when its cause has passed.
    Proposed(Duration),
    Member,
    Client,
}

impl Origin {
    pub fn next(self, has_cause: bool, is_raised: bool, now: Duration) -> Origin {
        match (self, has_cause, is_raised) {
            (_, true, false) => Origin::Proposed(now),
            (Origin::Proposed(at), false, false) if now < at + PROPOSAL_LIFETIME => self,
            (_, true, true) | (Origin::Proposed(_) | Origin::Member, false, true) => Origin::Member,
            (_, false, false) | (Origin::Client, false, true) => Origin::Client,
        }
    }
}

/// The cluster as one member sees it.
#[derive(Debug, Default, Clone)]
pub struct Observed {
    pub own: u64,
    /// Current members, and whether each one votes.
    pub members: BTreeMap<u64, bool>,
    /// Everybody who ever was a member.
    pub published: BTreeSet<u64>,
    /// Of the peers that are reachable.
    pub reports: BTreeMap<u64, MemberHealth>,
    pub over_quota: bool,
    pub low_disk: bool,
    /// This member lives on the space of its released ballast.
    pub last_reserve: bool,
}

impl Observed {
    fn is_low(&self, id: u64) -> bool {
        if id == self.own { self.low_disk } else { self.reports.get(&id).is_some_and(|peer| peer.low_disk) }
    }

    /// Whether a peer responds and is part of the quorum.
    fn is_working(&self, id: u64) -> bool {
        self.reports.get(&id).is_some_and(|peer| !peer.lacks_quorum)
    }

    /// Why the whole cluster must stop growing, if it must. One member's disk is no reason while a quorum has space.
    pub fn no_space(&self) -> Option<&'static str> {
        if self.over_quota {
            return Some("the store has reached its quota (--quota-backend-bytes)");
        }
        let voters: Vec<u64> = self.members.iter().filter(|(_, votes)| **votes).map(|(id, _)| *id).collect();
        // An unreachable member is most likely restarting. But the last reserve is not spent on that hope.
        let counts = |id: u64| !self.is_low(id) && (!self.last_reserve || self.is_working(id));
        let with_space = voters.iter().filter(|id| counts(**id)).count();
        (self.low_disk && voters.contains(&self.own) && with_space * 2 <= voters.len())
            .then_some("too few members have free disk space to form a quorum")
    }

    /// Whether `id` should lead instead of this member.
    pub fn is_better_leader(&self, id: u64) -> bool {
        self.low_disk && self.is_working(id) && !self.is_low(id)
    }

    /// How long `alarm` must be without a cause before this member clears it. `None`: it has a cause, or another member
    /// decides. `automatic` says that this member raised it, in this run or an earlier one.
    pub fn hold(&self, (member, kind): Alarm, automatic: bool) -> Option<Duration> {
        if !self.members.contains_key(&member) {
            return Some(if self.published.contains(&member) { Duration::ZERO } else { MANUAL_HOLD });
        }
        if kind != AlarmType::Nospace as i32 {
            return None;
        }
        if member == self.own {
            return self.no_space().is_none().then_some(if automatic { Duration::ZERO } else { MANUAL_HOLD });
        }
        (!self.is_working(member)).then_some(UNREACHABLE_HOLD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOSPACE: i32 = AlarmType::Nospace as i32;
    const CORRUPT: i32 = AlarmType::Corrupt as i32;

    /// Member 1 of voters 1, 2, ..., with their disks low or not.
    fn cluster(low: &[bool]) -> Observed {
        let health = |low_disk: &bool| MemberHealth { low_disk: *low_disk, ..MemberHealth::default() };
        Observed {
            own: 1,
            members: (1..).zip(low).map(|(id, _)| (id, true)).collect(),
            published: (1..=9).collect(),
            reports: (1..).zip(low.iter().map(health)).skip(1).collect(),
            over_quota: false,
            low_disk: low[0],
            last_reserve: false,
        }
    }

    #[test]
    fn low_disks_stop_growth_only_when_no_quorum_has_space() {
        let stops = |low: &[bool]| cluster(low).no_space().is_some();
        assert!(!stops(&[false]) && !stops(&[true, false, false]) && !stops(&[true, true, false, false, false]));
        assert!(stops(&[true]) && stops(&[true, false]) && stops(&[true, true, false]));
        assert!(!stops(&[false, true, true]), "the members that are low raise it");
        assert!(Observed { over_quota: true, ..cluster(&[false; 3]) }.no_space().is_some());
        let mut learner = cluster(&[true, true]);
        learner.members.insert(1, false);
        assert_eq!(learner.no_space(), None);
    }

    #[test]
    fn the_last_reserve_is_kept_while_the_quorum_needs_this_member() {
        let mut seen = Observed { last_reserve: true, ..cluster(&[true, false, false]) };
        assert_eq!(seen.no_space(), None);
        seen.reports.remove(&3);
        assert!(seen.no_space().is_some());
        assert_eq!(Observed { last_reserve: false, ..seen }.no_space(), None);
    }

    #[test]
    fn a_leader_with_a_low_disk_yields_to_a_reachable_member_with_space() {
        let mut seen = cluster(&[true, true, false, false]);
        seen.reports.remove(&4);
        assert_eq!([2, 3, 4].map(|id| seen.is_better_leader(id)), [false, true, false]);
        assert!(!cluster(&[false, false]).is_better_leader(2));
    }

    #[test]
    fn an_alarm_that_is_committed_after_its_cause_has_passed_is_not_a_clients() {
        let after = |steps: &[(bool, bool)]| {
            (0..).zip(steps).fold(Origin::Client, |origin, (minute, (has_cause, is_raised))| {
                origin.next(*has_cause, *is_raised, Duration::from_secs(60 * minute))
            })
        };
        assert_eq!(after(&[(true, false), (false, false), (false, false), (false, true)]), Origin::Client);
        assert_eq!(after(&[(true, false), (false, false), (false, true)]), Origin::Member);
        assert_eq!(after(&[(true, false), (true, true), (false, true), (false, false), (false, true)]), Origin::Client);
    }

    #[test]
    fn a_member_without_a_quorum_counts_as_unreachable() {
        let mut seen = Observed { last_reserve: true, ..cluster(&[true, false, false]) };
        assert_eq!((seen.hold((2, NOSPACE), false), seen.no_space()), (None, None));
        seen.reports.insert(2, MemberHealth { lacks_quorum: true, ..MemberHealth::default() });
        assert_eq!(seen.hold((2, NOSPACE), false), Some(UNREACHABLE_HOLD));
        assert!(seen.no_space().is_some() && !seen.is_better_leader(2));
    }

    #[test]
    fn an_alarm_stays_as_long_as_its_cause() {
        let mut seen = cluster(&[false; 4]);
        seen.reports.remove(&4);
        let now = Some(Duration::ZERO);
        for (alarm, automatic, hold) in [
            ((1, NOSPACE), true, now),
            ((1, NOSPACE), false, Some(MANUAL_HOLD)),
            ((2, NOSPACE), false, None),
            ((4, NOSPACE), false, Some(UNREACHABLE_HOLD)),
            ((4, CORRUPT), false, None),
            ((9, CORRUPT), false, now),
            ((9, NOSPACE), false, now),
            ((77, NOSPACE), false, Some(MANUAL_HOLD)),
        ] {
            assert_eq!(seen.hold(alarm, automatic), hold, "{alarm:?}");
        }
        seen.over_quota = true;
        assert_eq!(seen.hold((1, NOSPACE), true), None);
    }
}
