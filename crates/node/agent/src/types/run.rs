//! One run of a container, and how it ended.

use std::time::Duration;

use api::cause::{Cause, CauseType};
use api::deadline_signal::SIGNALED;
use api::silence::NODE_UNREACHABLE;
use api::why::reason::STALLED;
use chrono::{DateTime, Utc};
use proto::core_v1::ContainerStateTerminated;
use shim::record::{Pause, SHUTDOWN, Usage};

/// The reason of a container that exited with 0 after it was stopped for a failed probe or postStart hook.
pub const UNHEALTHY: &str = "Unhealthy";
/// The reason of a Pod that has outlived its `activeDeadlineSeconds`.
pub const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
/// The message of a Pod that was stopped by a shutdown.
pub const SHUT_DOWN: &str = "The Pod was stopped because its node shut down";
/// What a container has between its stop signal and SIGKILL when a preStop hook or other containers have used up the grace period.
pub const LAST_GRACE: Duration = Duration::from_secs(2);

/// The reason of an end without a beginning: what the container asks for can't be run.
pub const CANNOT_RUN: &str = "StartError";

/// One start of one container, for ever: the same number never runs twice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StartId {
    pub pod_uid: String,
    pub container: String,
    /// From 0, one more at each restart.
    pub number: u32,
}

/// How one start of a container ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Exit {
    /// The exit code, or 128 + signal.
    pub code: i32,
    /// `Completed`, `Error`, `StartError`, `ContainerStatusUnknown` ...
    pub reason: String,
    pub message: String,
    /// Set for a `StartError`, unless an older shim has recorded it, and for an `Error` that a rootless node explains.
    pub causes: Vec<Cause>,
    pub started_at: DateTime<Utc>,
    pub finished_at: DateTime<Utc>,
    pub usage: Usage,
    /// The probe or hook whose failure made the node stop it, if any.
    pub failed_check: String,
    /// `None`: it was never frozen, or only the API knows of it.
    pub pause: Option<Pause>,
}

impl Exit {
    /// As the API has it; `now` stands for a time that is missing.
    pub fn reported(terminated: &ContainerStateTerminated, now: DateTime<Utc>) -> Exit {
        Exit {
            code: terminated.exit_code,
            reason: terminated.reason.clone(),
            message: terminated.message.clone(),
            causes: terminated.causes.clone(),
            started_at: api::time::opt(&terminated.started_at).unwrap_or(now),
            finished_at: api::time::opt(&terminated.finished_at).unwrap_or(now),
            usage: Usage {
                peak_memory_bytes: terminated.peak_memory_bytes.map(i64::unsigned_abs),
                cpu_milliseconds: terminated.cpu_milliseconds.map(i64::unsigned_abs),
                is_peak_uncertain: terminated.peak_uncertain,
            },
            failed_check: terminated.failed_check.clone(),
            pause: None,
        }
    }

    /// Of a container that could not begin.
    pub fn never_began(message: String, now: DateTime<Utc>) -> Exit {
        Exit {
            code: 128,
            reason: CANNOT_RUN.to_owned(),
            message,
            causes: vec![CauseType::Other.into()],
            started_at: now,
            finished_at: now,
            ..Exit::default()
        }
    }

    /// The node stopped it because its Lease expired, or it failed soon after a thaw. That is a failure of the whole Pod, whatever the exit code.
    pub fn is_fenced(&self) -> bool {
        self.reason == NODE_UNREACHABLE
    }

    /// The node stopped it while shutting down.
    pub fn is_shut_down(&self) -> bool {
        self.reason == SHUTDOWN
    }

    /// Whether the program finished its work: it exited with 0, and not because the node had told it to stop.
    pub fn is_success(&self) -> bool {
        let was_stopped = [NODE_UNREACHABLE, SHUTDOWN, UNHEALTHY, EVICTED, DEADLINE_EXCEEDED, SIGNALED, STALLED]
            .contains(&&*self.reason);
        self.code == 0 && !was_stopped
    }

    /// Of a container that is gone without a trace.
    pub fn unknown(now: DateTime<Utc>) -> Exit {
        Exit {
            code: 137,
            reason: "ContainerStatusUnknown".to_owned(),
            message: "The container could not be located when the pod was terminated".to_owned(),
            started_at: now,
            finished_at: now,
            ..Exit::default()
        }
    }
}

impl From<shim::record::Exit> for Exit {
    fn from(exit: shim::record::Exit) -> Exit {
        let cause = exit.start_code.map(|code| match code {
            127 => CauseType::CommandNotFound,
            126 => CauseType::CommandNotExecutable,
            _ => CauseType::Other,
        });
        Exit {
            causes: Vec::from_iter(cause.map(Cause::from)),
            code: exit.code,
            reason: exit.reason,
            message: exit.message,
            started_at: DateTime::from_timestamp_nanos(exit.started_ns),
            finished_at: DateTime::from_timestamp_nanos(exit.finished_ns),
            usage: exit.usage,
            failed_check: String::new(),
            pause: exit.pause,
        }
    }
}

/// One start of a container.
#[derive(Clone, Debug, PartialEq)]
pub enum Run {
    Running { started_at: DateTime<Utc> },
    Exited(Exit),
}

impl From<&shim::record::Start> for Run {
    fn from(started: &shim::record::Start) -> Run {
        Run::Running { started_at: DateTime::from_timestamp_nanos(started.started_ns) }
    }
}

/// The reason in the status of a Pod that the node has turned out. Set while it still runs: its end follows.
pub const EVICTED: &str = "Evicted";
