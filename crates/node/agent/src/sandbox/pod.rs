//! One Pod's sandbox, which its worker owns.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_network::cluster_view::service_variables;
use agent_network::dns::{self, PodDns, PodNetwork};
use agent_network::network::Mode;
use chrono::TimeDelta;
use pacing::Backoff;
use proto::core_v1::{Container, Pod};
use tokio::time::timeout;

use super::drain::Drain;
use super::error::Error;
use super::namespace;
use super::providers::Sandboxes;
use crate::files::Owner;
use crate::launch::downward::Facts;
use crate::launch::env::Sources;
use crate::launch::sharing::{Pinned, has_company};
use crate::launch::{CannotLaunch, Launch, User, sysctl};
use crate::types::{Attachment, spec, uid};
use crate::volumes;

/// How long one attempt waits for the node to learn about its network.
const SETTINGS_WITHIN: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

/// Whose network namespace the Pod uses. It is decided once, so a Pod keeps it when the node's mode changes.
#[derive(Clone, Debug, Default)]
enum Network {
    #[default]
    Undecided,
    Host,
    Own(Box<Attachment>),
}

/// What the Pod's status shows of its sandbox.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SandboxStatus {
    /// The condition `PodReadyToStartContainers`.
    pub is_ready: bool,
    pub is_on_host: bool,
    /// The Pod's own address.
    pub address: Option<Ipv4Addr>,
}

/// What [`Sandbox::keep`] has found.
pub enum Upkeep {
    /// A volume exceeds its limit, with the message for the eviction.
    Evict(String),
    /// The running containers need this `/etc/hosts`.
    Hosts(String),
}

pub struct Sandbox {
    node: Arc<Sandboxes>,
    volumes: volumes::Upkeep,
    ipc: Option<PathBuf>,
    network: Network,
    /// The network namespace is complete, with its sysctls.
    is_attached: bool,
    /// The firewall covers the Pod.
    is_admitted: bool,
    dns: PodDns,
    is_ready: bool,
    /// Failed attempts in a row, except those of volumes.
    failures: u32,
}

impl Sandbox {
    pub fn new(node: Arc<Sandboxes>) -> Sandbox {
        Sandbox {
            node,
            volumes: volumes::Upkeep::default(),
            ipc: None,
            network: Network::Undecided,
            is_attached: false,
            is_admitted: false,
            dns: PodDns::default(),
            is_ready: false,
            failures: 0,
        }
    }

    /// Takes over what an earlier agent has set up. `has_started`: this node has records of the Pod's containers.
    pub async fn recover(&mut self, pod: &Pod, has_started: bool) {
        let (node, uid) = (&self.node, uid(pod));
        let process = || node.runtime.processes(uid).first().and_then(|pid| u32::try_from(*pid).ok());
        if let Some(lease) = node.network.attachment(uid) {
            let process = process();
            let recovered = node.network.recover(uid, process).await;
            let complete =
                recovered.inspect_err(|error| tracing::warn!(pod = uid, %error, "cannot recover a Pod's network"));
            self.is_ready = has_started && matches!(complete, Ok(Some(_)));
            // Without a running container, the last set-up may have been cut short.
            self.is_attached = self.is_ready && process.is_some();
            self.is_admitted = self.is_attached;
            self.network = Network::Own(Box::new(lease));
        } else if has_started && was_on_host(pod, || process().is_some() || node.runtime.is_simulated()) {
            (self.network, self.is_ready) = (Network::Host, true);
        }
    }

    /// The first half of the set-up, before every container start: volumes, namespaces and the address. Returns whether the Pod
    /// was attached to the Pod network just now. Each wait is bounded. Not cancel-safe.
    pub async fn create(&mut self, facts: &Facts<'_>) -> Result<bool, Error> {
        let (node, spec, uid) = (&self.node, spec(facts.pod), uid(facts.pod));
        if node.runtime.is_simulated() {
            self.network = Network::Host;
            return Ok(false);
        }
        node.volumes.prepare(facts, &mut self.volumes).await.map_err(Error::Mount)?;
        node.files.provide(facts.pod, &mut self.volumes);
        if self.ipc.is_none() && has_company(spec) && !spec.host_ipc {
            self.ipc = node.ipc.set_up(uid).await?;
        }
        let is_own = match self.network {
            Network::Host => false,
            Network::Own(_) if node.is_attached(uid) => true,
            _ if spec.host_network => false,
            // Also a Pod that lost its address when the node's podCIDR changed.
            _ => timeout(SETTINGS_WITHIN, node.network.mode()).await.map_err(|_| Error::NoSettings)? == Mode::Pod,
        };
        if !is_own {
            self.network = Network::Host;
            return Ok(false);
        }
        if self.is_attached && node.is_attached(uid) {
            return Ok(false);
        }
        (self.is_attached, self.is_admitted, self.is_ready) = (false, false, false);
        Drain::forget(node, uid);
        let attachment = node.network.set_up(uid).await?;
        self.network = Network::Own(Box::new(attachment.clone()));
        namespace::set_sysctls(&attachment.namespace, sysctl::of_network(spec)).await?;
        self.is_attached = true;
        Ok(true)
    }

    /// The second half, which may wait for the control plane: the firewall and DNS. Returns the container's files, and warnings
    /// as reason and message. Cancel-safe.
    pub async fn connect(&mut self, facts: &Facts<'_>) -> Result<dns::Files, Error> {
        let mut files = dns::Files { files: Vec::new(), warnings: Vec::new() };
        if !self.node.runtime.is_simulated() {
            if let (Network::Own(attachment), false) = (&self.network, self.is_admitted) {
                self.node.firewall.add_pod(facts.pod, attachment.address, &attachment.interface).await?;
                self.is_admitted = true;
            }
            let ip = self.ip(facts);
            let attachment = self.dns_attachment(facts.pod, &ip);
            if attachment.own_namespace && attachment.pod_network.is_none() {
                return Err(Error::NoSettings);
            }
            files = self.dns.prepare(&self.node.dns, attachment).await?;
            if !self.is_ready && !attachment.own_namespace && !sysctl::of_network(spec(facts.pod)).is_empty() {
                let message = "net.* sysctls are ignored, because the Pod uses the node's network; run the agent with --pod-network";
                files.warnings.push(("Unsupported", message.to_owned()));
            }
        }
        (self.is_ready, self.failures) = (true, 0);
        Ok(files)
    }

    /// Counts a failed set-up, and returns the delay before the next attempt.
    pub fn back_off(&mut self, error: &Error) -> TimeDelta {
        if matches!(error, Error::Mount(_)) {
            return self.volumes.failed();
        }
        self.failures += 1;
        TimeDelta::from_std(RETRY.delay(self.failures - 1)).unwrap_or_default()
    }

    pub fn status(&self) -> SandboxStatus {
        SandboxStatus {
            is_ready: self.is_ready,
            is_on_host: matches!(self.network, Network::Host),
            address: self.address(),
        }
    }

    /// Takes the Pod's own address out of its status, before it is released. Returns false if the Pod uses the node's.
    pub fn forget_address(&mut self) -> bool {
        let is_own = !matches!(self.network, Network::Host);
        if is_own {
            self.network = Network::Undecided;
        }
        is_own
    }

    fn address(&self) -> Option<Ipv4Addr> {
        match &self.network {
            Network::Own(attachment) => Some(attachment.address),
            Network::Host | Network::Undecided => None,
        }
    }

    /// The address at which probes and hooks reach the Pod.
    pub fn ip(&self, facts: &Facts<'_>) -> String {
        match &self.network {
            Network::Own(attachment) => attachment.address.to_string(),
            Network::Host => facts.node.ip.get(),
            Network::Undecided => facts.pod.status.as_ref().map(|status| status.pod_ip.clone()).unwrap_or_default(),
        }
    }

    /// Set if the Pod reaches Services through the node's firewall.
    fn pod_network(&self, pod: &Pod) -> Option<PodNetwork> {
        let state = self.node.network.state().borrow().clone();
        let follows_node = spec(pod).host_network && state.mode != Some(Mode::Host);
        let node = state.node.filter(|_| follows_node || self.address().is_some())?;
        Some(PodNetwork { gateway: node.gateway, pod_cidr: node.subnet })
    }

    fn dns_attachment<'a>(&self, pod: &'a Pod, ip: &'a str) -> dns::Attachment<'a> {
        dns::Attachment { pod, ip, own_namespace: self.address().is_some(), pod_network: self.pod_network(pod) }
    }

    /// Adds what a container's variables take from the sandbox: parameters, files of volumes, the Pod's address, and Services.
    pub fn add_sources(
        &self,
        facts: &Facts<'_>,
        container: &Container,
        sources: &mut Sources,
    ) -> Result<(), CannotLaunch> {
        let row = self.node.files.parameters(facts.pod, container);
        sources.parameters = row.map_err(|error| create_error(format!("cannot read the row of envUpload: {error}")))?;
        sources.files = self.node.volumes.read(facts.pod, container);
        sources.pod_ip = self.address();
        if let Some(view) = self.pod_network(facts.pod).and_then(|_| self.node.view.current()) {
            let has_links = spec(facts.pod).enable_service_links != Some(false);
            sources.services = service_variables(&view, facts.namespace(), has_links);
        }
        Ok(())
    }

    /// Makes the Pod's `nodeCache` available, if the container mounts it.
    pub async fn attach_cache(
        &self,
        pod: &Pod,
        container: &Container,
        image_id: &str,
        user: &User,
    ) -> Result<(), CannotLaunch> {
        let owner = Owner { uid: user.uid, gid: user.gid, is_fs_group: false };
        let attached = self.node.files.node_caches.attach(pod, container, image_id, owner).await;
        attached.map_err(|error| create_error(format!("cannot set up the nodeCache volume: {error}")))
    }

    /// Puts a container into the sandbox.
    pub async fn enter(&self, pod: &Pod, container: &Container, launch: &mut Launch) -> Result<(), CannotLaunch> {
        launch.mounts = self.node.volumes.mounts(pod, container, &launch.env, &self.volumes).await?;
        launch.stdin_file = self.node.files.stdin(pod, container);
        launch.sync = self.volumes.written_by(pod, container);
        let network = match &self.network {
            Network::Own(attachment) => Some(attachment.namespace.clone()),
            Network::Host | Network::Undecided => None,
        };
        launch.namespaces = Pinned { network, ipc: self.ipc.clone() };
        Ok(())
    }

    /// Keeps the Pod's projected files and `/etc/hosts` current, until the worker has to act. Cancel-safe.
    pub async fn keep(&mut self, facts: &Facts<'_>) -> Upkeep {
        if self.node.runtime.is_simulated() {
            return std::future::pending().await;
        }
        // Boxed, because thousands of simulated workers would each have room for it.
        Box::pin(async {
            let ip = self.ip(facts);
            let attachment = self.dns_attachment(facts.pod, &ip);
            tokio::select! {
                why = self.node.volumes.keep(facts, &mut self.volumes) => Upkeep::Evict(why),
                hosts = self.dns.next_hosts(&self.node.dns, attachment), if self.is_ready => Upkeep::Hosts(hosts),
            }
        })
        .await
    }
}

fn create_error(message: String) -> CannotLaunch {
    CannotLaunch { reason: "CreateContainerError", why: message.into() }
}

/// Whether a Pod that has started here and has no address of this node's Pod network began on the node's own.
fn was_on_host(pod: &Pod, is_running: impl FnOnce() -> bool) -> bool {
    match pod.status.as_ref().filter(|status| !status.pod_ip.is_empty()) {
        Some(status) => status.pod_ip == status.host_ip,
        None => spec(pod).host_network || is_running(),
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::PodStatus;

    use super::*;

    #[test]
    fn a_pod_that_had_its_own_address_never_moves_to_the_host_for_lack_of_a_record() {
        let with = |pod_ip: &str| {
            let status = PodStatus { pod_ip: pod_ip.into(), host_ip: "10.0.0.1".into(), ..PodStatus::default() };
            Pod { status: Some(status), ..Pod::default() }
        };
        assert!(was_on_host(&with("10.0.0.1"), || false) && was_on_host(&with(""), || true));
        assert!(!was_on_host(&with("10.48.0.2"), || true) && !was_on_host(&with(""), || false));
    }
}
