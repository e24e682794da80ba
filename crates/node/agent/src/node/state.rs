//! The part of a Node's status that changes while its agent runs.

use agent_network::network;
use chrono::{DateTime, Utc};
use proto::core_v1::RecentPods;

use super::disk::Fault;
use super::health_check::Verdict;
use super::network_problem::Findings;
use crate::cdi::Inventory;

/// What changes of a node while it runs.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    pub devices: Inventory,
    /// The result of the health check, if there is one, and since when it has been passing or failing.
    pub health: Option<(Verdict, DateTime<Utc>)>,
    pub disk: Option<Fault>,
    pub rate_limit: Option<RateLimit>,
    pub recent_pods: Option<RecentPods>,
    pub pressures: [Pressure; 3],
    /// What takes the disk's space, and is never removed by the agent.
    pub disk_pressure_cause: Option<String>,
    pub network: network::State,
    pub findings: Findings,
    /// Since when logs have been waiting for the archive for too long.
    pub log_backlog: Option<DateTime<Utc>>,
    /// Why the latest upload has failed.
    pub log_backlog_cause: Option<String>,
}

/// Registries refuse this node's pulls.
#[derive(Clone, Debug, PartialEq)]
pub struct RateLimit {
    pub registries: String,
    pub since: DateTime<Utc>,
}

/// One of the conditions by which a node says that it is short of something.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pressure {
    pub condition: &'static str,
    pub holds: bool,
    pub since: DateTime<Utc>,
}

impl Pressure {
    /// In one word for machines, and in words for people.
    pub fn fact(&self) -> (&'static str, &'static str) {
        match (self.condition, self.holds) {
            ("MemoryPressure", true) => ("HasInsufficientMemory", "has insufficient memory available"),
            ("MemoryPressure", false) => ("HasSufficientMemory", "has sufficient memory available"),
            ("DiskPressure", true) => ("HasDiskPressure", "has disk pressure"),
            ("DiskPressure", false) => ("HasNoDiskPressure", "has no disk pressure"),
            (_, true) => ("HasInsufficientPID", "has insufficient PID available"),
            (_, false) => ("HasSufficientPID", "has sufficient PID available"),
        }
    }
}

impl State {
    pub fn new(now: DateTime<Utc>) -> State {
        let pressure = |condition| Pressure { condition, holds: false, since: now };
        let pressures = ["MemoryPressure", "DiskPressure", "PIDPressure"].map(pressure);
        State {
            devices: Inventory::default(),
            health: None,
            disk: None,
            rate_limit: None,
            recent_pods: None,
            pressures,
            disk_pressure_cause: None,
            network: network::State::default(),
            findings: Findings::default(),
            log_backlog: None,
            log_backlog_cause: None,
        }
    }
}
