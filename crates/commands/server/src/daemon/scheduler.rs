//! `raftsman scheduler`: the scheduler alone, on API servers anywhere.

use std::convert::Infallible;

use clap::Args;
use exit_code::Failure;
use scheduler::Config;
use tokio::sync::watch;

use super::components::Components;
use super::flags::Common;
use super::ready::Ready;
use super::remote::{self, RemoteFlags};

#[derive(Clone, Debug, Args)]
pub struct SchedulerArgs {
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    remote: RemoteFlags,
    #[command(flatten)]
    flags: super::scheduler_flags::SchedulerFlags,
}

pub async fn run(args: SchedulerArgs, components: &mut Components) -> Result<Ready, Failure> {
    let config = Config {
        client: remote::connect(&args.remote.config()?)?,
        holder: format!("scheduler-{}", uuid::Uuid::new_v4()),
        // No raft leader is beside it: nobody is preferred, and the lease's end decides.
        prefer: watch::channel(false).1,
        metrics: args.remote.metrics(components).await?.plane,
        mode: scheduler::Mode::Alone(args.flags.settings()),
        link: scheduler::Link::default(),
        ready: None,
    };
    remote::require_baseline(&config.client).await?;
    start(components, config).await?;
    Ok(args.remote.ready())
}

/// Starts the scheduler and waits until its informers know the cluster.
pub async fn start(components: &mut Components, config: Config) -> Result<(), Failure> {
    let run = |said, stop| async move {
        scheduler::run(Config { ready: Some(said), ..config }, stop).await;
        Ok::<(), Infallible>(())
    };
    components.start("scheduler", run).await
}
