//! What the probes (`workload/probes.rs`) and the checker `progress` share.

use std::ops::Range;
use std::time::Duration;

/// The limit for each step of a probe, including the detection of a fault, an election and the failover of all clients.
pub const PROGRESS_WITHIN: Duration = Duration::from_secs(20);
pub const CRON_PERIOD: Duration = Duration::from_secs(15);
pub const NAMESPACE: &str = "probes";
pub const NODE_LABEL: &str = "kubernetes.io/hostname";

pub fn job_key(name: &str) -> String {
    format!("/registry/jobs/{NAMESPACE}/{name}")
}

/// A CLI command, with its repetitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Probe {
    pub verb: Verb,
    pub jobs: Vec<String>,
    pub started: Duration,
    pub failures: Vec<Attempt>,
    /// Otherwise it has failed, or was killed at the end of the run.
    pub is_done: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Attempt {
    pub during: Range<Duration>,
    pub error: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Verb {
    Submit,
    Watch,
    Follow,
    Cancel,
}

impl Verb {
    pub fn command(self) -> &'static str {
        match self {
            Verb::Submit => "job submit",
            Verb::Watch => "job watch",
            Verb::Follow => "job logs --follow",
            Verb::Cancel => "job cancel",
        }
    }

    pub fn writes(self) -> bool {
        matches!(self, Verb::Submit | Verb::Cancel)
    }
}
