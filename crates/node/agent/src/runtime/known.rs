//! What the runtime remembers of its records, so that it can still stop and give up Pods when the disk cannot be read.

use std::collections::HashMap;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use shim::{process, record};

use crate::types::StartId;

/// By the UID of each Pod that may have records: the latest start of each container that this agent has waited for.
pub struct Known(Mutex<HashMap<String, Vec<(StartId, record::Start)>>>);

impl Known {
    pub fn new(recorded: Vec<String>) -> Known {
        Known(Mutex::new(recorded.into_iter().map(|uid| (uid, Vec::new())).collect()))
    }

    pub fn add_pod(&self, pod_uid: &str) {
        self.0.lock().entry(pod_uid.to_owned()).or_default();
    }

    pub fn has_pod(&self, pod_uid: &str) -> bool {
        self.0.lock().contains_key(pod_uid)
    }

    pub fn remove_pod(&self, pod_uid: &str) {
        self.0.lock().remove(pod_uid);
    }

    pub fn add_start(&self, id: &StartId, start: record::Start) {
        if let Some(starts) = self.0.lock().get_mut(&id.pod_uid) {
            starts.retain(|(known, _)| known.container != id.container || known.number > id.number);
            starts.push((id.clone(), start));
        }
    }

    pub fn start(&self, id: &StartId) -> Option<record::Start> {
        self.0.lock().get(&id.pod_uid)?.iter().find(|(known, _)| known == id).map(|(_, start)| start.clone())
    }

    /// Signals a container without its shim.
    pub fn signal(&self, id: &StartId, signal: Signal) {
        if let Some(start) = self.start(id).filter(record::Start::is_alive) {
            // It may have exited just now.
            let _ = kill(Pid::from_raw(start.pid), signal);
        }
    }

    pub fn kill_shim(&self, id: &StartId) {
        let is_alive = |start: &record::Start| process::start_of(start.shim_pid) == Some(start.shim_start);
        if let Some(start) = self.start(id).filter(is_alive) {
            // It may have exited just now.
            let _ = kill(Pid::from_raw(start.shim_pid), Signal::SIGKILL);
        }
    }
}
