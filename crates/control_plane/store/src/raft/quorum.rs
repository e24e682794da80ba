//! Decides whether this member has lost the quorum.
//!
//! Time is counted in ticks that the member has observed, so time in which it was paused or had no CPU does not count.

use std::time::Duration;

/// The least time between two ticks, at the default heartbeat interval.
pub const TICK: Duration = Duration::from_millis(100);
/// Ticks without a confirmation after which the member asks for one.
const PROBE_TICKS: u64 = 4;
/// Ticks without a confirmation after which the quorum is lost. An election starts 12 to 16 ticks after the last
/// heartbeat, and each split vote adds 4 to 8. The earliest candidate decides, so the lower figures are typical.
const LOST_TICKS: u64 = 30;
/// Ticks without any progress after which pending work counts as hung.
const HUNG_TICKS: u64 = 40;

/// Why a member is not part of a working quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuorumLoss {
    #[error("it cannot reach a leader that has a quorum")]
    Unconfirmed,
    #[error("new log entries are not committed, or do not reach it")]
    ReplicationStalled,
    #[error("its log or its state machine has been waiting for the disk for too long")]
    DiskHung,
    #[error("it has resigned as the leader, and has not heard from the next one")]
    Resigned,
    #[error("large messages between it and the other members are lost")]
    LargeMessagesLost,
}

/// What the member observes at a tick.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    pub is_only_voter: bool,
    /// Whether it leads, and a quorum has acknowledged that since the last tick.
    pub is_acknowledged: bool,
    /// Identifies the log write in progress.
    pub log_write: Option<u64>,
    /// Changes with each entry that the state machine processes. `applied` changes only after a whole batch.
    pub steps: u64,
    pub last_index: u64,
    pub committed: u64,
    pub applied: u64,
    /// The last entry on its own disk, if it leads.
    pub durable_as_leader: Option<u64>,
    /// A loss that confirmations do not disprove.
    pub known_loss: Option<QuorumLoss>,
}

/// Counts the ticks for which pending work has stayed at one position.
#[derive(Debug, Default)]
struct Stall {
    position: Option<u64>,
    ticks: u64,
}

impl Stall {
    fn tick(&mut self, position: Option<u64>) {
        self.ticks = if position.is_some() && position == self.position { self.ticks + 1 } else { 0 };
        self.position = position;
    }
}

#[derive(Debug, Default)]
pub struct Detector {
    /// Ticks since the last confirmation; `None` before the first.
    unconfirmed: Option<u64>,
    read_index: u64,
    known_loss: Option<QuorumLoss>,
    log: Stall,
    apply: Stall,
    replication: Stall,
}

impl Detector {
    /// Records that a leader has confirmed its quorum, and which entry a read must wait for.
    pub fn confirm(&mut self, read_index: u64) {
        self.unconfirmed = Some(0);
        self.read_index = read_index;
    }

    pub fn tick(&mut self, sample: &Sample) {
        if sample.is_only_voter {
            // No other member could serve its clients.
            *self = Self { unconfirmed: Some(0), ..Self::default() };
            return;
        }
        self.unconfirmed = if sample.is_acknowledged { Some(0) } else { self.unconfirmed.map(|ticks| ticks + 1) };
        self.known_loss = sample.known_loss;
        // A snapshot advances `applied` without a step.
        let behind = |index: u64| (sample.applied < index).then_some(sample.steps + sample.applied);
        self.log.tick(sample.log_write);
        self.apply.tick(behind(sample.committed.min(sample.last_index)));
        self.replication.tick(behind(sample.last_index.max(self.read_index)));
    }

    pub fn loss(&self) -> Option<QuorumLoss> {
        if self.is_disk_hung() {
            Some(QuorumLoss::DiskHung)
        } else if self.known_loss.is_some() {
            self.known_loss
        } else if self.unconfirmed.is_none_or(|ticks| ticks >= LOST_TICKS) {
            Some(QuorumLoss::Unconfirmed)
        } else {
            (self.replication.ticks >= HUNG_TICKS).then_some(QuorumLoss::ReplicationStalled)
        }
    }

    pub fn is_disk_hung(&self) -> bool {
        self.disk_ticks() >= HUNG_TICKS
    }

    pub fn needs_probe(&self) -> bool {
        self.unconfirmed.is_none_or(|ticks| ticks >= PROBE_TICKS)
    }

    /// A leader on a hung disk hands over only if the cluster commits ahead of it: if all logs hang, an election is of
    /// no use. Attempts are spaced, so that members that all hang do not pass the leadership around at every tick.
    pub fn should_hand_over(&self, sample: &Sample) -> bool {
        let is_behind = sample.durable_as_leader.is_some_and(|durable| durable.min(sample.applied) < sample.committed);
        is_behind && self.is_disk_hung() && self.disk_ticks().is_multiple_of(HUNG_TICKS)
    }

    fn disk_ticks(&self) -> u64 {
        self.log.ticks.max(self.apply.ticks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle() -> Sample {
        Sample { last_index: 9, committed: 9, applied: 9, ..Sample::default() }
    }

    fn leader() -> Sample {
        Sample { is_acknowledged: true, durable_as_leader: Some(9), ..idle() }
    }

    /// The first tick at which the quorum is lost, the reason, and whether the member hands over.
    fn first_loss(read_index: u64, sample: impl Fn(u64) -> Sample) -> Option<(u64, QuorumLoss, bool)> {
        let mut detector = Detector::default();
        detector.confirm(read_index);
        (1..500).find_map(|tick| {
            detector.tick(&sample(tick));
            Some((tick, detector.loss()?, detector.should_hand_over(&sample(tick))))
        })
    }

    #[test]
    fn the_quorum_is_lost_without_confirmations_and_back_with_one() {
        assert_eq!(first_loss(9, |_| idle()), Some((30, QuorumLoss::Unconfirmed, false)));
        assert_eq!(first_loss(9, |tick| Sample { is_acknowledged: tick.is_multiple_of(30), ..leader() }), None);
        let mut detector = Detector::default();
        assert!(detector.loss().is_some() && detector.needs_probe());
        detector.confirm(9);
        assert!(detector.loss().is_none() && !detector.needs_probe());
    }

    #[test]
    fn a_leader_on_a_hung_disk_hands_over_only_if_the_others_commit() {
        let log = Sample { log_write: Some(1), durable_as_leader: Some(8), ..leader() };
        assert_eq!(first_loss(9, |_| log), Some((41, QuorumLoss::DiskHung, true)));
        assert_eq!(first_loss(9, |_| Sample { applied: 8, ..leader() }), Some((41, QuorumLoss::DiskHung, true)));
        let all_logs = Sample { committed: 8, applied: 8, ..log };
        assert_eq!(first_loss(8, |_| all_logs), Some((41, QuorumLoss::DiskHung, false)));
    }

    #[test]
    fn a_slow_disk_is_not_hung() {
        let slow = |tick: u64| Sample { log_write: Some(tick / 39), steps: tick / 39, applied: 1, ..leader() };
        assert_eq!(first_loss(9, slow), None);
    }

    #[test]
    fn confirmations_without_replication_are_not_enough() {
        let stalled = Some((41, QuorumLoss::ReplicationStalled, false));
        assert_eq!(first_loss(9, |_| Sample { last_index: 10, ..leader() }), stalled);
        assert_eq!(first_loss(10, |_| leader()), stalled);
    }

    #[test]
    fn the_only_voter_never_loses_the_quorum() {
        assert_eq!(first_loss(9, |_| Sample { is_only_voter: true, log_write: Some(1), applied: 8, ..idle() }), None);
    }
}
