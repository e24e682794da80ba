//! The providers of one node, and the operations on sandboxes that need no worker.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_network::cluster_view::{ClusterView, Subscriber};
use agent_network::dns::{self, Dns};
use agent_network::firewall::{self, Firewall};
use agent_network::network::{self, Mode, Network};
use client::Client;
use images::tree;
use parking_lot::Mutex;
use proto::core_v1::Pod;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::error::Error;
use super::ipc::IpcNamespaces;
use super::namespace;
use crate::files::{CopySettings, Files};
use crate::runtime::Runtime;
use crate::types::{spec, uid};
use crate::volumes::Volumes;

pub struct Config<'a> {
    pub data_dir: &'a Path,
    pub node_name: String,
    pub node_ip: IpAddr,
    pub max_pods: u32,
    pub network: network::Options,
    pub dns: dns::Settings,
    /// `raftsman-runtime`.
    pub runtime_program: PathBuf,
    pub copies: CopySettings,
}

/// What the sandboxes of one node are made from.
pub struct Sandboxes {
    pub(super) node_name: String,
    pub(super) runtime: Arc<dyn Runtime>,
    pub view: ClusterView,
    pub(crate) volumes: Volumes,
    pub(crate) files: Arc<Files>,
    pub(super) ipc: IpcNamespaces,
    pub network: Arc<Network>,
    pub(super) firewall: Firewall,
    pub dns: Arc<Dns>,
    /// Taken when the node's duties start. Simulated nodes have none.
    pub(super) subscriber: Mutex<Option<Subscriber>>,
    /// All of the node's Pods have been passed to [`Sandboxes::observe`].
    pub(super) is_listed: watch::Sender<bool>,
}

impl Sandboxes {
    /// Reads what an earlier agent has left. It changes nothing outside the data directory.
    pub fn open(config: Config<'_>, runtime: Arc<dyn Runtime>, client: &Client) -> io::Result<Sandboxes> {
        let Config { data_dir, node_name, node_ip, max_pods, network: mut options, dns, runtime_program, copies } =
            config;
        if runtime.is_simulated() {
            options.enabled = Some(false);
        }
        // Before this agent holds the network.
        let kept_journal = network::kept_journal(data_dir);
        let network = Network::open(network::Config {
            options,
            data_dir: data_dir.to_owned(),
            node_name: node_name.clone(),
            node_ip,
            max_pods,
            resolv_conf: dns.resolv_conf.clone(),
            prerequisite: firewall::check,
        })?;
        let (view, subscriber) = if runtime.is_simulated() {
            (ClusterView::unavailable(), None)
        } else {
            let has_network = network.state().borrow().node.is_some() || !network.pods().is_empty();
            let (view, subscriber) =
                ClusterView::open(client.clone(), node_name.clone(), data_dir, has_network && kept_journal)?;
            (view, Some(subscriber))
        };
        Ok(Sandboxes {
            node_name,
            runtime,
            volumes: Volumes::open(data_dir, client.clone())?,
            files: Arc::new(Files::open(data_dir, runtime_program, client, copies)),
            ipc: IpcNamespaces::new(data_dir),
            network,
            firewall: Firewall::new(view.clone()),
            dns: Dns::open(data_dir, dns, client.clone(), view.clone()),
            view,
            subscriber: Mutex::new(subscriber),
            is_listed: watch::Sender::new(false),
        })
    }

    pub fn network_state(&self) -> watch::Receiver<network::State> {
        self.network.state()
    }

    /// Whether the Pod has its own network namespace now.
    pub fn is_attached(&self, pod_uid: &str) -> bool {
        self.network.attachment(pod_uid).is_some()
    }

    /// Whether a Pod that has not started gets its own network namespace. `None`: the node does not know yet.
    pub fn will_attach(&self, pod: &Pod) -> Option<bool> {
        if spec(pod).host_network {
            return Some(false);
        }
        let mode = self.network.state().borrow().mode;
        if self.is_attached(uid(pod)) { Some(true) } else { mode.map(|mode| mode == Mode::Pod) }
    }

    /// Takes note of each version of a Pod of this node, because policies select it by its labels.
    pub fn observe(&self, pod: &Pod) {
        let Some(attachment) = self.network.attachment(uid(pod)) else { return };
        self.firewall.update_pod(pod, attachment.address);
        self.forget_if_detached(uid(pod));
    }

    /// Another task may have torn the sandbox down just before the Pod was passed to the firewall.
    fn forget_if_detached(&self, pod_uid: &str) {
        if !self.is_attached(pod_uid) {
            self.firewall.remove_pod(pod_uid);
        }
    }

    /// From now on the firewall may replace the table of an earlier agent, because it knows all Pods that the table protects.
    pub fn all_observed(&self) {
        if *self.is_listed.borrow() {
            return;
        }
        // A Pod that was deleted while no agent ran may still be running.
        for uid in self.network.pods() {
            if let Some(attachment) = self.network.attachment(&uid) {
                self.firewall.add_orphan(&uid, attachment.address);
                self.forget_if_detached(&uid);
            }
        }
        self.is_listed.send_replace(true);
    }

    /// Waits for [`Sandboxes::all_observed`].
    pub async fn until_observed(&self) {
        self.is_listed.subscribe().wait_for(|is_listed| *is_listed).await.expect("the sender is in self");
    }

    /// Connects to a port of the Pod's `localhost`. `None`: the Pod uses the node's network.
    pub async fn connect(&self, pod_uid: &str, port: u16) -> Option<io::Result<TcpStream>> {
        Some(namespace::connect(self.network.attachment(pod_uid)?.namespace, port).await)
    }

    /// The disk space that the Pod's own volumes use.
    pub async fn volume_size(&self, pod_uid: &str) -> tree::Size {
        self.volumes.size(pod_uid).await + self.files.size(pod_uid).await
    }

    /// The UIDs of the Pods for which any provider holds something.
    pub fn recorded(&self) -> Result<BTreeSet<String>, Error> {
        let volumes = self.volumes.recorded()?.into_iter().chain(self.files.recorded());
        Ok(volumes.chain(self.network.pods()).chain(self.ipc.recorded()).collect())
    }

    /// Frees the Pod's volumes ahead of the teardown. None of its containers may run.
    pub async fn release_volumes(&self, pod_uid: &str) {
        self.runtime.cleared(pod_uid).await;
        if let Err(error) = self.volumes.remove(pod_uid).await {
            tracing::debug!(pod = pod_uid, %error, "cannot remove a Pod's volumes; the teardown tries again");
        }
    }

    /// The same for its namespaces and its address too.
    pub async fn release_all_but_files(&self, pod_uid: &str) {
        let (removed, ()) = tokio::join!(self.remove_namespaces(pod_uid), self.release_volumes(pod_uid));
        if let Err(error) = removed {
            tracing::debug!(pod = pod_uid, %error, "cannot remove a Pod's namespaces; the teardown tries again");
        }
    }

    /// Releases all that the Pod's sandbox holds, or whatever a crash has left of it. None of its containers may run.
    pub async fn tear_down(&self, pod_uid: &str) -> Result<(), Error> {
        self.runtime.release(pod_uid).await?;
        let files = self.files.release(pod_uid).map_err(Error::Files);
        // A hung volume must not keep the Pod's address.
        let (namespaces, volumes) = tokio::join!(self.remove_namespaces(pod_uid), self.volumes.remove(pod_uid));
        namespaces.and(volumes.map_err(Error::from)).and(files)
    }

    pub(super) async fn remove_namespaces(&self, pod_uid: &str) -> Result<(), Error> {
        self.network.tear_down(pod_uid).await?;
        self.firewall.remove_pod(pod_uid);
        self.ipc.tear_down(pod_uid).await
    }
}
