//! The part of a Node's status that changes while its agent runs.

use std::collections::BTreeMap;

use agent_network::network;
use chrono::{DateTime, Utc};

use super::network_problem::Findings;

/// What changes of a node while it runs.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    /// How many it has of each kind.
    pub devices: BTreeMap<String, usize>,
    pub pressures: [Pressure; 3],
    pub network: network::State,
    pub findings: Findings,
    /// Since when logs have been waiting for the archive for too long.
    pub log_backlog: Option<DateTime<Utc>>,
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
            devices: BTreeMap::new(),
            pressures,
            network: network::State::default(),
            findings: Findings::default(),
            log_backlog: None,
        }
    }
}
