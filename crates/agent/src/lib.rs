//! A node: registers itself, pulls its Pods, runs their containers and reports how they fare.
//!
//! ```text
//!             API servers
//!      ▲           │ watch            ▲ batches of statuses        ▲ output, commands, ports
//!      │ lease     ▼                  │                            │
//!  node::lease   pods ── Pod ──▶ worker (one a Pod) ──▶ report   requests
//!                                  │        ▲
//!                                  ▼        │ exit
//!                                runtime: process (one raftsman-shim a container) | simulated
//! ```
//!
//! `node::watcher` looks after the machine as a whole: its devices, and what it runs short of.
//!
//! It dials out only. Whatever must survive it lies in its runtime's records, so it may be killed and started anew at any time.

pub mod cdi;
mod complaint;
mod containers;
pub mod directory;
mod folders;
mod health;
pub mod launch;
mod memory;
mod metrics;
pub mod node;
mod output;
mod peers;
mod pods;
mod report;
mod requests;
pub mod runtime;
mod silence;
mod sources;
mod volumes;
pub mod worker;

use std::collections::HashMap;
use std::future::Future;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Recorder};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use cdi::Devices;
use containers::Containers;
use images::Images;
use metrics::Metrics;
use node::capacity::Capacity;
use node::heartbeat::Heartbeat;
use node::holder::{Claimant, NameInUse};
use node::residents::Residents;
use node::shortage::Threshold;
use node::watcher::{Machine, Watcher};
use node::{Identity, NodeFacts};
use report::Reporter;
use runtime::process::ProcessRuntime;
use runtime::simulated::SimulatedRuntime;
use runtime::{Runtime, RuntimeError};
use silence::Renewals;
use volumes::Volumes;
pub use volumes::{HELPER_COMMAND as VOLUME_HELPER_COMMAND, run_helper as run_volume_helper};
use worker::Shared;

/// Which runtime runs the containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeKind {
    Process,
    Simulated,
}

pub struct Config {
    pub client: client::Config,
    /// More than one only with the simulated runtime.
    pub nodes: Vec<String>,
    pub data_dir: PathBuf,
    pub runtime: RuntimeKind,
    /// `None`: it is detected.
    pub node_ip: Option<IpAddr>,
    pub containers: runtime::Settings,
    /// Whether containers run in images, rather than all on the node's own root.
    pub needs_overlay: bool,
    pub max_pods: u32,
    /// What the node keeps for itself.
    pub reserved: Vec<Capacity>,
    /// When Pods have to go because the node is short of something.
    pub thresholds: Vec<Threshold>,
    /// Folders in which vendors describe devices.
    pub descriptions: Vec<PathBuf>,
    pub images: images::Settings,
    pub helpers: runtime::Helpers,
    /// The Kubernetes version to report.
    pub version: String,
    /// Whether containers end with this process, as they do in `raftsman dev`.
    pub end_containers: bool,
    /// Whether the cluster's store lives and moves with this agent's directory, as in `raftsman dev`.
    pub is_embedded: bool,
    /// Notified whenever the nodes cannot register or renew their Leases.
    pub lease_failed: Arc<Notify>,
    /// Where its metrics are kept.
    pub metrics: client::SharedRegistry,
    /// Told once the nodes are registered.
    pub ready: Option<oneshot::Sender<()>>,
}

/// Why an agent can't run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("{0}")]
    Images(String),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Directory(#[from] directory::Error),
    #[error(transparent)]
    NameInUse(#[from] NameInUse),
    #[error("{path}: {source}", path = path.display())]
    DataDir { path: PathBuf, source: std::io::Error },
}

/// Runs the nodes until `shutdown`.
pub async fn run(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
    let failed = |source| Error::DataDir { path: config.data_dir.clone(), source };
    let id = directory::open(&config.data_dir)?;
    let lease_file = config.data_dir.join(directory::RENEWAL_FILE);
    let server_cache = (!config.is_embedded).then(|| config.data_dir.join(directory::SERVERS_FILE));
    let client = Client::connect(&client::Config { server_cache, ..config.client.clone() })?;
    let machine = machine(&config);
    let metrics = Metrics::register(&mut config.metrics.lock(), &config.nodes);
    let (runtime, capacity): (Arc<dyn Runtime>, Capacity) = match config.runtime {
        RuntimeKind::Process => (
            Arc::new(process_runtime(&config)?.with_devices(machine.devices.clone())),
            Capacity::of_this_machine(&config.data_dir, config.max_pods).map_err(failed)?,
        ),
        RuntimeKind::Simulated => (Arc::new(SimulatedRuntime::default()), Capacity::simulated(config.max_pods)),
    };
    let ip = node_ip(&config).to_string();
    let host_roots = config.images.host_roots();
    let images = Arc::new(Images::open(config.images).map_err(Error::Images)?);
    let allocatable = capacity.for_pods(&config.reserved, &machine.thresholds);
    let watcher = Watcher::new(machine);
    let identity = Identity {
        names: config.nodes.clone(),
        ip,
        capacity,
        allocatable,
        state: watcher.state(),
        runtime_version: format!("{}://{}", runtime.name(), env!("CARGO_PKG_VERSION")),
        version: config.version.clone(),
        host_roots,
    };
    let facts = NodeFacts {
        ip: identity.ip.clone(),
        runtime: runtime.name(),
        allocatable,
        profiles: config.data_dir.join("seccomp"),
    };
    let volumes = Arc::new(Volumes::open(&config.data_dir, client.clone()).map_err(failed)?);
    let token = CancellationToken::new();
    let containers = Containers { runtime: runtime.clone(), client: client.clone(), images, volumes: volumes.clone() };
    let claimant =
        Claimant::new(id, &config.data_dir, &lease_file, &identity.ip, config.is_embedded).map_err(failed)?;
    let mut heartbeat = Heartbeat::new(&client, &identity, claimant, metrics, config.lease_failed);
    let serve = async {
        // Nothing is run for a node that does not exist, or that is another agent's.
        heartbeat.acquire().await?;
        shim::renewal::drop_stale(&lease_file).map_err(failed)?;
        // The receiver may have been dropped.
        let _ = config.ready.map(|ready| ready.send(()));
        let replaced = work(&client, &identity, facts, containers, watcher, (heartbeat, &lease_file), &token).await;
        directory::disown(&config.data_dir);
        Err(Error::from(replaced))
    };
    let served = tokio::select! {
        served = serve => served,
        () = shutdown => Ok(()),
    };
    token.cancel();
    if let Err(Error::NameInUse(_)) = served {
        // Nobody would report or stop them, and the other agent lets their Pods be replaced.
        runtime.kill_all().await?;
    }
    served?;
    if config.end_containers {
        end_all(&*runtime).await;
        volumes.empty_memory()?;
    }
    Ok(())
}

fn process_runtime(config: &Config) -> Result<ProcessRuntime, RuntimeError> {
    let runtime = ProcessRuntime::open(&config.data_dir, config.helpers.clone())?;
    if config.needs_overlay {
        runtime.check_overlay(&config.data_dir)?;
    }
    Ok(runtime.with_settings(config.containers))
}

fn node_ip(config: &Config) -> IpAddr {
    let Some(address) = config.node_ip else { return node::address::detect(&config.client.servers) };
    if !node::address::is_own(address) {
        tracing::warn!(%address, "no network interface on this host has the --node-ip address");
    }
    address
}

/// Simulated nodes are short of nothing, and have no devices.
fn machine(config: &Config) -> Machine {
    let (descriptions, thresholds) = match config.runtime {
        RuntimeKind::Process => (config.descriptions.clone(), config.thresholds.clone()),
        RuntimeKind::Simulated => Default::default(),
    };
    let devices = Arc::new(Devices::new(descriptions, &config.data_dir));
    Machine { devices, thresholds, data: config.data_dir.clone(), images: config.images.folder.clone() }
}

/// Everything that goes on side by side in a registered node, until another agent takes it over.
async fn work(
    client: &Client,
    identity: &Identity,
    facts: NodeFacts,
    containers: Containers,
    watcher: Watcher,
    (heartbeat, lease_file): (Heartbeat<'_>, &Path),
    token: &CancellationToken,
) -> NameInUse {
    let (runtime, images) = (containers.runtime.clone(), containers.images.clone());
    let host = identity.names.first().cloned().unwrap_or_default();
    let recorder =
        (!runtime.is_simulated()).then(|| Recorder::start(client.clone(), "agent", &host, None, token.clone()));
    let reporter = Arc::new(Reporter::default());
    let facts = Arc::new(facts);
    let nodes: HashMap<_, _> = identity.names.iter().map(|name| (name.clone(), facts.clone())).collect();
    let renewals = Arc::new(Renewals::resume(lease_file));
    let shared = Arc::new(Shared {
        containers,
        reporter: reporter.clone(),
        teller: worker::Teller { recorder },
        renewals: renewals.clone(),
        residents: Arc::new(Residents::default()),
        node: identity.state.clone(),
        took_over_at: heartbeat.took_over_at(),
        metrics: heartbeat.metrics().clone(),
    });
    let duties = async {
        tokio::join!(
            reporter.run(client.clone()),
            pods::Pods::new(client.clone(), shared.clone(), nodes).run(),
            requests::serve(client, &identity.names, runtime),
            images.keep_clean(),
            watcher.run(&host, &shared),
            node::quota::run(&shared),
        );
        std::future::pending().await
    };
    tokio::select! {
        replaced = heartbeat.keep(lease_file, &renewals) => replaced,
        never = duties => never,
    }
}

/// How long containers have when they end with the process.
const END_GRACE: Duration = Duration::from_secs(5);

async fn end_all(runtime: &dyn Runtime) {
    let uids = runtime.recorded().await.unwrap_or_default();
    let ends = uids.iter().map(|uid| runtime::shut_down(runtime, uid, END_GRACE));
    for error in futures::future::join_all(ends).await.into_iter().filter_map(Result::err) {
        tracing::warn!(%error, "cannot stop the containers of a Pod");
    }
}
