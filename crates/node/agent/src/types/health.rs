//! The results of a container's probes and hooks.

use api::why::reason;
use proto::core_v1::{ContainerStatus, Pod};

/// What is known of a start's health.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Health {
    /// What waits for it may begin.
    pub is_started: bool,
    pub is_ready: bool,
    pub condemned: Option<Condemned>,
}

/// Why a container has to end although its Pod goes on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Condemned {
    pub cause: Cause,
    /// The seconds that it gets, where they are not its Pod's.
    pub grace_s: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cause {
    Liveness,
    Startup,
    PostStart,
}

impl Cause {
    /// The value of `failedCheck` in a container's status.
    pub fn word(self) -> &'static str {
        match self {
            Cause::Liveness => reason::LIVENESS_PROBE,
            Cause::Startup => reason::STARTUP_PROBE,
            Cause::PostStart => reason::POST_START_HOOK,
        }
    }
}

impl Health {
    /// Of a container that nobody asks.
    pub const GOOD: Health = Health { is_started: true, is_ready: true, condemned: None };

    /// As the API has it of a running container; `None`: it does not know that it runs.
    pub fn reported(pod: &Pod, container: &str) -> Option<Health> {
        let status = pod.status.as_ref()?;
        let mut all = status.init_container_statuses.iter().chain(&status.container_statuses);
        let is_running = |status: &&ContainerStatus| {
            status.name == container && status.state.as_ref().is_some_and(|state| state.running.is_some())
        };
        let status = all.find(is_running)?;
        Some(Health { is_started: status.started == Some(true), is_ready: status.ready, condemned: None })
    }
}
