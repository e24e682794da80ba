//! One run of a simulated container. Its end follows from the clock and the node's renewals, as if a shim supervised it, so it
//! also freezes and ends while the agent is down or paused.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use api::silence::NODE_UNREACHABLE;
use chrono::{DateTime, TimeDelta, Utc};
use proto::core_v1::Pod;
use serde::{Deserialize, Serialize};
use shim::freezes::Freezes;
use shim::record::{SHUTDOWN, Usage};

use super::annotation::Simulation;
use super::faults::{Faults, Outage};
use crate::runtime::Deadline;
use crate::types::{Exit, Run, StartId};

/// Points in time are on the boot clock.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Container {
    pub simulation: Simulation,
    pub started: Duration,
    pub ends: Duration,
    pub has_ended: bool,
    #[serde(default)]
    pub is_older_than_boot: bool,
    started_wall_ns: i64,
    hash: u64,
    /// How long after the last renewal it gets its stop signal, and the grace period from then on.
    fence: Option<(Duration, Duration)>,
    /// The latest renewal that it has seen. A power loss can roll the renewal file back.
    renewed: Option<Duration>,
    /// Zero: fencing stops it instead of freezing it.
    #[serde(default)]
    freeze_timeout: Duration,
    /// Its latest freeze.
    #[serde(default)]
    pub freeze: Option<Freeze>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Freeze {
    pub at: Duration,
    pub thawed_at: Option<Duration>,
    /// The length of the freezes before it.
    earlier: Duration,
    /// How long the container still had to run.
    left: Duration,
}

impl Container {
    pub fn new(id: &StartId, pod: &Pod, deadline: Option<Deadline>, now: Duration, wall: DateTime<Utc>) -> Container {
        let mut hasher = DefaultHasher::new();
        id.hash(&mut hasher);
        let hash = hasher.finish();
        let simulation = Simulation::of(pod, &id.container, hash);
        Container {
            started: now,
            ends: now.saturating_add(simulation.run),
            has_ended: false,
            is_older_than_boot: false,
            started_wall_ns: wall.timestamp_nanos_opt().unwrap_or_default(),
            hash,
            fence: deadline.map(|deadline| (deadline.after.saturating_sub(deadline.grace), deadline.grace)),
            renewed: None,
            freeze_timeout: Duration::ZERO,
            freeze: None,
            simulation,
        }
    }

    /// Makes fencing freeze it for up to `timeout`, with no stop signal before that.
    pub fn allow_freezing(&mut self, timeout: Duration) {
        if !timeout.is_zero() {
            self.freeze_timeout = timeout;
            self.fence = self.fence.map(|(after, grace)| (after.saturating_add(grace), Duration::ZERO));
        }
    }

    pub fn freezes(&self) -> Freezes {
        let Some(Freeze { at, thawed_at, earlier, .. }) = self.freeze else { return Freezes::NONE };
        let frozen = Freezes { frozen_at: Some(at), is_confirmed: true, thawed_at: None, total: earlier };
        thawed_at.map_or(frozen, |thawed_at| frozen.thawed(thawed_at))
    }

    pub fn is_frozen(&self) -> bool {
        self.freezes().frozen_at.is_some()
    }

    /// Whether its Lease has expired by the last renewal that it has seen.
    pub fn may_have_expired(&self, now: Duration) -> bool {
        self.fence.is_some_and(|(after, _)| self.renewed.unwrap_or(self.started).saturating_add(after) <= now)
    }

    fn freeze(&mut self, at: Duration) {
        self.freeze = Some(Freeze { at, thawed_at: None, earlier: self.freezes().total, left: self.ends - at });
        self.end_at(at.saturating_add(self.freeze_timeout));
    }

    /// As a shim, it obeys only while the Lease is valid. `renewed` is the last renewal.
    pub fn thaw(&mut self, frozen_at: Duration, now: Duration, renewed: Duration) {
        let is_valid = self.fence.is_some_and(|(after, _)| now < renewed.saturating_add(after));
        let is_meant = self.freezes().frozen_at == Some(frozen_at) && now < self.ends;
        let Some(freeze) = self.freeze.filter(|_| is_valid && is_meant) else { return };
        self.freeze = Some(Freeze { thawed_at: Some(now), ..freeze });
        self.renewed = self.renewed.max(Some(renewed));
        self.end_at(now.saturating_add(freeze.left));
    }

    fn end_at(&mut self, at: Duration) {
        self.ends = at;
        self.simulation.run = at.saturating_sub(self.started);
    }

    /// Sends SIGTERM at `at`, and SIGKILL after `grace`.
    pub fn stop(&mut self, at: Duration, grace: Duration) {
        if self.is_frozen() {
            return self.end_at(at.min(self.ends));
        }
        // One that is stopping is killed at the deadline.
        self.freeze_timeout = Duration::ZERO;
        let ends = at.saturating_add(self.simulation.stop.min(grace));
        if ends < self.ends {
            self.simulation.run = self.simulation.run.saturating_sub(self.ends - ends);
            self.simulation.exit = if self.simulation.stop > grace { 137 } else { self.simulation.trap.unwrap_or(143) };
            self.simulation.reason.take_if(|reason| reason != NODE_UNREACHABLE);
            self.ends = ends;
        }
    }

    /// Makes it exit with 1 at `at`.
    pub fn fail(&mut self, at: Duration) {
        (self.ends, self.simulation.run) = (at, at.saturating_sub(self.started));
        (self.simulation.exit, self.simulation.reason) = (1, None);
    }

    /// Applies the first outage since its start. It ends as `runtime::ends` and the shim record it for a real container.
    pub fn apply_outage(&mut self, faults: &Faults, now: Duration, renewed: impl FnOnce() -> Option<Duration>) {
        let Some(&Outage { at, is_clean }) = faults.outages.iter().find(|it| it.at >= self.started) else { return };
        self.advance(at, renewed);
        if !self.has_ended && is_clean && self.is_frozen() {
            self.stop(at, Duration::ZERO);
            self.advance(at, || None);
        }
        if !self.has_ended {
            let it = &mut self.simulation;
            if is_clean {
                (it.exit, it.reason, it.run) = (it.trap.unwrap_or(143), Some(SHUTDOWN.to_owned()), at - self.started);
            } else {
                (it.exit, it.reason, it.run) = (255, Some("Unknown".to_owned()), now.saturating_sub(self.started));
                it.output = "the node rebooted while the container was running".to_owned();
            }
            (self.ends, self.has_ended) = (at, true);
        }
        self.is_older_than_boot = true;
    }

    /// Applies what has happened until `now`, and returns when the next thing is due.
    pub fn advance(&mut self, now: Duration, renewed: impl FnOnce() -> Option<Duration>) -> Duration {
        let mut next = Duration::MAX;
        if let Some((after, grace)) =
            self.fence.filter(|_| !self.has_ended && self.started < self.ends && !self.is_frozen())
        {
            self.renewed = self.renewed.max(renewed());
            let signal = self.renewed.unwrap_or(self.started).saturating_add(after).max(self.started);
            if signal > now {
                next = signal;
            } else if signal < self.ends && !self.freeze_timeout.is_zero() {
                self.freeze(signal);
            } else if signal < self.ends {
                self.stop(signal, grace);
                (self.simulation.reason, self.fence) = (Some(NODE_UNREACHABLE.to_owned()), None);
            }
        }
        if !self.has_ended && self.is_frozen() && now >= self.ends {
            self.simulation.exit = 137;
            self.simulation.reason = Some(NODE_UNREACHABLE.to_owned());
        }
        // A start in the future is from before a reboot.
        self.has_ended |= !(self.started..self.ends).contains(&now);
        next.min(self.ends)
    }

    pub fn run(&self) -> Run {
        let started_at = DateTime::from_timestamp_nanos(self.started_wall_ns);
        if !self.has_ended {
            return Run::Running { started_at };
        }
        let Simulation { run, exit: code, reason, memory, output: message, .. } = self.simulation.clone();
        let reason = reason.unwrap_or_else(|| if code == 0 { "Completed" } else { "Error" }.to_owned());
        let length = TimeDelta::from_std(run).unwrap_or_default();
        let finished_at = started_at.checked_add_signed(length).unwrap_or(started_at);
        // From 16 to 79 MiB and from 30 to 93 % of a CPU.
        let spread = self.hash % 64;
        let cpu_milliseconds = Some(length.num_milliseconds().unsigned_abs().saturating_mul(30 + spread) / 100 + 1);
        let usage =
            Usage { peak_memory_bytes: memory.or(Some((16 + spread) << 20)), cpu_milliseconds, ..Usage::default() };
        let pause = self.freezes().at_exit(self.ends);
        Run::Exited(Exit { code, reason, message, started_at, finished_at, usage, pause, ..Exit::default() })
    }
}
