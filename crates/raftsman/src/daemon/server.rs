//! `raftsman server`: a control-plane member.

use clap::Args;

use super::apiserver::StoreFlags;
use super::components::Components;
use super::controllers::ControllerFlags;
use super::group::GroupFlags;
use super::member::{Member, MemberStore};
use super::metrics::Metrics;
use super::needs::{Listener, Needs};
use super::pod_defaults::PodDefaults;
use super::ready::Ready;
use super::renewal::CertificateFlags;
use super::requests::RequestFlags;
use super::snapshots::SnapshotFlags;
use super::{Common, data_dir, listen};
use crate::failure::Failure;

/// Where users and agents come to.
const API_PORT: u16 = 6443;

#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    group: GroupFlags,
    /// Address to serve the REST and gRPC APIs on [default: 0.0.0.0:6443; 127.0.0.1:6443 with --insecure]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_API")]
    listen_api: Option<String>,
    /// Address to serve Prometheus metrics on, at /metrics, without TLS or authentication [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    /// API URL to print in the `ready` line [default: from --listen-api]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_ADVERTISE_API")]
    advertise_api: Option<String>,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    controllers: ControllerFlags,
    #[command(flatten)]
    pod_defaults: PodDefaults,
    #[command(flatten)]
    certificates: CertificateFlags,
    #[command(flatten)]
    snapshots: SnapshotFlags,
    #[command(flatten)]
    requests: RequestFlags,
    /// Accept agents with --runtime simulated that register many nodes, for scale tests
    #[arg(long, env = "RAFTSMAN_ALLOW_SIMULATED_NODES")]
    allow_simulated_nodes: bool,
}

impl ServerArgs {
    fn api_address(&self) -> String {
        let host = if self.group.insecure { "127.0.0.1" } else { "0.0.0.0" };
        self.listen_api.clone().unwrap_or_else(|| format!("{host}:{API_PORT}"))
    }

    pub fn needs(&self) -> Result<Needs, Failure> {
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
        Ok(Needs { data_dir: self.group.data_dir.clone(), listeners, store_quota, node: None })
    }
}

pub async fn run(args: ServerArgs, components: &mut Components) -> Result<Ready, Failure> {
    let files = args.group.files()?;
    if let Some(files) = &files {
        files.require(&["control-plane.kubeconfig"])?;
    }
    let snapshots =
        args.snapshots.settings(&args.group.data_dir, files.as_ref(), args.store.store_endpoints.is_empty())?;
    components.hold(data_dir::lock(&args.group.data_dir)?);
    let api = listen::bind("--listen-api", &args.api_address(), !args.group.insecure).await?;
    let mut ready = Ready::default().with("api", args.advertise_api.as_ref().unwrap_or(&api.url));
    let store = match args.store.store_endpoints.is_empty() {
        true => {
            let store = args.group.store(files.as_ref()).await?;
            ready = store.tell(ready);
            MemberStore::Own(Box::new(store))
        }
        false => {
            args.group.refuse_with_foreign_store()?;
            MemberStore::Foreign(args.store.endpoint(files.as_ref())?)
        }
    };
    let metrics = Metrics::listening(components, args.listen_metrics.as_deref()).await?;
    let member = Member {
        name: args.group.name,
        store,
        files,
        requests: args.requests.resolve(Some(&args.group.data_dir)),
        data_dir: args.group.data_dir,
        advertise_api: args.advertise_api.or_else(|| (!api.is_unspecified()).then(|| api.url.clone())),
        api,
        certificates: args.certificates,
        local_kubeconfigs: Vec::new(),
        snapshots,
        encrypt_new_cluster: true,
        allow_simulated_nodes: args.allow_simulated_nodes,
        pod_defaults: args.pod_defaults,
        max_cluster_version: args.group.version.max_cluster_version,
        node_grace: args.controllers.node_grace(),
        metrics,
    };
    member.start(components).await?;
    Ok(ready)
}
