//! Runs a daemon from its start to its shutdown.

use exit_code::Failure;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::agent::PrepareNode;
use super::components::Components;
use super::config::Config;
use super::ready::Ready;
use super::{agent, apiserver, controllers, dev, restart, scheduler, server, store};

/// What a daemon needs from the process that it runs in.
pub struct Hooks {
    /// Called when all components serve. An error stops the daemon.
    pub on_ready: Box<dyn FnOnce(Ready) -> Result<(), Failure> + Send>,
    /// Called by `dev` and `agent` before they start the node.
    pub prepare_node: PrepareNode,
    /// Returns the bytes of live allocations, if the allocator counts them.
    pub allocated: fn() -> Option<u64>,
}

/// Why a daemon has stopped without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The shutdown token was cancelled.
    Shutdown,
    /// The caller must start it again: a component has asked for that, or the store's full disk has space again.
    Restart,
}

/// Runs a daemon until `shutdown` is cancelled or a component fails, and then stops its components in reverse order.
///
/// One process can run several daemons, each with its own data directory and ports. The caller provides a multi-threaded tokio
/// runtime and installs rustls' default crypto provider. `--init` prints its instructions to stdout, and `dev` its sign-in link
/// to stderr.
pub fn run(config: Config, hooks: Hooks, shutdown: CancellationToken) -> BoxFuture<'static, Result<Exit, Failure>> {
    // Boxed, so that the daemons are compiled once, here, and not in each caller.
    Box::pin(async move {
        let components = Components::default();
        let (full_disk, restart) = (components.full_disk(), components.restarter());
        match (live(components, config, hooks, &shutdown).await, full_disk.get()) {
            (Err(cause), Some(dir)) => restart::when_there_is_space(dir, cause, shutdown).await.map(|()| Exit::Restart),
            (Ok(()), _) if restart.is_cancelled() && !shutdown.is_cancelled() => Ok(Exit::Restart),
            (outcome, _) => outcome.map(|()| Exit::Shutdown),
        }
    })
}

/// Starts the components and runs them until `shutdown`, or until one fails.
async fn live(
    mut components: Components,
    config: Config,
    hooks: Hooks,
    shutdown: &CancellationToken,
) -> Result<(), Failure> {
    components.allocated = Some(hooks.allocated);
    tokio::select! {
        started = start(config, hooks.prepare_node, &mut components) => if let Err(failure) = started.and_then(hooks.on_ready) {
            return Err(components.abandon(failure).await);
        },
        () = shutdown.cancelled() => return components.stop().await,
    }
    components.run(shutdown.clone()).await
}

fn start(config: Config, prepare: PrepareNode, components: &mut Components) -> BoxFuture<'_, Result<Ready, Failure>> {
    match config {
        Config::Dev(args) => dev::run(*args, prepare, components).boxed(),
        Config::Server(args) => server::run(*args, components).boxed(),
        Config::Agent(args) => agent::run(*args, prepare, components).boxed(),
        Config::Store(args) => store::run(*args, components).boxed(),
        Config::Apiserver(args) => apiserver::run(*args, components).boxed(),
        Config::Controllers(args) => controllers::run(args, components).boxed(),
        Config::Scheduler(args) => scheduler::run(args, components).boxed(),
    }
}
