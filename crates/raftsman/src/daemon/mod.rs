//! Daemons: each command's flags, and how it starts the components of a cluster.
//!
//! ```text
//!   dev = member + agent          server = member
//!   member = store -> apiserver -> controllers, scheduler     (stopped in the reverse order)
//! ```
//!
//! A component never knows which command started it: it gets a config, its listener and a signal to stop.

use std::path::PathBuf;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::logs::{self, LogFormat};
use crate::shutdown;

pub mod agent;
pub mod apiserver;
mod components;
pub mod controllers;
pub mod data_dir;
pub mod dev;
mod dev_console;
mod dns;
mod group;
mod history;
pub mod join;
pub mod known_members;
mod listen;
mod log_archive;
mod member;
mod metrics;
pub mod needs;
mod network;
mod pod_defaults;
mod process;
mod ready;
pub mod registries;
mod remote;
pub mod renewal;
mod requests;
mod restart;
pub mod scheduler;
mod scheduler_flags;
pub mod server;
mod snapshots;
pub mod store;
mod version;

use components::Components;
use ready::Ready;

/// Flags of every daemon.
#[derive(Clone, Debug, clap::Args)]
pub struct Common {
    /// Path to a TOML configuration file whose keys are the flag names; flags and RAFTSMAN_* variables override it
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_CONFIG")]
    config: Option<PathBuf>,
    /// Format of the logs on stderr; RUST_LOG sets the levels
    #[arg(long, value_enum, default_value = "text", env = "RAFTSMAN_LOG_FORMAT")]
    log_format: LogFormat,
}

/// Runs a daemon to its end. `start` starts its components and returns the line by which it says that it is ready.
/// `warnings` are logged first, in the format that the user chose.
pub fn run(
    common: &Common,
    warnings: &[String],
    start: impl AsyncFnOnce(&mut Components) -> Result<Ready, Failure>,
) -> Result<(), Failure> {
    logs::start(common.log_format);
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    raise_open_files();
    tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(Failure::failed)?.block_on(async {
        let shutdown = shutdown::on_signals().map_err(Failure::failed)?;
        let components = Components::default();
        let (full_disk, restart) = (components.full_disk(), components.restarter());
        match (live(components, start, &shutdown).await, full_disk.get()) {
            (Err(cause), Some(dir)) => Err(restart::when_there_is_space(dir, cause, shutdown).await),
            (Ok(()), _) if restart.is_cancelled() && !shutdown.is_cancelled() => Err(restart::now()),
            (outcome, _) => outcome,
        }
    })
}

/// Starts the components and runs them until `shutdown`, or until one fails.
async fn live(
    mut components: Components,
    start: impl AsyncFnOnce(&mut Components) -> Result<Ready, Failure>,
    shutdown: &CancellationToken,
) -> Result<(), Failure> {
    tokio::select! {
        started = start(&mut components) => if let Err(failure) = started.and_then(|ready| ready.say()) {
            return Err(components.abandon(failure).await);
        },
        () = shutdown.cancelled() => return components.stop().await,
    }
    components.run(shutdown.clone()).await
}

/// Each connection is an open file. Many systems allow a process 1,024 of them until it asks for more.
fn raise_open_files() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map(|()| hard));
    match raised {
        Ok(limit) => tracing::debug!(limit, "raised the open file limit"),
        Err(error) => tracing::warn!("cannot raise the open file limit: {error}"),
    }
}
