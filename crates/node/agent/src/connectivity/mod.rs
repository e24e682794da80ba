//! Checks every ten seconds that the node still has its address, and that traffic from a Pod namespace arrives.
//!
//! ```text
//!                   +--> cluster DNS, the kubernetes Service     input hook
//!  probe namespace -+--> a cluster IP that leads back to it      NAT, forward hook
//!                   +--> the probe namespace of another node     forward hooks, VXLAN, path MTU
//! ```
//!
//! The result only sets conditions of the Node. It stops no Pod, and keeps none from starting that is bound to the node.

mod prober;
mod verdict;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent_network::dns::PodNetwork;
use agent_network::network::{self, Mode};
use pacing::Complaint;
use prober::Prober;
use shim::clock::boot_ns;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use verdict::History;

use crate::node::address_tracker::AddressTracker;
use crate::node::network_problem::{Findings, Problem, ProblemFile};
use crate::node::state::State;
use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_secs(10);
/// Without a renewal of the Lease for this long, the network view may list nodes that have gone down.
const VIEW_VALID_FOR: Duration = Duration::from_secs(20);

pub struct Config {
    address: AddressTracker,
    state: watch::Sender<State>,
    file: ProblemFile,
    /// Set until a round passes on a node that had the Pod network in a release without probes. Its Jobs may never have needed
    /// the path that fails, so it only warns.
    missing_marker: Option<PathBuf>,
}

impl Config {
    /// Must be called before the Pod network is set up.
    pub fn new(data_dir: &Path, address: AddressTracker, state: watch::Sender<State>) -> Config {
        let missing_marker = Some(data_dir.join("probes-enforced")).filter(|marker| !marker.exists());
        let mut config = Config { address, state, file: ProblemFile::new(data_dir), missing_marker };
        if !data_dir.join("network").exists() {
            config.enforce();
        }
        config
    }

    fn enforce(&mut self) {
        if let Some(marker) = self.missing_marker.take() {
            // Without the file, the next agent only warns until a round passes.
            std::fs::write(marker, "").ok();
        }
    }
}

struct Monitor {
    config: Config,
    node: String,
    shared: Arc<Shared>,
    prober: Option<Prober>,
    history: History,
    /// What the probes have found.
    problem: Option<Problem>,
}

/// Returns only for simulated nodes, which have no network.
pub async fn run(config: Config, node: String, shared: Arc<Shared>) {
    if shared.containers.runtime.is_simulated() {
        return;
    }
    // The firewall starts then.
    shared.containers.sandboxes.until_observed().await;
    let (mut states, mut complaint) = (shared.containers.sandboxes.network_state(), Complaint::default());
    states.mark_changed();
    let mut monitor = Monitor { config, node, shared, prober: None, history: History::default(), problem: None };
    let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_due = tokio::select! {
            _ = ticks.tick() => true,
            Ok(()) = states.changed() => false,
        };
        let state = states.borrow_and_update().clone();
        monitor.follow_address(state.feature().is_some()).await;
        if let Err(error) = monitor.probe(&state, is_due).await {
            monitor.stop_probing();
            if complaint.is_new(&error) {
                monitor.event(true, "NetworkProbeError", format!("cannot probe the Pod network, retrying: {error}"));
            }
        }
        monitor.publish();
    }
}

impl Monitor {
    async fn follow_address(&mut self, has_pod_network: bool) {
        let old = self.config.address.current();
        let new = self.config.address.check(has_pod_network).await;
        if new != old {
            self.shared.containers.sandboxes.network.set_node_ip(new).await;
            self.config.state.send_modify(|state| state.findings.address = Some(new));
            self.event(false, "NodeAddressChanged", format!("the node's address has changed from {old} to {new}"));
        }
    }

    fn stop_probing(&mut self) {
        (self.prober, self.history, self.problem) = (None, History::default(), None);
    }

    /// Keeps the probe's namespace in line with the node's network, and probes if a round `is_due`.
    async fn probe(&mut self, state: &network::State, is_due: bool) -> Result<(), prober::Error> {
        let Some(node) = state.node.filter(|_| state.mode == Some(Mode::Pod) && state.problem.is_none()) else {
            self.stop_probing();
            return Ok(());
        };
        let sandboxes = &self.shared.containers.sandboxes;
        let prober = match self.prober.take() {
            Some(prober) if prober.link.node == node && prober.repair().await? => prober,
            _ => Prober::start(node, sandboxes.view.clone()).await?,
        };
        let prober = self.prober.insert(prober);
        let Some(view) = sandboxes.view.current().filter(|_| is_due) else { return Ok(()) };
        let dns = sandboxes.dns.serve(Some(PodNetwork { gateway: node.gateway, pod_cidr: node.subnet }));
        let dns_error = timeout(prober::TIMEOUT, dns).await.ok().and_then(Result::err).map(|error| error.to_string());

        let is_view_valid = self.shared.renewals.standing().left(VIEW_VALID_FOR, boot_ns()) > Some(Duration::ZERO);
        let names = if is_view_valid { self.history.targets(&self.node, &view.probe_peers) } else { Vec::new() };
        let addresses: Vec<_> = names.iter().map(|name| view.probe_peers[name].address).collect();
        let (local, remote) = prober.round(&addresses).await?;
        if local.is_none() && remote.iter().all(Option::is_none) {
            self.config.enforce();
        }
        self.history.record_local(local);
        if is_view_valid {
            self.history.record_peers(names.into_iter().zip(remote).collect());
        }
        let local = self.history.local_problem(&node.settings, dns_error.as_deref());
        self.problem = local.or_else(|| self.history.peer_problem(&view.probe_peers, &node.settings, prober.link.mtu));
        if let Some(problem) = &mut self.problem {
            problem.is_unavailable &= self.config.missing_marker.is_none();
        }
        Ok(())
    }

    fn publish(&mut self) {
        let problems = self.config.address.problem().into_iter().chain(self.problem.clone());
        let old = self.config.state.borrow().findings.clone();
        let new = Findings {
            address: old.address,
            is_probing: self.prober.is_some(),
            problem: problems.min_by_key(|problem| !problem.is_unavailable),
        };
        if new.problem != old.problem {
            self.config.file.set(new.problem.as_ref());
            match &new.problem {
                Some(problem) => self.event(true, problem.reason, problem.message.clone()),
                None => {
                    self.event(false, "NetworkProblemCleared", "the network problem is no longer detected".to_owned())
                }
            }
        }
        if new != old {
            self.config.state.send_modify(|state| state.findings = new);
        }
    }

    fn event(&self, is_warning: bool, reason: &'static str, message: String) {
        if is_warning {
            tracing::warn!(reason, "{message}");
        } else {
            tracing::info!(reason, "{message}");
        }
        // Events are not retried, and the connection to the server may just have broken.
        let (shared, node, now) = (self.shared.clone(), self.node.clone(), boot_ns());
        threads::spawn(async move {
            shared.renewals.renewed_after(now).await;
            shared.teller.node(&node, is_warning, reason, message);
        });
    }
}
