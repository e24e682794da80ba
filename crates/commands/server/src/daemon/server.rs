//! `raftsman server`: a control-plane member.

use clap::Args;
use data_dir::flags::StoreFlags;
use data_dir::member::MemberFiles;
use data_dir::server_record::AddressSource;
use exit_code::Failure;

use super::address_change::Advertised;
use super::apiserver::external_endpoint;
use super::components::Components;
use super::controllers::ControllerFlags;
use super::flags::Common;
use super::group::GroupFlags;
use super::join::server::{Context, Managed, ManagedFlags, Ports};
use super::member::{Member, MemberStore};
use super::metrics::Metrics;
use super::needs::{Listener, Needs};
use super::pod_defaults::PodDefaults;
use super::ready::Ready;
use super::renewal::CertificateFlags;
use super::requests::RequestFlags;
use super::snapshots::SnapshotFlags;
use super::{data_lock, listen};

/// Where users and agents come to.
const API_PORT: u16 = 6443;

#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    managed: ManagedFlags,
    #[command(flatten)]
    pub(super) group: GroupFlags,
    /// Address to serve the REST and gRPC APIs on [default: 0.0.0.0:6443; 127.0.0.1:6443 with --insecure]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_API")]
    listen_api: Option<String>,
    /// Address for unauthenticated Prometheus metrics. They are served at /metrics, without TLS [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    /// API URL that agents and the CLI learn for this server, and that the `ready` line shows [default: from
    /// --advertise-address and --listen-api]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_ADVERTISE_API")]
    advertise_api: Option<String>,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    controllers: ControllerFlags,
    #[command(flatten)]
    pod_defaults: PodDefaults,
    #[command(flatten)]
    scheduler: super::scheduler_flags::SchedulerFlags,
    #[command(flatten)]
    network: super::network::ClusterNetworkFlags,
    #[command(flatten)]
    certificates: CertificateFlags,
    #[command(flatten)]
    snapshots: SnapshotFlags,
    #[command(flatten)]
    requests: RequestFlags,
    #[command(flatten)]
    log_archive: super::log_archive::LogArchiveFlags,
    #[command(flatten)]
    job_files: super::job_files::JobFilesFlags,
    /// Accept agents with --runtime simulated that register many nodes, for scale tests
    #[arg(long, env = "RAFTSMAN_ALLOW_SIMULATED_NODES")]
    allow_simulated_nodes: bool,
}

impl ServerArgs {
    fn api_address(&self) -> String {
        let host = if self.group.insecure { "127.0.0.1" } else { "0.0.0.0" };
        self.listen_api.clone().unwrap_or_else(|| format!("{host}:{API_PORT}"))
    }

    /// `None`: the flags configure this server manually.
    fn plan(&self) -> Result<Option<Managed>, Failure> {
        let plan = self.managed.plan(&Context {
            group: &self.group,
            listen_api: self.listen_api.as_ref(),
            advertise_api: self.advertise_api.as_ref(),
            has_external_store: !self.store.store_endpoints.is_empty(),
        });
        if plan.is_err() {
            data_dir::owner::require_readable(&self.group.data_dir)?;
        }
        plan
    }

    fn advertised(&self, managed: Option<&Managed>) -> Option<Advertised> {
        if let Some(managed) = managed {
            return managed.advertised();
        }
        let address = self.group.peer_host().ok()??.trim_matches(['[', ']']).parse().ok()?;
        Some(Advertised { address, source: AddressSource::Unknown, name: None, data_dir: self.group.data_dir.clone() })
    }

    /// Binds the ports of a manually configured server.
    async fn bind(&self, files: Option<&MemberFiles>) -> Result<Ports, Failure> {
        let api = listen::bind("--listen-api", &self.api_address(), !self.group.insecure).await?;
        let store = if self.store.store_endpoints.is_empty() {
            MemberStore::Own(Box::new(self.group.store(files).await?))
        } else {
            self.group.refuse_with_foreign_store()?;
            MemberStore::Foreign(external_endpoint(&self.store, files)?)
        };
        let detected = match self.managed.advertised_host() {
            Some(host) => Some(api.url_at(&host)),
            None if api.is_unspecified() => self.group.peer_host()?.map(|host| api.url_at(&host)),
            None => Some(api.url.clone()),
        };
        Ok(Ports { advertise_api: self.advertise_api.clone().or(detected), api, store })
    }

    pub fn needs(&self) -> Result<Needs, Failure> {
        let managed = self.plan()?;
        let lost_address = self.advertised(managed.as_ref()).and_then(|advertised| advertised.lost());
        let files = self.job_files.needs(&self.group.data_dir);
        let blob_directories = files.into_iter().chain(self.log_archive.needs(&self.group.data_dir)).collect();
        if let Some(managed) = managed {
            let mut listeners = managed.listeners();
            listeners.extend(Listener::all([("--listen-metrics", self.listen_metrics.clone())]));
            let (data_dir, store_quota) = (self.group.data_dir.clone(), Some(self.group.quota_backend_bytes));
            return Ok(Needs {
                data_dir,
                listeners,
                store_quota,
                blob_directories,
                node: None,
                join: managed.join_needs(),
                lost_address,
            });
        }
        let mut listeners = Listener::all([
            ("--listen-api", Some(self.api_address())),
            ("--listen-metrics", self.listen_metrics.clone()),
        ]);
        let has_store = self.store.store_endpoints.is_empty();
        if has_store {
            listeners.extend(self.group.listeners()?);
        } else {
            self.group.refuse_with_foreign_store()?;
        }
        let store_quota = has_store.then_some(self.group.quota_backend_bytes);
        Ok(Needs {
            data_dir: self.group.data_dir.clone(),
            listeners,
            store_quota,
            blob_directories,
            node: None,
            join: None,
            lost_address,
        })
    }
}

pub async fn run(args: ServerArgs, components: &mut Components) -> Result<Ready, Failure> {
    let (data_dir, mut managed) = (args.group.data_dir.clone(), args.plan()?);
    let files = match &managed {
        Some(managed) => Some(managed.files.clone()),
        None => args.group.files()?,
    };
    if let Some(files) = files.as_ref().filter(|_| managed.is_none()) {
        files.require(&["control-plane.kubeconfig"])?;
    }
    let snapshots = args.snapshots.settings(&data_dir, files.as_ref(), args.store.store_endpoints.is_empty())?;
    let log_archive = args.log_archive.config(Some(&data_dir), &args.snapshots.s3, files.as_ref())?;
    let job_files = args.job_files.config(Some(&data_dir), &args.snapshots.s3, files.as_ref())?;
    components.hold(data_lock::lock(&data_dir)?);
    let metrics = Metrics::listening(components, args.listen_metrics.as_deref()).await?;
    if let Some(advertised) = args.advertised(managed.as_ref()) {
        advertised.watch(components).await?;
    }
    // Last, because a join changes the cluster.
    let Ports { api, advertise_api, store } = match &mut managed {
        Some(managed) => managed.prepare(&args.group, args.certificates.settings()).await?,
        None => args.bind(files.as_ref()).await?,
    };
    let shown = if managed.is_some() { &advertise_api } else { &args.advertise_api };
    let api_url = shown.clone().unwrap_or_else(|| api.url.clone());
    let mut ready = Ready::default().with("api", &api_url);
    if let MemberStore::Own(store) = &store {
        ready = store.tell(ready);
    }
    let member = Member {
        name: managed.as_ref().map_or(args.group.name(), Managed::name).to_owned(),
        store,
        files,
        requests: args.requests.resolve(Some(&args.group.data_dir)),
        data_dir: data_dir.clone(),
        advertise_api,
        api,
        certificates: args.certificates,
        local_kubeconfigs: Vec::new(),
        snapshots,
        log_archive,
        job_files,
        file_store: args.job_files.file_store(&data_dir, &args.snapshots.s3),
        encrypt_new_cluster: true,
        allow_simulated_nodes: args.allow_simulated_nodes,
        pod_defaults: args.pod_defaults,
        network: args.network.requested(managed.as_ref().is_some_and(Managed::is_initializing)),
        max_cluster_version: args.group.version.max_cluster_version,
        scheduler: args.scheduler.settings(),
        node_grace: args.controllers.node_grace(),
        metrics,
    };
    let inside = member.start(components).await?;
    if let Some(managed) = managed {
        managed.complete(&inside, &api_url).await?;
        ready = ready.with("kubeconfig", data_dir.join("admin.kubeconfig").display());
    }
    Ok(ready)
}
