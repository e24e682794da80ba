//! The agent's handle on cluster DNS.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::Client;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::control::Connection;
use super::error::Error;
use super::hosts_table::HostsTables;
use super::state::{self, PodNetwork};
use super::supervisor::{self, Request, Settings, Supervisor};
use super::zone::ZoneCache;
use crate::cluster_view::ClusterView;

pub struct Dns {
    data_dir: PathBuf,
    pub(super) settings: Settings,
    pub(super) client: Client,
    pub(super) view: ClusterView,
    pub(super) zones: ZoneCache,
    pub(super) tables: HostsTables,
    requests: mpsc::Sender<Request>,
    inbox: Mutex<mpsc::Receiver<Request>>,
}

impl Dns {
    /// Has no side effect.
    pub fn open(data_dir: &Path, settings: Settings, client: Client, view: ClusterView) -> Arc<Dns> {
        let (requests, inbox) = mpsc::channel(64);
        Arc::new(Dns {
            data_dir: data_dir.to_owned(),
            tables: HostsTables::new(settings.resolv_conf.clone()),
            settings,
            client,
            view,
            zones: ZoneCache::default(),
            requests,
            inbox: Mutex::new(inbox),
        })
    }

    /// Supervises the server. Never returns; dropping it leaves the server running. It needs no API server.
    pub async fn run(&self) {
        let supervisor = Supervisor::recover(&self.data_dir, &self.settings, &self.client, &self.view, &self.zones);
        supervisor.await.run(&mut *self.inbox.lock().await).await;
    }

    /// Ends the server. [`Dns::run`] must have been dropped.
    pub async fn stop(&self) {
        let directory = state::directory(&self.data_dir);
        let server = Connection::open(&directory).await.ok().map(|(server, ..)| server);
        supervisor::stop(&directory, server).await;
    }

    /// Returns when the server has the current view and listens on the Pod network, or else on a loopback address, which is
    /// returned. `None`: it cannot listen there. Cancel-safe.
    pub async fn serve(&self, pod_network: Option<PodNetwork>) -> Result<Option<Ipv4Addr>, Error> {
        let (response, received) = oneshot::channel();
        self.requests.send(Request { pod_network, response }).await.map_err(|_| Error::ShuttingDown)?;
        received.await.map_err(|_| Error::ShuttingDown)?
    }
}
