//! What a container has in common with others: the processes that it sees, and its shared memory and messages (the kernel's IPC).

use std::path::PathBuf;

use proto::core_v1::PodSpec;

use crate::types::{Restart, ephemeral, members};

/// Who is in one namespace of the kernel with a container.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Circle {
    /// Nobody else.
    #[default]
    Alone,
    /// The other containers of its Pod.
    Pod,
    /// All that runs on the node.
    Node,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sharing {
    pub processes: Circle,
    pub ipc: Circle,
}

/// The namespaces that a Pod's sandbox keeps alive, as the paths of their bind mounts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pinned {
    /// `None`: the Pod uses the node's network.
    pub network: Option<PathBuf>,
    /// `None`: the IPC namespace lasts only as long as a container is in it.
    pub ipc: Option<PathBuf>,
}

pub fn sharing(spec: &PodSpec) -> Sharing {
    let circle = |of_node, of_pod| match (of_node, of_pod) {
        (true, _) => Circle::Node,
        (false, true) => Circle::Pod,
        (false, false) => Circle::Alone,
    };
    Sharing {
        processes: circle(spec.host_pid, spec.share_process_namespace == Some(true)),
        ipc: circle(spec.host_ipc, has_company(spec)),
    }
}

/// Whether the Pod ends with the first exit of its only container.
pub fn runs_once_alone(spec: &PodSpec) -> bool {
    !has_company(spec)
        && members(spec).all(|it| it.restart == Restart::Never && it.container.restart_policy_rules.is_empty())
}

/// The container whose own PID namespace this ephemeral container joins.
pub fn pid_target<'a>(spec: &'a PodSpec, name: &str) -> Option<&'a str> {
    let target = ephemeral(spec, name)?.target_container_name.as_str();
    (!target.is_empty() && sharing(spec).processes == Circle::Alone).then_some(target)
}

/// Whether a container of the Pod may meet another.
pub fn has_company(spec: &PodSpec) -> bool {
    spec.init_containers.len() + spec.containers.len() > 1
}
