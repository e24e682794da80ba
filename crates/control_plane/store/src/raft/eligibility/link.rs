//! What this member knows about its link to one other voter, and when it probes that link.

use proto::raftsman_store_v1::{LinkReport, LinkState};

/// Rounds between two checks of a link that works.
const CHECK_ROUNDS: u32 = 4;
/// Rounds between two pings on a link that works. They keep a connection open for the time when no new one can be made.
const PING_ROUNDS: u32 = 20;
/// Rounds without any message after which the peer counts as down, and its report as outdated.
const SILENT_ROUNDS: u32 = 6;
/// Rounds without a successful check after which the link is no longer relied on.
const SUSPECT_ROUNDS: u32 = 2;
/// The same for a fault. Only rounds with a message from the peer count, so a restart or a partition is not a fault.
const FAULT_ROUNDS: u32 = 4;
/// Both limits grow by this many of the slowest recent round trip, which load, delay and random loss all lengthen.
const ROUND_TRIPS: f64 = 8.0;
/// Halves that round trip in ten rounds.
const DECAY: f64 = 0.93;
/// A second check gets past a connection that has lost a packet. More would congest a slow link.
const CHECKS_MAX: u32 = 2;

/// A call that exchanges reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// A small message on the connection for heartbeats.
    Ping,
    /// A large message on a new connection.
    Check,
}

/// How a probe has ended.
#[derive(Debug)]
pub enum Outcome {
    /// After this many rounds.
    Response {
        report: LinkReport,
        rounds: f64,
    },
    Failed,
    TimedOut,
}

/// The checks since the last successful one.
#[derive(Debug, Default)]
struct Unanswered {
    rounds: u32,
    rounds_heard: u32,
    /// Whether the last one that ended had failed, instead of hanging on an open connection.
    has_failed: bool,
    /// Stays set until a check succeeds, also while the peer restarts.
    is_fault: bool,
}

#[derive(Debug, Default)]
pub struct Link {
    report: Option<LinkReport>,
    /// Rounds since the peer's last message; `None` before the first.
    silence: Option<u32>,
    /// Rounds since the peer's last request.
    since_request: u32,
    until_check: u32,
    until_ping: u32,
    running_checks: u32,
    is_pinging: bool,
    /// If not, the next ping includes the time to connect.
    last_ping_succeeded: bool,
    /// The slowest recent one, in rounds.
    round_trip: f64,
    unanswered: Option<Unanswered>,
}

impl Link {
    /// Advances by one round, and returns the probes to start. Each must be [`Link::finish`]ed.
    pub fn round(&mut self) -> Vec<Probe> {
        let allowance = self.allowance();
        if let Some(unanswered) = &mut self.unanswered {
            unanswered.rounds = unanswered.rounds.saturating_add(1);
            unanswered.rounds_heard = unanswered.rounds_heard.saturating_add(u32::from(self.silence == Some(0)));
            unanswered.is_fault |= unanswered.rounds_heard >= FAULT_ROUNDS + allowance;
        }
        self.round_trip *= DECAY;
        self.silence = self.silence.map(|rounds| rounds.saturating_add(1));
        self.since_request = self.since_request.saturating_add(1);
        self.until_check = self.until_check.saturating_sub(1);
        self.until_ping = self.until_ping.saturating_sub(1);

        let mut probes = Vec::new();
        if !self.is_pinging && (self.until_ping == 0 || self.is_in_doubt()) {
            self.is_pinging = true;
            self.until_ping = PING_ROUNDS;
            probes.push(Probe::Ping);
        }
        let is_due = match &self.unanswered {
            Some(unanswered) => self.running_checks == 0 || unanswered.rounds > allowance,
            None => self.until_check == 0,
        };
        if is_due && self.running_checks < CHECKS_MAX {
            self.running_checks += 1;
            self.unanswered.get_or_insert_default();
            probes.push(Probe::Check);
        }
        probes
    }

    pub fn finish(&mut self, probe: Probe, outcome: Outcome) {
        match probe {
            Probe::Ping => {
                self.is_pinging = false;
                if let Outcome::Response { rounds, .. } = outcome
                    && self.last_ping_succeeded
                {
                    self.round_trip = self.round_trip.max(rounds);
                }
                self.last_ping_succeeded = matches!(outcome, Outcome::Response { .. });
            }
            Probe::Check => {
                self.running_checks = self.running_checks.saturating_sub(1);
                if matches!(outcome, Outcome::Response { .. }) {
                    self.unanswered = None;
                    self.until_check = CHECK_ROUNDS;
                } else if let Some(unanswered) = &mut self.unanswered {
                    unanswered.has_failed = matches!(outcome, Outcome::Failed);
                }
            }
        }
        if let Outcome::Response { report, .. } = outcome {
            self.report = Some(report);
            self.silence = Some(0);
        }
    }

    /// Records a probe that the peer has sent.
    ///
    /// After a repair, TCP still delivers requests that timed out long ago. So a complaint is verified by a ping, if pings work.
    pub fn receive(&mut self, report: LinkReport) {
        if report.link() != LinkState::Working && self.last_ping_succeeded {
            self.until_ping = 0;
        } else {
            self.report = Some(report);
        }
        self.silence = Some(0);
        self.since_request = 0;
    }

    /// The result of this member's checks.
    pub fn outbound(&self) -> LinkState {
        match &self.unanswered {
            Some(Unanswered { is_fault: true, has_failed: true, .. }) => LinkState::Refused,
            Some(Unanswered { is_fault: true, .. }) => LinkState::Stalled,
            Some(Unanswered { has_failed: true, .. }) => LinkState::Suspect,
            Some(unanswered) if unanswered.rounds >= SUSPECT_ROUNDS + self.allowance() => LinkState::Suspect,
            _ => LinkState::Working,
        }
    }

    /// The result of the peer's checks.
    pub fn inbound(&self) -> LinkState {
        self.report().map_or(LinkState::Working, LinkReport::link)
    }

    pub fn is_heard(&self) -> bool {
        self.silence.is_some_and(|rounds| rounds <= SILENT_ROUNDS)
    }

    /// The peer's report, unless it is outdated.
    pub fn report(&self) -> Option<&LinkReport> {
        self.report.as_ref().filter(|_| self.is_heard())
    }

    pub fn works(&self) -> bool {
        self.is_heard() && self.outbound() == LinkState::Working && self.inbound() == LinkState::Working
    }

    /// The rounds that a slow link adds to each limit.
    pub fn allowance(&self) -> u32 {
        (self.round_trip * ROUND_TRIPS) as u32
    }

    /// A peer that cannot reach this member cannot say so, and must be asked when its check is overdue.
    fn is_in_doubt(&self) -> bool {
        let is_overdue = self.report.is_some() && self.since_request > CHECK_ROUNDS;
        is_overdue || self.unanswered.is_some() || !self.last_ping_succeeded || !self.works()
    }
}
