//! The node's nftables table: Services, hostPorts, masquerade, source checks and NetworkPolicy.
//!
//! ```text
//!  network view --+
//!                 +--> table::compute --> sync: if it differs, or another program changed nftables --> nft
//!  local Pods ----+
//! ```
//!
//! The table names only those Pods that a policy or a Service refers to, or that have a hostPort, so most Pods start without
//! running `nft`. While the agent is down or has no view, the kernel keeps the last table.

mod error;
mod flows;
mod forwarding;
mod host_firewall;
mod host_ports;
mod inputs;
mod kernel;
mod listing;
mod nft;
mod policy;
mod ruleset;
mod services;
mod state;
mod sync;
mod sysctls;
mod table;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use api::meta::Object;
use proto::core_v1::Pod;
use tokio::sync::watch;
use tokio::time::timeout;

pub use error::Error;
pub use inputs::Settings;
pub use state::Warn;
pub use sysctls::StillForwarding;

use crate::cluster_view::ClusterView;
use inputs::LocalPod;
use state::{Requirement, State};

/// How long [`Firewall::add_pod`] waits for the view, and then for the table.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A handle to the firewall of this node.
#[derive(Clone)]
pub struct Firewall(Arc<State>);

impl Firewall {
    /// Changes nothing on the host.
    pub fn new(view: ClusterView) -> Firewall {
        Firewall(Arc::new(State {
            view,
            wanted: Default::default(),
            changed: Default::default(),
            awaited: Default::default(),
            outcome: Default::default(),
            problem: Default::default(),
        }))
    }

    /// Keeps the table up to date. It never returns, and dropping it leaves the table in place.
    ///
    /// Every recovered Pod must have been passed to [`Firewall::update_pod`] before, or it would lose its protection.
    pub async fn run(&self, settings: Settings, warn: Warn) {
        sync::run(&self.0, settings, warn).await;
    }

    /// Why the node has no table, so that no Pod can start on the Pod network.
    pub fn problem(&self) -> watch::Receiver<Option<String>> {
        self.0.problem.subscribe()
    }

    /// Waits until the table covers a new Pod, and every Service and policy that is older than the Pod. `interface` is the
    /// host's end of its link. Idempotent and cancel-safe.
    ///
    /// # Errors
    /// If the Pod must not start yet. The call can be repeated.
    pub async fn add_pod(&self, pod: &Pod, address: Ipv4Addr, interface: &str) -> Result<(), Error> {
        let (state, local) = (&self.0, LocalPod::of(pod));
        let revision = pod.meta().resource_version.parse().unwrap_or(0);
        let view = timeout(WAIT_MAX, state.view.reached(revision)).await.map_err(|_| Error::ViewBehind)?;
        host_ports::check(&local, view.settings.vxlan_port)?;
        let has_host_ports = local.host_ports().next().is_some();

        let needs_rules = has_host_ports || policy::selects(&view, &local);
        let versions = state.wanted.lock().insert(address, local);
        let generation = kernel::generation().map_err(|error| Error::Load(error.to_string()))?;
        let requirement = Requirement { revision, view, versions, needs_rules, generation };
        state.awaited.notify_one();
        let (mut outcomes, mut verdict) = (state.outcome.subscribe(), None);
        let decided = outcomes.wait_for(|outcome| {
            verdict = outcome.admits(&requirement);
            verdict.is_some()
        });
        timeout(WAIT_MAX, decided).await.ok();
        verdict.unwrap_or(Err(Error::TableBehind))?;
        if has_host_ports {
            host_ports::allow_loopback(interface);
        }
        Ok(())
    }

    /// Registers a recovered Pod, or follows a change of its labels. Does not wait.
    pub fn update_pod(&self, pod: &Pod, address: Ipv4Addr) {
        let local = LocalPod::of(pod);
        let is_known = self.0.wanted.lock().pods.get(&address).is_some_and(|known| **known == local);
        if !is_known {
            self.0.wanted.lock().insert(address, local);
            self.0.changed.notify_one();
        }
    }

    /// Registers a recovered Pod whose object is gone, unless it is known. Nobody knows which policies selected it, so if
    /// there are any, it is isolated until it is removed.
    pub fn add_orphan(&self, uid: &str, address: Ipv4Addr) {
        let is_known = self.0.wanted.lock().pods.contains_key(&address);
        if !is_known {
            self.0.wanted.lock().insert(address, LocalPod { uid: uid.to_owned(), ..LocalPod::default() });
            self.0.changed.notify_one();
        }
    }

    /// Forgets a Pod whose link is gone. Idempotent; does not wait.
    pub fn remove_pod(&self, uid: &str) {
        if self.0.wanted.lock().remove(uid) {
            self.0.changed.notify_one();
        }
    }
}

/// Checks that this host has `nft` and nf_tables, and can forward packets. Changes nothing.
///
/// # Errors
/// What is missing, and what to do.
pub fn check() -> Result<(), String> {
    nft::check().and_then(|()| sysctls::check()).map_err(|error| error.to_string())
}

/// Waits until the kernel has none of our rules.
pub async fn until_flushed() {
    while !threads::blocking(kernel::is_flushed).await.unwrap_or(false) {
        tokio::time::sleep(sync::CHECK_INTERVAL).await;
    }
}

/// The warnings that an agent would give about the host's other firewalls. Changes nothing, and blocks.
pub fn check_host(settings: &api::network::Settings) -> Vec<String> {
    host_firewall::inspect(settings, false).warnings.into_iter().collect()
}

/// Like [`reset`] with the sysctls, for an agent that removes its own network.
///
/// # Errors
/// As for [`reset`].
pub fn remove_table() -> Result<(), Error> {
    if let Some(reason @ StillForwarding::Bridge(_)) = reset(true)? {
        tracing::warn!("{reason}");
    }
    Ok(())
}

/// Deletes the table and our iptables rules, if there are any. Blocks.
///
/// # Errors
/// If `nft` fails, or a sysctl cannot be written.
pub fn reset(restore_sysctls: bool) -> Result<Option<StillForwarding>, Error> {
    // First, because the table is what limits forwarding.
    let record = sysctls::Record::load();
    let forwarding = if restore_sysctls { record.restore()? } else { record.keep() };
    host_firewall::remove();
    nft::remove()?;
    Ok(forwarding)
}

#[cfg(test)]
mod tests;
