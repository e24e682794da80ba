//! Ephemeral containers, which `kubectl debug` adds to a running Pod through the `ephemeralcontainers` subresource.

pub mod update;

use proto::core_v1::{Container, EphemeralContainer, PodSpec};

/// The container's name.
pub fn name(ephemeral: &EphemeralContainer) -> &str {
    ephemeral.ephemeral_container_common.as_ref().map_or("", |common| &common.name)
}

/// The Pod's ephemeral containers as plain containers, to which the same rules apply.
pub fn containers(spec: &PodSpec) -> impl Iterator<Item = Container> {
    spec.ephemeral_containers.iter().map(container)
}

/// An ephemeral container without its target.
pub fn container(ephemeral: &EphemeralContainer) -> Container {
    let common = ephemeral.ephemeral_container_common.clone().unwrap_or_default();
    Container {
        name: common.name,
        image: common.image,
        command: common.command,
        args: common.args,
        working_dir: common.working_dir,
        ports: common.ports,
        env_from: common.env_from,
        env: common.env,
        resources: common.resources,
        resize_policy: common.resize_policy,
        restart_policy: common.restart_policy,
        restart_policy_rules: common.restart_policy_rules,
        volume_mounts: common.volume_mounts,
        volume_devices: common.volume_devices,
        liveness_probe: common.liveness_probe.map(Box::new),
        readiness_probe: common.readiness_probe.map(Box::new),
        startup_probe: common.startup_probe.map(Box::new),
        lifecycle: common.lifecycle.map(Box::new),
        termination_message_path: common.termination_message_path,
        termination_message_policy: common.termination_message_policy,
        image_pull_policy: common.image_pull_policy,
        security_context: common.security_context.map(Box::new),
        stdin: common.stdin,
        stdin_once: common.stdin_once,
        stdin_upload: String::new(),
        env_upload: String::new(),
        tty: common.tty,
    }
}
