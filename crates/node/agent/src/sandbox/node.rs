//! The node-wide part of the providers: their background work, and their removal when `raftsman dev` ends.

use std::future::pending;
use std::time::{Duration, Instant};

use agent_network::firewall;
use client::Recorder;
use tokio_util::task::AbortOnDropHandle;

use super::drain::{Drain, State};
use super::error::Error;
use super::providers::Sandboxes;
use crate::types::NodeNetwork;

/// How long a shutdown waits for the Pods' unsent data.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Sandboxes {
    /// Keeps the DNS process running, which needs no API server. Never returns.
    pub async fn serve_dns(&self) {
        if !self.runtime.is_simulated() {
            self.dns.run().await;
        }
        pending().await
    }

    /// Keeps the Pod network and the firewall in place, which needs no API server. `unknown` are the UIDs of the Pods that
    /// have not been observed. `warn` records a Warning event on the Node.
    pub async fn run_network(
        &self,
        unknown: &[String],
        warn: impl Fn(&'static str, &str) + Clone + Send + Sync + 'static,
    ) {
        if self.runtime.is_simulated() {
            return;
        }
        tokio::join!(
            self.resume_firewall(unknown),
            self.network.clone().run(self.view.clone(), warn.clone()),
            self.run_firewall(warn),
            self.report_firewall(),
        );
    }

    /// Lets the firewall work from a restored view. That isolates unknown Pods, so it waits while the old table serves one.
    async fn resume_firewall(&self, unknown: &[String]) {
        if !self.view.current().is_some_and(|view| view.is_restored()) {
            return;
        }
        if unknown.iter().any(|uid| self.is_attached(uid) && !self.runtime.processes(uid).is_empty()) {
            tokio::select! {
                () = firewall::until_flushed() => {}
                () = self.until_observed() => {}
            }
        }
        self.all_observed();
    }

    /// The background work of a registered node. Never returns.
    pub async fn run(&self, recorder: Option<Recorder>) {
        let subscriber = self.subscriber.lock().take();
        let Some(subscriber) = subscriber else { return pending().await };
        // In a task of its own, so that it cannot delay the Lease.
        let files = self.files.clone();
        let _files = AbortOnDropHandle::new(threads::spawn(async move { files.run().await }));
        tokio::join!(subscriber.run(), self.volumes.run(&self.node_name, recorder),);
    }

    /// The table exists exactly while the node's network does. An agent that never had one leaves nftables alone.
    async fn run_firewall(&self, warn: impl Fn(&'static str, &str) + Clone + Send + Sync + 'static) {
        let (mut state, mut had_network) = (self.network.state(), false);
        loop {
            let current = state.borrow_and_update().node;
            let keep = async {
                let Some(NodeNetwork { subnet, gateway, .. }) = current else { return pending().await };
                self.until_observed().await;
                let settings = firewall::Settings { node: self.node_name.clone(), pod_cidr: subnet, gateway };
                self.firewall.run(settings, Box::new(warn.clone())).await;
            };
            if std::mem::replace(&mut had_network, current.is_some()) && current.is_none() {
                self.network.report(None);
                if let Err(error) = remove_table().await {
                    tracing::warn!(%error, "cannot remove the nftables table of the Pod network");
                }
            }
            let changed = async { state.wait_for(|state| state.node != current).await.is_ok() };
            tokio::select! {
                () = keep => {}
                _ = changed => {}
            }
        }
    }

    async fn report_firewall(&self) {
        let mut problem = self.firewall.problem();
        while problem.changed().await.is_ok() {
            let now = problem.borrow_and_update().clone();
            self.network.report(now);
        }
    }

    /// Removes all namespaces, mounts, links and rules, and ends the DNS process. No container may run, and the background work
    /// above must have been dropped. Volumes on disk stay for the Pods that restart.
    pub async fn shut_down(&self) -> Result<(), Error> {
        if self.runtime.is_simulated() {
            return Ok(());
        }
        let (began, attached) = (Instant::now(), self.network.pods());
        let cut_off = || (began.elapsed() >= DRAIN_TIMEOUT).then_some(State::ShutDown);
        let drains: Vec<_> = attached.iter().map(|uid| Drain::run(self, uid, cut_off)).collect();
        futures::future::join_all(drains).await;
        self.dns.stop().await;
        self.volumes.unmount_all().await;
        self.files.shut_down().await;
        let mut outcome = self.volumes.empty_memory().map_err(Error::from);
        let had_network = self.network.state().borrow().node.is_some();
        let uids: Vec<String> = self.network.pods().into_iter().chain(self.ipc.recorded()).collect();
        for uid in uids {
            outcome = outcome.and(self.remove_namespaces(&uid).await);
        }
        outcome = outcome.and(self.network.remove().await.map_err(Error::from));
        if had_network {
            outcome = outcome.and(remove_table().await);
        }
        outcome
    }
}

async fn remove_table() -> Result<(), Error> {
    Ok(threads::blocking(firewall::remove_table).await.expect("running nft does not panic")?)
}
