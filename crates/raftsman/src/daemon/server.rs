//! `raftsman server`: a control-plane member.

use clap::Args;

use super::apiserver::StoreFlags;
use super::components::Components;
use super::controllers::ControllerFlags;
use super::group::GroupFlags;
use super::member::{Member, MemberStore};
use super::metrics::Metrics;
use super::pod_defaults::PodDefaults;
use super::ready::Ready;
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
    /// Where the API listens, REST and gRPC alike [default: 0.0.0.0:6443; 127.0.0.1:6443 with --insecure]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_API")]
    listen_api: Option<String>,
    /// Serve metrics here too, in plaintext
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    /// The API's URL for others [default: where it listens]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_ADVERTISE_API")]
    advertise_api: Option<String>,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    controllers: ControllerFlags,
    #[command(flatten)]
    pod_defaults: PodDefaults,
    /// Accept agents that play many nodes (for scale tests)
    #[arg(long, env = "RAFTSMAN_ALLOW_SIMULATED_NODES")]
    allow_simulated_nodes: bool,
}

pub async fn run(args: ServerArgs, components: &mut Components) -> Result<Ready, Failure> {
    let files = args.group.files()?;
    if let Some(files) = &files {
        files.require(&["control-plane.kubeconfig"])?;
    }
    components.hold(data_dir::lock(&args.group.data_dir)?);
    let address = args.listen_api.unwrap_or_else(|| match args.group.insecure {
        true => format!("127.0.0.1:{API_PORT}"),
        false => format!("0.0.0.0:{API_PORT}"),
    });
    let api = listen::bind("--listen-api", &address, !args.group.insecure).await?;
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
    let metrics = Metrics::default();
    metrics.serve(components, listen::bind_metrics(args.listen_metrics.as_deref()).await?).await?;
    let member = Member {
        name: args.group.name,
        store,
        files,
        api,
        allow_simulated_nodes: args.allow_simulated_nodes,
        pod_defaults: args.pod_defaults,
        max_cluster_version: args.group.version.max_cluster_version,
        node_grace: args.controllers.node_grace(),
        metrics,
    };
    member.start(components).await?;
    Ok(ready)
}
