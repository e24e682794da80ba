//! `raftsman controllers`: the controllers alone, on API servers anywhere.

use std::convert::Infallible;
use std::time::Duration;

use clap::Args;
use controllers::Config;
use exit_code::Failure;
use tokio::sync::watch;

use super::components::Components;
use super::flags::Common;
use super::ready::Ready;
use super::remote::{self, RemoteFlags};

/// What the controllers of a member may be told, too.
#[derive(Clone, Copy, Debug, Args)]
pub struct ControllerFlags {
    /// Seconds after which a silent node is marked unreachable. They count from its last Lease renewal, and range from 20 to
    /// 3600. Its Pods are replaced once their toleration and a further minute have also passed
    #[arg(long, value_name = "SECONDS", env = "RAFTSMAN_NODE_GRACE", default_value_t = controllers::node::GRACE.as_secs(),
        value_parser = clap::value_parser!(u64).range(20..=3600))]
    node_grace: u64,
}

impl ControllerFlags {
    pub fn node_grace(&self) -> Duration {
        Duration::from_secs(self.node_grace)
    }
}

#[derive(Clone, Debug, Args)]
pub struct ControllersArgs {
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    remote: RemoteFlags,
    #[command(flatten)]
    flags: ControllerFlags,
}

pub async fn run(args: ControllersArgs, components: &mut Components) -> Result<Ready, Failure> {
    let remote = args.remote.config()?;
    let config = Config {
        client: remote::connect(&remote)?,
        holder: format!("controllers-{}", uuid::Uuid::new_v4()),
        // No raft leader is beside it: nobody is preferred, and the lease's end decides.
        prefer: watch::channel(false).1,
        root_ca: remote.ca.map(|ca| String::from_utf8_lossy(&ca).into_owned()).unwrap_or_default(),
        node_grace: args.flags.node_grace(),
        metrics: args.remote.metrics(components).await?.plane,
        link: scheduler::Link::default(),
        ready: None,
    };
    remote::require_baseline(&config.client).await?;
    let Config { client, holder, prefer, link, metrics, .. } = &config;
    let (client, holder, prefer, link, metrics) =
        (client.clone(), holder.clone(), prefer.clone(), link.clone(), metrics.clone());
    start(components, config).await?;
    let mode = scheduler::Mode::ForQueues;
    super::scheduler::start(components, scheduler::Config { client, holder, prefer, mode, link, metrics, ready: None })
        .await?;
    Ok(args.remote.ready())
}

/// Starts the controllers and waits until their informers know the cluster.
pub async fn start(components: &mut Components, config: Config) -> Result<(), Failure> {
    let run = |said, stop| async move {
        controllers::run(Config { ready: Some(said), ..config }, stop).await;
        Ok::<(), Infallible>(())
    };
    components.start("controllers", run).await
}
