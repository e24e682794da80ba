//! `raftsman dev`: a whole cluster on this machine, the embedded default.

use std::path::PathBuf;

use chrono::Utc;
use clap::Args;
use console_proxy::Proxy;
use data_dir::{cluster, default_data_dir};
use exit_code::Failure;

use super::agent::{self, Node, NodeArgs, PrepareNode};
use super::bound_store::Store;
use super::components::Components;
use super::flags::Common;
use super::member::{Member, MemberStore};
use super::metrics::Metrics;
use super::needs::{Listener, Needs};
use super::pod_defaults::PodDefaults;
use super::ready::Ready;
use super::renewal::CertificateFlags;
use super::requests::RequestFlags;
use super::{data_lock, dev_console, host_name, listen};

#[derive(Clone, Debug, Args)]
pub struct DevArgs {
    #[command(flatten)]
    pub common: Common,
    /// Directory for the cluster's data and credentials [default: $XDG_STATE_HOME/raftsman, or else ~/.local/state/raftsman]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Address to serve the REST and gRPC APIs on; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_API", default_value = "127.0.0.1:6443")]
    listen_api: String,
    /// Address to serve the store's etcd API on
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_CLIENT", default_value = "127.0.0.1:2379")]
    listen_client: String,
    /// Address for unauthenticated Prometheus metrics. They are served at /metrics, without TLS [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    /// Loopback address to serve the web console on, without TLS [default: 127.0.0.1:6480, or a free port]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_UI")]
    listen_ui: Option<String>,
    #[command(flatten)]
    pod_defaults: PodDefaults,
    #[command(flatten)]
    scheduler: super::scheduler_flags::SchedulerFlags,
    #[command(flatten)]
    ranges: super::network::RangeFlags,
    #[command(flatten)]
    requests: RequestFlags,
    #[command(flatten)]
    log_archive: super::log_archive::LogArchiveFlags,
    #[command(flatten)]
    job_files: super::job_files::JobFilesFlags,
    #[command(flatten)]
    s3: crate::backup::s3::S3Flags,
    #[command(flatten)]
    certificates: CertificateFlags,
    #[command(flatten)]
    node: NodeArgs,
}

/// A laptop's disk is often nearly full, and not with what Pods write.
const EVICTION_HARD: &str = "memory.available<100Mi,nodefs.available<1Gi,imagefs.available<1Gi";

impl DevArgs {
    fn data_dir(&self) -> Result<PathBuf, Failure> {
        self.data_dir.clone().map_or_else(default_data_dir, Ok)
    }

    /// The Pod network is off unless this start asks for it.
    fn network(&self) -> apiserver::network::Requested {
        self.ranges.requested(Some(self.node.network.pod_network == Some(true)))
    }

    pub fn needs(&self) -> Result<Needs, Failure> {
        let pod_network = Some(self.network().over(None)).filter(|settings| settings.pod_network);
        let listeners = Listener::all([
            ("--listen-api", Some(self.listen_api.clone())),
            ("--listen-client", Some(self.listen_client.clone())),
            ("--listen-metrics", self.listen_metrics.clone()),
            ("--listen-ui", self.listen_ui.clone()),
        ]);
        let data_dir = self.data_dir()?;
        Ok(Needs {
            blob_directories: self
                .job_files
                .needs(&data_dir)
                .into_iter()
                .chain(self.log_archive.needs(&data_dir))
                .collect(),
            data_dir,
            listeners,
            store_quota: Some(0),
            node: self.node.needs(EVICTION_HARD)?.map(|node| super::needs::NodeNeeds { pod_network, ..node }),
            join: None,
            lost_address: None,
        })
    }
}

pub async fn run(mut args: DevArgs, prepare: PrepareNode, components: &mut Components) -> Result<Ready, Failure> {
    let network = args.network();
    args.node.network.pod_network = network.pod_network;
    args.node.check()?;
    let data = args.data_dir()?;
    data_lock::require_own_node(&data)?;
    components.hold(data_lock::lock(&data)?);
    let files = cluster::ensure_dev(&data, Utc::now())?;
    args.node.keep_name(&data, host_name::of_dev(files.folder())?)?;
    let log_archive = args.log_archive.config(Some(&data), &args.s3, Some(&files))?;
    let job_files = args.job_files.config(Some(&data), &args.s3, Some(&files))?;
    let api = listen::bind("--listen-api", &args.listen_api, true).await?;
    let client = listen::bind("--listen-client", &args.listen_client, true).await?;
    let metrics = Metrics::listening(components, args.listen_metrics.as_deref()).await?;
    let console = Proxy::bind("--listen-ui", args.listen_ui.as_deref()).await?;

    let kubeconfig = data.join("admin.kubeconfig");
    cluster::point_at(&kubeconfig, &api.url)?;
    cluster::point_at(&files.path("control-plane.kubeconfig"), &api.url)?;
    let identity = match args.node.is_simulated() {
        true => cluster::Node::Simulated,
        false => cluster::Node::Named(&args.node.name()?),
    };
    let node_kubeconfig = cluster::ensure_node(&files, &identity, &api.url, Utc::now())?;
    let ready =
        Ready::default().with("api", &api.url).with("client", &client.url).with("kubeconfig", kubeconfig.display());

    let member = Member {
        name: "dev".to_owned(),
        store: MemberStore::Own(Box::new(Store::alone("dev", &data, Some(&files), client)?)),
        files: Some(files),
        data_dir: data.clone(),
        api,
        advertise_api: None,
        certificates: args.certificates,
        local_kubeconfigs: vec![node_kubeconfig.clone()],
        requests: args.requests.resolve(Some(&data)),
        snapshots: None,
        log_archive,
        job_files,
        file_store: args.job_files.file_store(&data, &args.s3),
        encrypt_new_cluster: false,
        allow_simulated_nodes: args.node.is_simulated(),
        pod_defaults: PodDefaults { fallback_storage_class: true, ..args.pod_defaults },
        network,
        max_cluster_version: None,
        scheduler: args.scheduler.settings(),
        node_grace: controllers::node::GRACE,
        metrics: metrics.clone(),
    };
    let inside = member.start(components).await?;
    let node = Node {
        data_dir: data.join("agent"),
        kubeconfig: Some(node_kubeconfig),
        servers: Vec::new(),
        inside: Some(inside),
        args: args.node.or_evict(EVICTION_HARD),
        // Nobody comes back for the containers of a cluster that was tried out.
        end_containers: true,
        lease_failed: Default::default(),
        shared_client: Default::default(),
        metrics: metrics.plane,
        prepare,
    };
    agent::start(components, node).await?;
    dev_console::start(components, console, &kubeconfig, args.common.log_format).await?;
    Ok(ready)
}
