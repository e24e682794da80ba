//! A node: registers itself, pulls its Pods, runs their containers and reports how they fare.
//!
//! ```text
//!             API servers
//!      ▲           │ watch            ▲ batches of statuses        ▲ output, commands, ports
//!      │ lease     ▼                  │                            │
//!  node::lease   pods ── Pod ──▶ worker (one a Pod) ──▶ report   requests
//!                                  │
//!                                sandbox: volumes, network, firewall, dns
//!                                  │
//!                                runtime: process (one raftsman-shim a container) | simulated
//! ```
//!
//! Imports point one way, from the top of this diagram to `types`; docs/internals/agent.md lists the layers.
//!
//! It dials out only. Whatever must survive it lies in its runtime's records, so it may be killed and started anew at any time.

pub mod cdi;
mod connectivity;
mod containers;
pub mod directory;
mod duties;
mod events;
mod files;
mod folders;
mod health;
pub mod launch;
mod log_spool;
mod memory;
mod metrics;
mod monitor;
pub mod node;
mod pods;
mod report;
mod requests;
pub mod runtime;
mod sandbox;
mod shared;
mod silence;
mod sources;
mod traffic;
pub mod types;
mod volumes;
mod worker;

use std::future::Future;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

pub use agent_network::{dns, firewall, network};
use cdi::Devices;
use client::Client;
use containers::Containers;
use images::Images;
use log_spool::{LogSpool, Uploader};
use metrics::Metrics;
use monitor::watcher::{Machine, Watcher};
use node::Identity;
use node::address_tracker::AddressTracker;
use node::disk::Disk;
use node::fitness::Fitness;
use node::heartbeat::Heartbeat;
use node::holder::{Claimant, NameInUse};
use node::shortage::Threshold;
use runtime::process::ProcessRuntime;
use runtime::simulated::SimulatedRuntime;
use runtime::{Runtime, RuntimeError};
use sandbox::Sandboxes;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use types::{Capacity, NodeFacts};
pub use volumes::{HELPER_COMMAND as VOLUME_HELPER_COMMAND, run_helper as run_volume_helper};

/// Which runtime runs the containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeKind {
    Process,
    Simulated,
    /// For benchmarks: one simulated node that also sends the Events and token requests of a real one, and holds its streams.
    SimulatedWithTraffic,
}

pub struct Config {
    pub client: client::Config,
    /// More than one only with the simulated runtime.
    pub nodes: Vec<String>,
    pub data_dir: PathBuf,
    pub runtime: RuntimeKind,
    /// `None`: it is detected, and followed when it changes.
    pub node_ip: Option<IpAddr>,
    /// Whether the node has joined with a token, so that its cluster may have other machines.
    pub is_joined: bool,
    pub network: network::Options,
    pub dns: dns::Settings,
    pub containers: runtime::Settings,
    /// The most that is kept of logs which wait for the archive after their Pod or run has been removed. `None`: as much as
    /// the disk has room for.
    pub log_spool_bytes: Option<u64>,
    /// Whether containers run in images, rather than all on the node's own root.
    pub needs_overlay: bool,
    pub max_pods: u32,
    /// Positive for a temporary node.
    pub expire_after_seconds: i32,
    /// What the node keeps for itself.
    pub reserved: Vec<Capacity>,
    /// When Pods have to go because the node is short of something.
    pub thresholds: Vec<Threshold>,
    /// Folders in which vendors describe devices.
    pub descriptions: Vec<PathBuf>,
    pub health_check: Option<node::health_check::HealthCheck>,
    pub images: images::Settings,
    /// `raftsman-runtime`.
    pub runtime_program: PathBuf,
    /// The least time between two uploads of a running task's checkpoint.
    pub checkpoint_interval: std::time::Duration,
    /// The Kubernetes version to report.
    pub version: String,
    /// Whether containers end with this process, as they do in `raftsman dev`.
    pub end_containers: bool,
    /// Whether the cluster's store lives and moves with this agent's directory, as in `raftsman dev`.
    pub is_embedded: bool,
    /// Notified whenever the nodes cannot register or renew their Leases.
    pub lease_failed: Arc<Notify>,
    /// Is given the agent's client, so that certificate checks need no connection of their own.
    pub shared_client: Arc<OnceLock<Client>>,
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
    Sandbox(#[from] sandbox::Error),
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
    config.shared_client.get_or_init(|| client.clone());
    let machine = machine(&config);
    let metrics = Metrics::register(&mut config.metrics.lock(), &config.nodes);
    let spool = LogSpool::new(&config.data_dir, config.log_spool_bytes, &mut config.metrics.lock());
    let logs = Arc::new(Uploader::new(client.clone(), spool));
    let (runtime, capacity) = open_runtime(&config, &machine)?;
    let previous = network::address_in_use(&config.data_dir).map(Into::into);
    let address = AddressTracker::new(config.node_ip, previous, &config.client.servers, config.is_joined);
    let sandboxes = Arc::new(sandboxes(&config, address.current(), runtime.clone(), &client).map_err(failed)?);
    let disk =
        if runtime.is_simulated() { Disk::default() } else { Disk::new(&config.data_dir, &config.images.folder) };
    let host_roots = config.images.host_roots();
    let images = Arc::new(Images::open(config.images).map_err(Error::Images)?);
    let allocatable = capacity.for_pods(&config.reserved, &machine.thresholds);
    let devices = machine.devices.clone();
    let watcher = Watcher::new(machine, traffic::reported_network(&*runtime, &sandboxes));
    let identity = Identity {
        names: config.nodes.clone(),
        ip: address.current().to_string(),
        capacity,
        allocatable,
        state: watcher.state(),
        runtime_version: format!("{}://{}", runtime.name(), env!("CARGO_PKG_VERSION")),
        version: config.version.clone(),
        expire_after_seconds: config.expire_after_seconds,
        host_roots,
        fixed_host: runtime.is_simulated().then(node::simulated_host),
    };
    let profiles = config.data_dir.join("seccomp");
    let facts = NodeFacts { ip: address.shared(), runtime: runtime.name(), allocatable, profiles };
    let probes = connectivity::Config::new(&config.data_dir, address, watcher.sender());
    let token = CancellationToken::new();
    let containers =
        Containers { runtime: runtime.clone(), client: client.clone(), images, sandboxes: sandboxes.clone() };
    let claimant =
        Claimant::new(id, &config.data_dir, &lease_file, &identity.ip, config.is_embedded).map_err(failed)?;
    let fitness = Fitness::new(config.health_check, disk, devices, watcher.sender());
    let heartbeat = Heartbeat::new(&client, &identity, claimant, metrics, config.lease_failed, fitness);
    let serve = async {
        let services = (containers, logs.clone());
        let registration = duties::Registration { heartbeat, data_dir: &config.data_dir, ready: config.ready };
        match Box::pin(duties::run(&client, &identity, facts, services, (watcher, probes), registration, &token)).await
        {
            Ok(refused) => Err(Error::from(refused)),
            Err(error) => Err(failed(error)),
        }
    };
    let served = tokio::select! {
        served = serve => served,
        () = sandboxes.serve_dns() => Ok(()),
        () = shutdown => Ok(()),
    };
    token.cancel();
    if let Err(Error::NameInUse(_)) = served {
        // Nobody would report or stop them, and the other agent lets their Pods be replaced.
        runtime.kill_all().await?;
    }
    served?;
    if config.end_containers {
        duties::end_containers(&*runtime, &logs.spool).await;
        sandboxes.shut_down().await?;
    }
    logs.flush_at_stop().await;
    Ok(())
}

fn open_runtime(config: &Config, machine: &Machine) -> Result<(Arc<dyn Runtime>, Capacity), Error> {
    let failed = |source| Error::DataDir { path: config.data_dir.clone(), source };
    Ok(match config.runtime {
        RuntimeKind::Process => (
            Arc::new(process_runtime(config)?.with_devices(machine.devices.clone())),
            Capacity::of_this_machine(&config.data_dir, config.max_pods).map_err(failed)?,
        ),
        RuntimeKind::Simulated | RuntimeKind::SimulatedWithTraffic => {
            let mut runtime = SimulatedRuntime::open(&config.data_dir)?;
            runtime.simulates_traffic = config.runtime == RuntimeKind::SimulatedWithTraffic;
            runtime.freeze_timeout = config.containers.freeze_timeout;
            (Arc::new(runtime), Capacity::simulated(config.max_pods))
        }
    })
}

fn sandboxes(
    config: &Config,
    node_ip: IpAddr,
    runtime: Arc<dyn Runtime>,
    client: &Client,
) -> std::io::Result<Sandboxes> {
    let thresholds = config.thresholds.clone();
    let floor = Box::new(move |disk_bytes| node::shortage::disk_floor(&thresholds, disk_bytes));
    let config = sandbox::Config {
        data_dir: &config.data_dir,
        node_name: config.nodes.first().cloned().unwrap_or_default(),
        node_ip,
        max_pods: config.max_pods,
        network: config.network,
        dns: config.dns.clone(),
        runtime_program: config.runtime_program.clone(),
        copies: files::CopySettings { interval: config.checkpoint_interval, floor },
    };
    Sandboxes::open(config, runtime, client)
}

fn process_runtime(config: &Config) -> Result<ProcessRuntime, RuntimeError> {
    let runtime = ProcessRuntime::open(&config.data_dir, config.runtime_program.clone())?;
    if config.needs_overlay {
        runtime.check_overlay(&config.data_dir)?;
    }
    Ok(runtime.with_settings(config.containers))
}

/// Simulated nodes are short of nothing, and have no devices.
fn machine(config: &Config) -> Machine {
    let (descriptions, thresholds) = match config.runtime {
        RuntimeKind::Process => (config.descriptions.clone(), config.thresholds.clone()),
        RuntimeKind::Simulated | RuntimeKind::SimulatedWithTraffic => Default::default(),
    };
    let devices = Arc::new(Devices::new(descriptions, &config.data_dir));
    Machine { devices, thresholds, data: config.data_dir.clone(), images: config.images.folder.clone() }
}
