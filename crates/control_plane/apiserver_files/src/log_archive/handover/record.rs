//! The stored state of one server's log archive.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// Set before the first log is stored, so that the removal of a server without any need not wait for it.
    pub(super) has_logs: bool,
    pub(super) state: State,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    #[default]
    Idle,
    Requested,
    /// The member rewrites it every second, as a heartbeat.
    Copying {
        logs: u64,
    },
    Done(Receipt),
    Failed {
        cause: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The IDs of the directories and buckets that have the logs.
    pub receivers: BTreeSet<String>,
    /// The number of logs that were skipped.
    pub damaged: usize,
}

impl Handover {
    pub(in crate::log_archive) fn has_logs(&self) -> bool {
        self.has_logs
    }
}

impl State {
    pub fn accepts_logs(&self) -> bool {
        matches!(self, State::Idle | State::Failed { .. })
    }
}
