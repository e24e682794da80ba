//! A Pod's spec as the agent reads it: its containers in order, with their roles and restart rules.

use proto::core_v1::{
    Container, ContainerRestartRule, ContainerRestartRuleOnExitCodes, ContainerStatus, EphemeralContainer, Pod,
    PodSpec, PodStatus,
};

use super::run::Exit;

/// Where containers find their ServiceAccount's token, the CA certificate and the namespace.
pub const SERVICE_ACCOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// What a container is for its Pod.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// Runs to its end before the next.
    Init,
    /// An init container that restarts always: runs beside the main ones, and ends after them.
    Sidecar,
    Main,
    /// Added for debugging: never restarted, and without effect on the Pod's phase.
    Ephemeral,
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

/// The Pod's containers in order. A worker appends its Pod's ephemeral containers to `containers`, so they come last.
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
    let main = spec.containers.iter().map(move |container| {
        if ephemeral(spec, &container.name).is_some() {
            (Role::Ephemeral, Restart::Never, container)
        } else {
            (Role::Main, own(container).unwrap_or(pod), container)
        }
    });
    init.chain(main).enumerate().map(|(index, (role, restart, container))| Member { index, role, restart, container })
}

/// The ephemeral container with this name.
pub fn ephemeral<'a>(spec: &'a PodSpec, name: &str) -> Option<&'a EphemeralContainer> {
    spec.ephemeral_containers.iter().find(|container| api::ephemeral_containers::name(container) == name)
}

/// The statuses of all of a Pod's containers.
pub fn container_statuses(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses).chain(&status.ephemeral_container_statuses)
}

/// The phase never changes again.
pub fn is_terminal(phase: &str) -> bool {
    api::pod_phase::Phase::of(phase).has_ended()
}

/// The Pod's UID; empty if it has no metadata.
pub fn uid(pod: &Pod) -> &str {
    pod.metadata.as_ref().map_or("", |metadata| &metadata.uid)
}
