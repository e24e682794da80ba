//! What the agent has found out about the node's network, as conditions of the Node and as a file for `raftsman doctor`.

use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use api::network::DEGRADED;
use api::time::to_time;
use chrono::{DateTime, Utc};
use proto::core_v1::NodeCondition;

const FILE: &str = "network-problem";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub reason: &'static str,
    /// What is wrong and, after a semicolon, what to do.
    pub message: String,
    /// Whether new Pods are kept off the node.
    pub is_unavailable: bool,
}

impl Problem {
    pub fn unavailable(reason: &'static str, message: String) -> Problem {
        Problem { reason, message, is_unavailable: true }
    }

    pub fn degraded(reason: &'static str, message: String) -> Problem {
        Problem { reason, message, is_unavailable: false }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// `None` while the node has the address that it started with.
    pub address: Option<IpAddr>,
    pub is_probing: bool,
    pub problem: Option<Problem>,
}

impl Findings {
    /// `NetworkUnavailable` and `NetworkDegraded`. `set_up` is the former as far as setting up the Pod network decides it.
    pub fn conditions(&self, mut set_up: Option<NodeCondition>, now: DateTime<Utc>) -> Vec<NodeCondition> {
        let (status, reason, message) = match &self.problem {
            Some(problem) => ("True", problem.reason, problem.message.as_str()),
            None if self.is_probing => ("False", "NoProbeFailing", "agent probes the Pod network"),
            None => return Vec::from_iter(set_up),
        };
        let degraded = NodeCondition {
            r#type: DEGRADED.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_heartbeat_time: Some(to_time(now)),
            last_transition_time: Some(to_time(now)),
        };
        let is_unavailable = self.problem.as_ref().is_some_and(|problem| problem.is_unavailable);
        if let Some(condition) = set_up.as_mut().filter(|condition| is_unavailable && condition.status != "True") {
            *condition = NodeCondition { r#type: condition.r#type.clone(), ..degraded.clone() };
        }
        set_up.into_iter().chain([degraded]).collect()
    }
}

/// The file counts only while it is locked, so an agent that is killed leaves no stale report.
pub struct ProblemFile {
    path: PathBuf,
    locked: Option<File>,
}

impl ProblemFile {
    pub fn new(data_dir: &Path) -> ProblemFile {
        ProblemFile { path: data_dir.join(FILE), locked: None }
    }

    /// Errors are ignored, because the Node and the log have the problem too.
    pub fn set(&mut self, problem: Option<&Problem>) {
        fs::remove_file(&self.path).ok();
        self.locked = problem.and_then(|problem| {
            let mut file = File::create(&self.path).ok()?;
            write!(file, "{} {}", problem.is_unavailable, problem.message).ok()?;
            file.lock().ok().map(|()| file)
        });
    }

    /// [`Problem::is_unavailable`] and the message of the problem that a running agent reports.
    pub fn read(&self) -> Option<(bool, String)> {
        let is_locked = |file: &File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        let text = std::io::read_to_string(File::open(&self.path).ok().filter(is_locked)?).ok()?;
        let (is_unavailable, message) = text.split_once(' ')?;
        Some((is_unavailable.parse().ok()?, message.to_owned()))
    }
}
