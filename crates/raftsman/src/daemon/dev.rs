//! `raftsman dev`: a whole cluster on this machine, the embedded default.

use std::path::PathBuf;

use chrono::Utc;
use clap::Args;

use super::agent::{self, Node, NodeArgs};
use super::components::Components;
use super::member::{Member, MemberStore};
use super::metrics::Metrics;
use super::pod_defaults::PodDefaults;
use super::ready::Ready;
use super::store::Store;
use super::{Common, data_dir, listen};
use crate::failure::Failure;
use crate::pki::cluster;

#[derive(Clone, Debug, Args)]
pub struct DevArgs {
    #[command(flatten)]
    pub common: Common,
    /// Where everything is kept [default: $XDG_STATE_HOME/raftsman, else ~/.local/state/raftsman]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Where the API listens, REST and gRPC alike; port 0 draws one
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_API", default_value = "127.0.0.1:6443")]
    listen_api: String,
    /// Where the store serves etcd clients
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_CLIENT", default_value = "127.0.0.1:2379")]
    listen_client: String,
    #[command(flatten)]
    pod_defaults: PodDefaults,
    #[command(flatten)]
    node: NodeArgs,
}

/// A laptop's disk is often nearly full, and not with what Pods write.
const EVICTION_HARD: &str = "memory.available<100Mi,nodefs.available<1Gi,imagefs.available<1Gi";

pub async fn run(args: DevArgs, components: &mut Components) -> Result<Ready, Failure> {
    args.node.check()?;
    let data = match args.data_dir {
        Some(data) => data,
        None => default_data_dir()?,
    };
    components.hold(data_dir::lock(&data)?);
    let files = cluster::ensure_dev(&data, Utc::now())?;
    let api = listen::bind("--listen-api", &args.listen_api, true).await?;
    let client = listen::bind("--listen-client", &args.listen_client, true).await?;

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
        api,
        allow_simulated_nodes: args.node.is_simulated(),
        pod_defaults: args.pod_defaults,
        max_cluster_version: None,
        node_grace: controllers::node::GRACE,
        metrics: Metrics::default(),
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
    };
    agent::start(components, node).await?;
    Ok(ready)
}

/// `$XDG_STATE_HOME/raftsman`, else `~/.local/state/raftsman`.
pub fn default_data_dir() -> Result<PathBuf, Failure> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = set("XDG_STATE_HOME").or_else(|| set("HOME").map(|home| home.join(".local/state")));
    state
        .map(|state| state.join("raftsman"))
        .ok_or_else(|| Failure::Usage("neither HOME nor XDG_STATE_HOME is set; name a folder by --data-dir".into()))
}
