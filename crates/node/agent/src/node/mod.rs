//! The Node objects that this process stands for: registered, kept Ready, and alive by their leases.

pub mod address;
pub(crate) mod address_tracker;
pub(crate) mod allocation;
pub mod capacity;
pub mod disk;
pub mod eviction;
pub(crate) mod fitness;
pub mod health_check;
pub(crate) mod heartbeat;
pub mod holder;
mod lease;
pub mod network_problem;
mod recent_pods;
mod renewal_file;
pub mod residents;
pub mod shortage;
pub mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use api::time::to_time;
use chrono::{DateTime, Utc};
use client::{Client, Error, Group, GroupResult, Write};
use proto::core_v1::{Node, NodeAddress, NodeCondition, NodeStatus, NodeSystemInfo};
use proto::meta_v1::ObjectMeta;
use proto::resource::Quantity;
use tokio::sync::watch;

use crate::types::Capacity;
pub use crate::types::architecture;
use state::State;

/// What the nodes of one process have in common.
#[derive(Clone, Debug)]
pub struct Identity {
    pub names: Vec<String>,
    /// The address at the start. A later one is in `state`.
    pub ip: String,
    pub capacity: Capacity,
    /// What of it Pods may have.
    pub allocatable: Capacity,
    pub state: watch::Receiver<State>,
    /// `process://0.1.0`.
    pub runtime_version: String,
    /// The Kubernetes version that is followed, `v1.36.0+raftsman.0.1.0`.
    pub version: String,
    /// The image names that `--image-root` maps to the node's root directory.
    pub host_roots: Vec<String>,
    /// Reported instead of the host's machine ID, kernel and OS image.
    pub fixed_host: Option<NodeSystemInfo>,
    /// Positive for a temporary node.
    pub expire_after_seconds: i32,
}

impl Identity {
    fn node(&self, name: &str, now: DateTime<Utc>) -> Node {
        let labels = [
            ("kubernetes.io/hostname", name),
            ("kubernetes.io/os", std::env::consts::OS),
            ("kubernetes.io/arch", architecture()),
        ];
        Node {
            metadata: Some(ObjectMeta {
                name: name.to_owned(),
                labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                ..ObjectMeta::default()
            }),
            spec: None,
            status: Some(self.status(name, now)),
        }
    }

    fn status(&self, name: &str, now: DateTime<Utc>) -> NodeStatus {
        let address = |kind: &str, address: &str| NodeAddress { r#type: kind.to_owned(), address: address.to_owned() };
        let state = self.state.borrow().clone();
        let with_devices = |amounts: Capacity, counts: &BTreeMap<String, usize>| -> BTreeMap<String, Quantity> {
            let devices = counts.iter().map(|(kind, count)| (kind.clone(), Quantity { string: count.to_string() }));
            amounts.quantities().into_iter().chain(devices).collect()
        };
        let is_rootless = self.fixed_host.is_none() && !nix::unistd::geteuid().is_root();
        let rootless = is_rootless.then_some(api::node_features::ROOTLESS);
        let features = api::node_features::DECLARED.iter().copied().chain(rootless);
        let features: BTreeSet<&str> = features.chain(state.network.feature()).collect();
        let ip = state.findings.address.map_or_else(|| self.ip.clone(), |ip| ip.to_string());
        NodeStatus {
            capacity: with_devices(self.capacity, &state.devices.capacity),
            allocatable: with_devices(self.allocatable, &state.devices.allocatable),
            devices: state.devices.listed.clone(),
            recent_pods: state.recent_pods,
            expire_after_seconds: self.expire_after_seconds,
            addresses: vec![address("InternalIP", &ip), address("Hostname", name)],
            conditions: conditions(&state, now),
            node_info: Some(self.info()),
            images: self.host_roots.iter().map(|name| api::node_features::host_root(name)).collect(),
            declared_features: features.into_iter().map(str::to_owned).collect(),
            ..NodeStatus::default()
        }
    }

    fn info(&self) -> NodeSystemInfo {
        NodeSystemInfo {
            boot_id: read("/proc/sys/kernel/random/boot_id"),
            container_runtime_version: self.runtime_version.clone(),
            kubelet_version: self.version.clone(),
            operating_system: std::env::consts::OS.to_owned(),
            architecture: architecture().to_owned(),
            ..self.fixed_host.clone().unwrap_or_else(this_host)
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn this_host() -> NodeSystemInfo {
    NodeSystemInfo {
        machine_id: read("/etc/machine-id"),
        system_uuid: read("/etc/machine-id"),
        kernel_version: read("/proc/sys/kernel/osrelease"),
        os_image: os_image(&read("/etc/os-release")),
        ..NodeSystemInfo::default()
    }
}

pub(crate) fn simulated_host() -> NodeSystemInfo {
    NodeSystemInfo { kernel_version: "simulated".into(), os_image: "Linux".into(), ..NodeSystemInfo::default() }
}

fn conditions(state: &State, now: DateTime<Utc>) -> Vec<NodeCondition> {
    let condition = |name: &str, holds: bool, (fact, words): (&str, &str), since| NodeCondition {
        r#type: name.to_owned(),
        status: if holds { "True" } else { "False" }.to_owned(),
        reason: format!("Agent{fact}"),
        message: format!("agent {words}"),
        last_heartbeat_time: Some(to_time(now)),
        last_transition_time: Some(to_time(since)),
    };
    let pressures = state.pressures.iter().map(|told| {
        let (fact, words) = told.fact();
        let is_disk_short = told.holds && told.condition == shortage::Signal::Disk.condition();
        let cause = state.disk_pressure_cause.as_ref().filter(|_| is_disk_short);
        let words = cause.map_or_else(|| words.to_owned(), |cause| format!("{words}: {cause}"));
        condition(told.condition, told.holds, (fact, words.as_str()), told.since)
    });
    let cause = state.log_backlog_cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
    let words = format!("has container logs that wait for the log archive{cause}");
    let waiting = ("HasLogBacklog", words.as_str());
    let backlog = state.log_backlog.map(|since| condition(api::log_run::BACKLOG, true, waiting, since));
    let health = state.health.as_ref().map(|(verdict, since)| {
        let ((reason, message), holds) = (verdict.describe(), *verdict != health_check::Verdict::Passed);
        NodeCondition {
            reason: reason.to_owned(),
            message,
            ..condition(api::node_health::UNHEALTHY, holds, ("", ""), *since)
        }
    });
    let disk = state.disk.as_ref().map(|fault| NodeCondition {
        reason: fault.reason().to_owned(),
        message: fault.message(),
        ..condition(api::node_health::UNHEALTHY, true, ("", ""), fault.since)
    });
    let rate_limit = state.rate_limit.as_ref().map(|limit| NodeCondition {
        reason: "TooManyRequests".to_owned(),
        message: format!("rate-limited by registry {}; see --registry-mirror", limit.registries),
        ..condition(api::relocation::RATE_LIMITED, true, ("", ""), limit.since)
    });
    let ready = condition("Ready", true, ("Ready", "is posting ready status"), now);
    state
        .findings
        .conditions(state.network.condition(now), now)
        .into_iter()
        .chain(pressures)
        .chain(backlog)
        .chain(rate_limit)
        .chain(disk.or(health))
        .chain([ready])
        .collect()
}

fn os_image(os_release: &str) -> String {
    let name = os_release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or_else(|| "Linux".to_owned(), |name| name.trim_matches('"').to_owned())
}

/// Makes the Node objects where they are missing, and reports their status. Errors may pass: try again.
pub async fn register(client: &Client, identity: &Identity, now: DateTime<Utc>) -> Result<(), Error> {
    create(client, identity, now).await?;
    report(client, identity, now).await
}

/// Makes the Node objects where they are missing, and leaves the others as they are.
async fn create(client: &Client, identity: &Identity, now: DateTime<Utc>) -> Result<(), Error> {
    let nodes = identity.names.iter().map(|name| identity.node(name, now));
    commit_each(client, nodes.map(Write::create).collect(), |status| status.reason == "AlreadyExists").await
}

/// Reports the status of all nodes.
pub async fn report(client: &Client, identity: &Identity, now: DateTime<Utc>) -> Result<(), Error> {
    let nodes = identity.names.iter().map(|name| identity.node(name, now));
    commit_each(client, nodes.map(Write::update_status).collect(), |_| false).await
}

/// Commits writes that have nothing to do with each other; `is_fine` says which refusals are.
async fn commit_each(
    client: &Client,
    writes: Vec<Write>,
    is_fine: impl Fn(&proto::meta_v1::Status) -> bool,
) -> Result<(), Error> {
    let groups = writes.into_iter().map(|write| Group { writes: vec![write], ..Group::default() }).collect();
    for result in client.commit(groups).await? {
        match result {
            GroupResult::Refused { status, .. } if !is_fine(&status) => return Err(Error::Api { status }),
            GroupResult::Unknown { error } => return Err(Error::Config(error)),
            GroupResult::Committed { .. } | GroupResult::Refused { .. } => {}
        }
    }
    Ok(())
}
