//! A control-plane member: store, API server, controllers and scheduler in one process.

use std::path::PathBuf;
use std::time::Duration;

use apiserver::{Advertisement, Inside, StoreEndpoint};
use data_dir::files::read_pem;
use data_dir::member::MemberFiles;
use exit_code::Failure;
use tokio::sync::{oneshot, watch};

use super::apiserver::{Apiserver, endpoint};
use super::bound_store::Store;
use super::components::Components;
use super::listen::Bound;
use super::metrics::Metrics;
use super::pod_defaults::PodDefaults;
use super::requests::Requests;
use super::{controllers, remote, renewal, scheduler, shared_settings, snapshots};
use crate::backup::file_store::FileStore;

/// How long handing over leadership may hold up a stop.
const HAND_OVER_MAX: Duration = Duration::from_secs(10);

/// What a member is made of.
pub struct Member {
    pub name: String,
    pub store: MemberStore,
    /// None: plaintext.
    pub files: Option<MemberFiles>,
    pub data_dir: PathBuf,
    pub api: Bound,
    /// The URL at which other machines reach the API. None: clients do not learn of this server.
    pub advertise_api: Option<String>,
    pub certificates: renewal::CertificateFlags,
    /// Further kubeconfigs on this machine that the member renews.
    pub local_kubeconfigs: Vec<PathBuf>,
    pub requests: Requests,
    pub log_archive: apiserver::blobs::Config,
    pub job_files: apiserver::blobs::Config,
    pub file_store: Option<FileStore>,
    pub snapshots: Option<snapshots::Settings>,
    /// Whether a new cluster encrypts Secrets from the start, given a cluster key.
    pub encrypt_new_cluster: bool,
    pub allow_simulated_nodes: bool,
    pub pod_defaults: PodDefaults,
    pub network: apiserver::network::Requested,
    pub max_cluster_version: Option<u32>,
    /// How long a node may be silent before it counts as unreachable.
    pub node_grace: Duration,
    pub scheduler: ::scheduler::Settings,
    pub metrics: Metrics,
}

/// Where the objects are kept.
pub enum MemberStore {
    /// In this process, as one member of a group.
    Own(Box<Store>),
    /// In an etcd cluster.
    Foreign(StoreEndpoint),
}

impl Member {
    /// Starts the member's components, each when the one that it needs is ready. Answers the way to its API server.
    pub async fn start(self, components: &mut Components) -> Result<Inside, Failure> {
        let Member { name, files, metrics, .. } = self;
        let api_url = self.advertise_api.clone().unwrap_or_else(|| self.api.url.clone());
        // First, because it replaces certificates that have expired.
        let renewal = renewal::server::Config {
            name: name.clone(),
            files: files.clone(),
            data_dir: Some(self.data_dir.clone()),
            api_url: api_url.clone(),
            flags: self.certificates,
            kubeconfigs: self.local_kubeconfigs,
            metrics: metrics.plane.clone(),
        };
        let certificates = renewal::server::start(components, renewal).await?;
        // The candidates beside the raft leader are the preferred ones; on a foreign store nobody is.
        let (leads, prefer) = watch::channel(false);
        let store = self.store.start(components, files.as_ref(), leads, &metrics).await?;
        let (home, url) = (store.home.clone(), self.api.url.clone());
        if let (Some(home), Some(_)) = (&home, &self.advertise_api) {
            super::known_members::start(components, self.data_dir, home.clone()).await?;
        }
        if let (Some(home), Some(file_store)) = (&home, &self.file_store) {
            snapshots::announce(components, &name, file_store, home.clone()).await?;
        }
        let snapshot_files = snapshots::Files::new(&self.job_files);
        let is_member = home.is_some();
        let located =
            |config| apiserver::blobs::Config { name: name.clone(), url: api_url.clone(), is_member, ..config };
        let advertisement = |url| Advertisement { name: name.clone(), url, is_member };
        let server = Apiserver {
            store,
            files: files.clone(),
            certificates,
            requests: self.requests,
            log_archive: located(self.log_archive),
            job_files: located(self.job_files),
            // Without TLS a client could not tell this cluster from another one at the same loopback address.
            advertise: self.advertise_api.filter(|_| files.is_some()).map(advertisement),
            shared_settings: shared_settings::of_member(self.node_grace, &self.scheduler, self.snapshots.as_ref()),
            encrypt_new_cluster: self.encrypt_new_cluster,
            allow_simulated_nodes: self.allow_simulated_nodes,
            pod_defaults: self.pod_defaults,
            network: self.network,
            max_cluster_version: self.max_cluster_version,
            metrics: metrics.plane.clone(),
        };
        let ready = server.start(components, self.api).await?;

        let kubeconfig = files.as_ref().map(|files| files.path("control-plane.kubeconfig"));
        let remote = remote::config(kubeconfig.as_deref(), vec![url])?;
        let connect = remote::connector(&remote, &ready);
        let holder = format!("{name}-{}", uuid::Uuid::new_v4());
        let link = ::scheduler::Link::default();
        let config = ::controllers::Config {
            link: link.clone(),
            client: connect()?,
            holder: holder.clone(),
            prefer: prefer.clone(),
            node_grace: self.node_grace,
            root_ca: files.as_ref().map(|files| read_pem(&files.path("ca.crt"))).transpose()?.unwrap_or_default(),
            metrics: metrics.plane.clone(),
            ready: None,
        };
        controllers::start(components, config).await?;
        let (client, mode, plane) = (connect()?, ::scheduler::Mode::Member(self.scheduler), metrics.plane.clone());
        let config = ::scheduler::Config { client, holder, prefer, mode, link, metrics: plane, ready: None };
        scheduler::start(components, config).await?;
        if let (Some(settings), Some(home)) = (self.snapshots, home) {
            snapshots::start(components, settings, snapshot_files, &name, home, ready.clock, &metrics.plane).await?;
        }
        Ok(ready.inside)
    }
}

impl MemberStore {
    /// Starts the store if it is this process's, and returns the way to it. `leads` is told whether it is the Raft leader.
    async fn start(
        self,
        components: &mut Components,
        files: Option<&MemberFiles>,
        leads: watch::Sender<bool>,
        metrics: &Metrics,
    ) -> Result<StoreEndpoint, Failure> {
        let mut store = match self {
            MemberStore::Own(store) => store,
            MemberStore::Foreign(endpoint) => return Ok(endpoint),
        };
        let mut endpoint = beside(files, &store);
        let (ask, hand_over) = oneshot::channel();
        store.config.leads = Some(leads);
        store.config.hand_over = Some(hand_over);
        endpoint.home = Some(store.start(components, metrics).await?.line);
        components.before_stop(hand_over_leadership(ask));
        Ok(endpoint)
    }
}

/// The way to the store of this process first, and to the other members that it tells of. One that has no vote yet tells of
/// none: then `others` may help.
fn beside(files: Option<&MemberFiles>, store: &Store) -> StoreEndpoint {
    StoreEndpoint { discover: true, others: store.others.clone(), ..endpoint(files, vec![store.client.url.clone()]) }
}

/// The first step of a graceful stop: while everything here still serves, another member takes the lead, and the
/// candidates beside that one the claims. So nobody waits for the end of a lease.
async fn hand_over_leadership(ask: oneshot::Sender<oneshot::Sender<()>>) {
    let (done, is_done) = oneshot::channel();
    if ask.send(done).is_ok() {
        // A store that ended meanwhile has nothing to hand over.
        let _ended = tokio::time::timeout(HAND_OVER_MAX, is_done).await;
    }
}
