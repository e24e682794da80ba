//! What a worker knows of its Pod's containers: values only, so that `decide` and the status can be tested as tables.

use std::time::Duration;

use api::silence::NODE_UNREACHABLE;
use chrono::{DateTime, Utc};
use proto::core_v1::{
    Container, ContainerRestartRule, ContainerRestartRuleOnExitCodes, ContainerStateTerminated, Pod, PodCondition,
    PodSpec, PodStatus,
};

use shim::record::SHUTDOWN;

use crate::health::Health;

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

/// How one start of a container ended.
#[derive(Clone, Debug, PartialEq)]
pub struct Exit {
    /// The exit code, or 128 + signal.
    pub code: i32,
    /// `Completed`, `Error`, `StartError`, `ContainerStatusUnknown` ...
    pub reason: String,
    pub message: String,
    pub started_at: DateTime<Utc>,
    pub finished_at: DateTime<Utc>,
}

impl Exit {
    /// As the API has it; `now` stands for a time that is missing.
    pub fn reported(terminated: &ContainerStateTerminated, now: DateTime<Utc>) -> Exit {
        Exit {
            code: terminated.exit_code,
            reason: terminated.reason.clone(),
            message: terminated.message.clone(),
            started_at: api::time::opt(&terminated.started_at).unwrap_or(now),
            finished_at: api::time::opt(&terminated.finished_at).unwrap_or(now),
        }
    }

    /// Of a container that could not begin.
    pub fn never_began(message: String, now: DateTime<Utc>) -> Exit {
        Exit { code: 128, reason: CANNOT_RUN.to_owned(), message, started_at: now, finished_at: now }
    }

    /// The node stopped it because its Lease expired. That is a failure of the whole Pod, whatever the exit code.
    pub fn is_fenced(&self) -> bool {
        self.reason == NODE_UNREACHABLE
    }

    /// The node stopped it while shutting down.
    pub fn is_shut_down(&self) -> bool {
        self.reason == SHUTDOWN
    }

    /// Whether the program finished its work: it exited with 0, and not because the node had told it to stop.
    pub fn is_success(&self) -> bool {
        let was_stopped = [NODE_UNREACHABLE, SHUTDOWN, UNHEALTHY, EVICTED, DEADLINE_EXCEEDED].contains(&&*self.reason);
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
        }
    }
}

impl From<shim::record::Exit> for Exit {
    fn from(exit: shim::record::Exit) -> Exit {
        Exit {
            code: exit.code,
            reason: exit.reason,
            message: exit.message,
            started_at: DateTime::from_timestamp_nanos(exit.started_ns),
            finished_at: DateTime::from_timestamp_nanos(exit.finished_ns),
        }
    }
}

/// One start of a container.
#[derive(Clone, Debug, PartialEq)]
pub enum Run {
    Running { started_at: DateTime<Utc> },
    Exited(Exit),
}

/// The reason in the status of a Pod that the node has turned out. Set while it still runs: its end follows.
pub const EVICTED: &str = "Evicted";

/// Why a container that should run is not even tried: told as its waiting state.
#[derive(Clone, Debug, PartialEq)]
pub struct Blocked {
    /// Empty: nothing but that it is being created.
    pub reason: String,
    pub message: String,
    /// When it is tried again.
    pub until: DateTime<Utc>,
}

/// The life of one container so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Life {
    /// Starts made so far; the next one has this number.
    pub starts: u32,
    /// The latest start.
    pub current: Option<Run>,
    /// How the start before it ended.
    pub previous: Option<Exit>,
    /// Restarts that count for the back-off: since the last run of ten minutes.
    pub crashes: u32,
    /// Restarts that followed a failure, over all its life: what a Job with restartPolicy Always counts.
    pub failures: u32,
    pub blocked: Option<Blocked>,
    /// Of the latest start; empty: an agent before this one made it.
    pub image_id: String,
    /// What the hooks and probes of the latest start have said.
    pub health: Health,
    /// It has been told to end until this moment of the boot clock; `None`: it has not been told.
    pub stop_by: Option<Duration>,
}

impl Life {
    pub fn is_running(&self) -> bool {
        matches!(self.current, Some(Run::Running { .. }))
    }

    pub fn is_ready(&self) -> bool {
        self.is_running() && self.health.is_ready
    }

    /// It is told to end until then, where it was not told to do so sooner.
    pub fn told_to_stop(&mut self, by: Duration) {
        self.stop_by = Some(self.stop_by.map_or(by, |before| before.min(by)));
    }

    pub fn exit(&self) -> Option<&Exit> {
        match &self.current {
            Some(Run::Exited(exit)) => Some(exit),
            _ => None,
        }
    }

    pub fn succeeded(&self) -> bool {
        self.exit().is_some_and(Exit::is_success)
    }

    pub fn is_fenced(&self) -> bool {
        self.exit().is_some_and(Exit::is_fenced)
    }

    /// The latest start, which has ended, is followed by another.
    pub fn lay_aside(&mut self) {
        if let Some(Run::Exited(exit)) = self.current.take() {
            self.crashes = super::backoff::crashes_after(self.crashes, &exit);
            self.failures += u32::from(exit.code != 0 || exit.reason == UNHEALTHY);
            self.previous = Some(exit);
        }
    }

    /// A new start has been made.
    pub fn started(&mut self, run: Run) {
        self.lay_aside();
        self.starts += 1;
        self.current = Some(run);
        self.blocked = None;
        self.health = Health::default();
        self.stop_by = None;
    }
}

/// What a container is for its Pod.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// Runs to its end before the next.
    Init,
    /// An init container that restarts always: runs beside the main ones, and ends after them.
    Sidecar,
    Main,
}

/// When a container starts again after its end.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Restart {
    Never,
    OnFailure,
    Always,
}

impl Restart {
    fn parse(text: &str) -> Restart {
        match text {
            "Never" => Restart::Never,
            "OnFailure" => Restart::OnFailure,
            // Kubernetes' default.
            _ => Restart::Always,
        }
    }

    fn after(self, has_failed: bool) -> bool {
        match self {
            Restart::Never => false,
            Restart::OnFailure => has_failed,
            Restart::Always => true,
        }
    }
}

/// A container as a part of its Pod. A Pod's containers are counted through, the init containers first; a worker's lives
/// are in the same order.
#[derive(Clone, Copy)]
pub struct Member<'a> {
    pub index: usize,
    pub role: Role,
    pub restart: Restart,
    pub container: &'a Container,
}

impl Member<'_> {
    /// Whether it starts again after this end: by its own rules for exit codes, else by its policy.
    pub fn restarts_after(&self, exit: &Exit) -> bool {
        let applies = |rule: &ContainerRestartRule| {
            let is_listed = |codes: &ContainerRestartRuleOnExitCodes| codes.values.contains(&exit.code);
            rule.exit_codes.as_ref().is_some_and(|codes| is_listed(codes) == (codes.operator == "In"))
        };
        let has_failed = !self.is_complete(exit);
        !exit.is_fenced() && (self.container.restart_policy_rules.iter().any(applies) || self.restart.after(has_failed))
    }

    /// Whether this exit counts toward the phase `Succeeded`. After a shutdown a main container's exit code decides, as under a
    /// kubelet, and the condition `DisruptionTarget` tells the rest. Nothing may build on an init container that was cut short.
    pub fn is_complete(&self, exit: &Exit) -> bool {
        exit.is_success() || (self.role == Role::Main && exit.code == 0 && exit.is_shut_down())
    }
}

/// The Pod's containers in order.
pub fn members(spec: &PodSpec) -> impl Iterator<Item = Member<'_>> {
    let own = |container: &Container| container.restart_policy.as_deref().map(Restart::parse);
    let pod = Restart::parse(&spec.restart_policy);
    let init = spec.init_containers.iter().map(move |container| match own(container) {
        Some(Restart::Always) => (Role::Sidecar, Restart::Always, container),
        // An init container of a Pod that restarts always is done once it has succeeded.
        other => match other.unwrap_or(pod) {
            Restart::Never => (Role::Init, Restart::Never, container),
            _ => (Role::Init, Restart::OnFailure, container),
        },
    });
    let main = spec.containers.iter().map(move |container| (Role::Main, own(container).unwrap_or(pod), container));
    init.chain(main).enumerate().map(|(index, (role, restart, container))| Member { index, role, restart, container })
}

/// The Pod's spec; an absent one is empty.
pub fn spec(pod: &Pod) -> &PodSpec {
    static EMPTY: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or(&EMPTY)
}

/// The phase never changes again.
pub fn is_terminal(phase: &str) -> bool {
    phase == "Succeeded" || phase == "Failed"
}

/// What the API's status tells of a container's life so far, for an agent whose own records do not tell it.
pub struct Reported {
    pub index: usize,
    /// How often this runtime has started it, and how the last start ended as far as is known; `None`: it has not.
    pub ran: Option<(u32, Exit)>,
    /// Restarts after a failure. Records of old starts are not kept, so they can't be counted.
    pub failures: u32,
}

pub fn reported(pod: &Pod, runtime: &str, now: DateTime<Utc>) -> Vec<Reported> {
    let Some(status) = &pod.status else { return Vec::new() };
    let statuses = || status.init_container_statuses.iter().chain(&status.container_statuses);
    let ours = format!("{runtime}://");
    members(spec(pod))
        .filter_map(|member| {
            let status = statuses().find(|status| status.name == member.container.name)?;
            let terminated = status.state.as_ref().and_then(|state| state.terminated.as_ref());
            let exit = terminated.map_or_else(|| Exit::unknown(now), |terminated| Exit::reported(terminated, now));
            let starts = u32::try_from(status.restart_count).unwrap_or(0) + 1;
            Some(Reported {
                index: member.index,
                ran: status.container_id.starts_with(&ours).then_some((starts, exit)),
                failures: u32::try_from(status.failed_restarts).unwrap_or(0),
            })
        })
        .collect()
}

/// A Pod that comes back from the API may carry an older status than the one just reported: its node's own part is kept, what
/// others set is taken.
pub fn keep_own_status(own: Option<PodStatus>, heard: &mut Pod, has_reported: bool) {
    let Some(mut own) = own.filter(|_| has_reported) else { return };
    let status = heard.status.take().unwrap_or_default();
    if is_terminal(&status.phase) {
        // Nothing undoes an end, whoever declared it.
        heard.status = Some(status);
        return;
    }
    let is_own = |condition: &PodCondition| {
        condition.reason == TURNED_OUT || OWN_CONDITIONS.contains(&condition.r#type.as_str())
    };
    let foreign: Vec<PodCondition> = status.conditions.iter().filter(|condition| !is_own(condition)).cloned().collect();
    own.conditions.retain(is_own);
    own.conditions.extend(foreign);
    heard.status = Some(own);
}

/// The reason of the condition `DisruptionTarget`, where the node ends a Pod for no fault of its program.
pub const TURNED_OUT: &str = "TerminationByKubelet";

/// The condition of a Pod that ends for no fault of its program.
pub const DISRUPTION: &str = "DisruptionTarget";

/// The conditions that a node answers for.
const OWN_CONDITIONS: [&str; 4] = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady"];
