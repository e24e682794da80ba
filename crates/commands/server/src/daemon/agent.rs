//! `raftsman agent`: a node.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agent::node::capacity::Capacity;
use agent::node::health_check::HealthCheck;
use agent::node::shortage::Threshold;
use agent::runtime::Settings;
use api::release::git_version;
use apiserver::Inside;
use clap::{Args, ValueEnum};
use exit_code::Failure;
use futures::TryFutureExt;
use pki::join_token::Kind;
use rand::seq::SliceRandom;
use tokio::sync::Notify;

use super::components::Components;
use super::flags::Common;
use super::host_name::{self, host_name};
use super::join::flags::JoinFlags;
use super::join::node::{self as joined, Membership};
use super::metrics::Metrics;
use super::needs::{DOCTOR, Listener, Needs, NodeNeeds};
use super::ready::Ready;
use super::registries::RegistryArgs;
use super::{data_lock, remote};

/// What runs containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Runtime {
    /// Run real containers with the built-in runtime; needs no container engine
    Process,
    /// Run nothing, for tests: the annotation raftsman.io/simulate decides how each Pod ends
    Simulated,
}

/// A kubelet's defaults for `--eviction-hard`.
const EVICTION_HARD: &str =
    "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%";

/// Flags of the node itself, which `dev` has too.
#[derive(Clone, Debug, Args)]
pub struct NodeArgs {
    /// Name of the node [default: the name in its certificate or from its last start, or else the hostname]
    #[arg(long, value_name = "NAME", env = "RAFTSMAN_NODE_NAME")]
    pub node_name: Option<String>,
    /// IP address of the node, and of Pods on its network [default: the source address toward the API servers, or else the address of the default route]
    #[arg(long, value_name = "IP", env = "RAFTSMAN_NODE_IP", value_parser = node_ip)]
    pub node_ip: Option<IpAddr>,
    #[arg(skip)]
    is_joined: bool,
    /// Container runtime
    #[arg(long, value_enum, env = "RAFTSMAN_RUNTIME", default_value = "process")]
    pub runtime: Runtime,
    /// Number of nodes to register, up to 100000; more than one requires --runtime simulated
    #[arg(long, value_name = "N", env = "RAFTSMAN_NODES", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub nodes: u32,
    /// Maximum number of Pods on the node
    #[arg(long, value_name = "N", env = "RAFTSMAN_MAX_PODS", default_value_t = 110, value_parser = clap::value_parser!(u32).range(1..))]
    pub max_pods: u32,
    /// Mark the node as temporary, such as a spot instance: its Node is deleted after this long without a heartbeat, from 1m to 30d
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_TEMPORARY", num_args = 0..=1, default_missing_value = "15m", value_parser = expiry_seconds)]
    pub temporary: Option<i32>,
    /// Use a directory as an image; `*=/` is this machine's files. The directory is the root file system, and nothing is pulled
    /// (repeatable). The name `*` matches all other images
    #[arg(long, value_name = "NAME=DIR", env = "RAFTSMAN_IMAGE_ROOT", value_parser = image_root)]
    pub image_root: Vec<(String, PathBuf)>,
    /// Resources reserved for the system and not offered to Pods, such as cpu=500m,memory=1Gi,ephemeral-storage=10Gi
    #[arg(long, value_name = "RESOURCE=AMOUNT", env = "RAFTSMAN_RESERVE", value_delimiter = ',')]
    pub reserve: Vec<Capacity>,
    /// Comma-separated thresholds below which the node rejects new Pods and evicts running ones [default: memory.available<100Mi,
    /// nodefs.available<10%, nodefs.inodesFree<5%, imagefs.available<15%, imagefs.inodesFree<5%; for `dev`:
    /// memory.available<100Mi, nodefs.available<1Gi, imagefs.available<1Gi]
    #[arg(long, value_name = "SIGNAL<AMOUNT", env = "RAFTSMAN_EVICTION_HARD", value_delimiter = ',')]
    pub eviction_hard: Vec<Threshold>,
    /// Least time between two uploads of a running task's checkpoint, from 1s to 24h. A directory is copied when it has not
    /// changed for a sixth of this time
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_CHECKPOINT_INTERVAL", default_value = "1m", value_parser = check_duration)]
    checkpoint_interval: Duration,
    /// Comma-separated directories with Container Device Interface (CDI) specs; for each device kind, the last directory wins
    #[arg(
        long,
        value_name = "DIR",
        env = "RAFTSMAN_CDI_SPEC_DIR",
        value_delimiter = ',',
        default_value = "/etc/cdi,/var/run/cdi"
    )]
    pub cdi_spec_dir: Vec<PathBuf>,
    /// Shell command that checks the node, such as 'mountpoint /data'. It runs at startup, periodically and after a Pod fails.
    /// While it fails, the node takes no new Pods [default: none]
    #[arg(long, value_name = "COMMAND", env = "RAFTSMAN_HEALTH_CHECK")]
    health_check: Option<String>,
    /// Time between health checks, from 1s to 24h
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_HEALTH_CHECK_INTERVAL", default_value = "1m", value_parser = check_duration)]
    health_check_interval: Duration,
    /// Time after which a health check is killed, from 1s to 24h. Two timeouts in a row count as a failure
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_HEALTH_CHECK_TIMEOUT", default_value = "30s", value_parser = check_duration)]
    health_check_timeout: Duration,
    #[command(flatten)]
    pub dns: super::dns::DnsArgs,
    #[command(flatten)]
    pub network: super::network::NodeNetworkFlags,
    #[command(flatten)]
    pub containers: ContainerArgs,
    #[command(flatten)]
    pub registries: RegistryArgs,
}

/// Flags that apply to every container started from now on.
#[derive(Clone, Copy, Debug, Args)]
pub struct ContainerArgs {
    /// On an OOM kill, kill only the process that the kernel chose instead of failing the whole container
    #[arg(long, env = "RAFTSMAN_SINGLE_PROCESS_OOM_KILL")]
    single_process_oom_kill: bool,
    /// Soft limit on a container's open files, capped at the agent's hard limit
    #[arg(long, value_name = "N", env = "RAFTSMAN_CONTAINER_OPEN_FILES", default_value_t = Settings::DEFAULT.open_files, value_parser = clap::value_parser!(u64).range(64..=1 << 30))]
    container_open_files: u64,
    /// Size of one segment of a container's log, in bytes that the program has printed, from 1Ki to 1Ti. The first segment is
    /// always kept
    #[arg(long, value_name = "QUANTITY", env = "RAFTSMAN_CONTAINER_LOG_MAX_SIZE", default_value = "10Mi", value_parser = log_size)]
    container_log_max_size: u64,
    /// Number of segments up to which the log of a container's run is whole, from 2 to 1000. A longer log loses segments after
    /// its first
    #[arg(long, value_name = "N", env = "RAFTSMAN_CONTAINER_LOG_MAX_FILES", default_value_t = Settings::DEFAULT.log_max_files, value_parser = clap::value_parser!(u64).range(2..=1000))]
    container_log_max_files: u64,
    /// Size up to which the logs of deleted Pods are kept while they wait for the log archive, from 1Ki to 1Ti [default:
    /// until the disk is short of space]
    #[arg(long, value_name = "QUANTITY", env = "RAFTSMAN_LOG_SPOOL_SIZE", value_parser = log_size)]
    log_spool_size: Option<u64>,
    /// How long containers stay frozen while the node cannot reach the control plane, before they are killed; at most 30d. With 0
    /// they are not frozen, but stopped with SIGTERM and SIGKILL
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_FREEZE_TIMEOUT", default_value = "12h", value_parser = freeze_timeout)]
    freeze_timeout: Duration,
}

impl ContainerArgs {
    fn settings(self) -> Settings {
        Settings {
            single_process_oom_kill: self.single_process_oom_kill,
            open_files: self.container_open_files,
            log_max_bytes: self.container_log_max_size,
            log_max_files: self.container_log_max_files,
            freeze_timeout: self.freeze_timeout,
        }
    }
}

fn freeze_timeout(text: &str) -> Result<Duration, &'static str> {
    let timeout = pacing::duration::parse(text).ok().filter(|timeout| timeout.subsec_nanos() == 0);
    timeout
        .filter(|timeout| timeout.as_secs() <= 30 * 86_400)
        .ok_or("expected whole seconds up to 30d, such as 90m or 12h, or 0 to stop containers instead of freezing them")
}

fn expiry_seconds(text: &str) -> Result<i32, &'static str> {
    let seconds = pacing::duration::parse(text).ok().and_then(|expiry| i32::try_from(expiry.as_secs()).ok());
    seconds
        .filter(|seconds| (60..=30 * 86_400).contains(seconds))
        .ok_or("expected a duration from 1m to 30d, such as 15m")
}

fn check_duration(text: &str) -> Result<Duration, &'static str> {
    let duration = pacing::duration::parse(text).ok().filter(|duration| (1..=86_400).contains(&duration.as_secs()));
    duration.ok_or("expected a duration from 1s to 24h, such as 30s")
}

fn log_size(text: &str) -> Result<u64, &'static str> {
    let bytes = proto::quantity::parse(text).ok().and_then(|(nanos, _)| u64::try_from(nanos / 1_000_000_000).ok());
    bytes.filter(|bytes| (1 << 10..=1 << 40).contains(bytes)).ok_or("expected a size from 1Ki to 1Ti, such as 10Mi")
}

fn node_ip(text: &str) -> Result<IpAddr, &'static str> {
    let address = text.parse::<IpAddr>().ok().filter(|address| !address.is_unspecified() && !address.is_multicast());
    address.ok_or("expected a unicast IP address of this machine, such as 10.0.0.4")
}

impl NodeArgs {
    /// With these thresholds where the user has named none.
    #[must_use]
    pub fn or_evict(mut self, thresholds: &str) -> NodeArgs {
        if self.eviction_hard.is_empty() {
            let parse = |text: &str| text.parse().expect("our own thresholds are right");
            self.eviction_hard = thresholds.split(',').map(parse).collect();
        }
        self
    }

    pub fn is_simulated(&self) -> bool {
        self.runtime == Runtime::Simulated
    }

    fn mounts_overlays(&self) -> bool {
        !self.image_root.iter().any(|(name, root)| name == "*" && root == Path::new("/"))
    }

    /// `thresholds` are the daemon's default. Simulated nodes need nothing.
    pub fn needs(&self, thresholds: &str) -> Result<Option<NodeNeeds>, Failure> {
        self.check()?;
        let enabled = self.network.options(self.is_simulated())?.enabled;
        let network = api::network::Settings { pod_network: enabled.is_some(), ..Default::default() };
        let resolv_conf = self.dns.settings()?.resolv_conf;
        Ok((!self.is_simulated()).then(|| NodeNeeds {
            thresholds: self.clone().or_evict(thresholds).eviction_hard,
            mounts_overlays: self.mounts_overlays(),
            pulls_images: !self.image_root.iter().any(|(name, _)| name == "*"),
            has_registry_ca: self.registries.has_ca(),
            pod_network: (enabled != Some(false)).then_some(network),
            resolv_conf,
        }))
    }

    /// Rejects flags that do not fit the runtime or the user.
    pub fn check(&self) -> Result<(), Failure> {
        self.dns.settings()?;
        self.network.options(self.is_simulated())?;
        match self.nodes > 1 && !self.is_simulated() {
            true => Err(Failure::Usage(format!(
                "--nodes {} requires --runtime simulated: an agent that runs containers is exactly one node",
                self.nodes
            ))),
            false => Ok(()),
        }
    }

    /// Sets the name, and records it for the next start: the flag's, else the last start's, else `default`.
    pub fn keep_name(&mut self, data_dir: &Path, default: String) -> Result<(), Failure> {
        self.node_name.get_or_insert_with(|| host_name::recorded(data_dir).unwrap_or(default));
        host_name::record(data_dir, &self.name()?);
        Ok(())
    }

    /// The names of all nodes that this process is.
    pub fn names(&self) -> Result<Vec<String>, Failure> {
        let name = self.name()?;
        Ok(match self.nodes {
            1 => vec![name],
            count => (0..count).map(|number| format!("{name}-{number}")).collect(),
        })
    }

    /// The node's name, of the letters that a name of an object may have.
    pub fn name(&self) -> Result<String, Failure> {
        if let Some(name) = &self.node_name {
            let wrong = api::names::dns_subdomain(name);
            return match wrong.first() {
                None => Ok(name.clone()),
                Some(why) => Err(Failure::Usage(format!("invalid --node-name {name:?}: {why}"))),
            };
        }
        host_name()
    }
}

fn image_root(text: &str) -> Result<(String, PathBuf), String> {
    let (name, folder) = text.split_once('=').ok_or("expected NAME=DIR, such as busybox=/var/lib/images/busybox")?;
    match name.is_empty() || folder.is_empty() {
        true => Err("expected NAME=DIR".to_owned()),
        false => Ok((name.to_owned(), folder.into())),
    }
}

#[derive(Clone, Debug, Args)]
pub struct AgentArgs {
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    join: JoinFlags,
    /// Comma-separated URLs of the API servers [default: from the kubeconfig]
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "RAFTSMAN_SERVER")]
    server: Vec<String>,
    /// Path to the node's kubeconfig file from `raftsman pki create`, instead of --join
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    /// Directory for images, volumes, container state and logs
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR", default_value = "/var/lib/raftsman")]
    data_dir: PathBuf,
    /// Address for unauthenticated Prometheus metrics. They are served at /metrics, without TLS [default: off]
    // Not RAFTSMAN_LISTEN_METRICS: where a server and an agent share their environment, that is the server's port.
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_AGENT_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    #[command(flatten)]
    node: NodeArgs,
}

impl AgentArgs {
    pub fn needs(&self) -> Result<Needs, Failure> {
        Ok(Needs {
            data_dir: self.data_dir.clone(),
            listeners: Listener::all([("--listen-metrics", self.listen_metrics.clone())]),
            store_quota: None,
            blob_directories: Vec::new(),
            lost_address: None,
            node: self.node.needs(EVICTION_HARD)?,
            join: self.membership()?.and(self.join.needs(Kind::Agent)).filter(|_| !joined::has_joined(&self.data_dir)),
        })
    }

    /// `None`: the agent does not get its credential by joining.
    fn membership(&self) -> Result<Option<Membership>, Failure> {
        let usage = |message: &str| Err(Failure::Usage(message.to_owned()));
        let has_joined = joined::has_joined(&self.data_dir);
        match (self.join.is_joining(), &self.kubeconfig) {
            (true, Some(_)) => return usage("--join cannot be used with --kubeconfig; remove one of them"),
            (false, None) if !has_joined && self.join.has_token() => {
                return usage("a join token requires --join with the URL of a server");
            }
            (false, kubeconfig) if kubeconfig.is_some() || !has_joined => return Ok(None),
            _ if self.node.nodes > 1 => return usage("--nodes cannot be used with --join, which adds one node"),
            _ => {}
        }
        Ok(Some(Membership {
            flags: self.join.clone(),
            data_dir: self.data_dir.clone(),
            name: self.node.name()?,
            name_is_default: self.node.node_name.is_none(),
            servers: self.server.clone(),
        }))
    }
}

/// Prepares the process to run containers, and returns the path of `raftsman-runtime`.
pub type PrepareNode = fn() -> Result<PathBuf, Failure>;

pub async fn run(mut args: AgentArgs, prepare: PrepareNode, components: &mut Components) -> Result<Ready, Failure> {
    args.node.check()?;
    agent::directory::check_format(&args.data_dir.join("agent")).map_err(Failure::failed)?;
    let (membership, lease_failed) = (args.membership()?, Arc::new(Notify::new()));
    data_lock::require_own_node(&args.data_dir)?;
    components.hold(data_lock::lock(&args.data_dir)?);
    if let Some(membership) = membership {
        let (name, servers) = membership.establish().await?;
        (args.node.node_name, args.server, args.kubeconfig) = (Some(name), servers, Some(membership.kubeconfig()));
        args.node.is_joined = true;
        membership.supervise(components, lease_failed.clone()).await?;
    } else {
        args.node.node_name = args.node.node_name.or_else(|| host_name::of_kubeconfig(args.kubeconfig.as_deref()?));
        args.node.keep_name(&args.data_dir, host_name()?)?;
    }
    let ready = remote::ready(args.kubeconfig.as_deref());
    let metrics = Metrics::listening(components, args.listen_metrics.as_deref()).await?;
    let shared_client = Arc::new(OnceLock::new());
    let renewal = super::renewal::node::Config {
        kubeconfig: args.kubeconfig,
        servers: args.server.clone(),
        data_dir: args.data_dir.clone(),
        metrics: metrics.plane.clone(),
        shared_client: shared_client.clone(),
    };
    let kubeconfig = super::renewal::node::start(components, renewal).await?;
    let node = Node {
        metrics: metrics.plane,
        data_dir: args.data_dir.join("agent"),
        kubeconfig,
        servers: args.server,
        inside: None,
        args: args.node.or_evict(EVICTION_HARD),
        end_containers: false,
        lease_failed,
        shared_client,
        prepare,
    };
    start(components, node).await?;
    Ok(ready)
}

/// An agent and what it needs to know.
pub struct Node {
    pub data_dir: PathBuf,
    /// None: to API servers that were started with --insecure.
    pub kubeconfig: Option<PathBuf>,
    /// In place of the kubeconfig's server, where there are any.
    pub servers: Vec<String>,
    /// The API server, where it runs in this process.
    pub inside: Option<Inside>,
    pub args: NodeArgs,
    /// Whether stopping ends the containers too.
    pub end_containers: bool,
    /// Notified whenever the node cannot register or renew its Lease.
    pub lease_failed: Arc<Notify>,
    /// Is given the agent's client.
    pub shared_client: Arc<OnceLock<client::Client>>,
    pub metrics: client::SharedRegistry,
    pub prepare: PrepareNode,
}

/// Starts an agent and waits until its node is registered.
pub async fn start(components: &mut Components, node: Node) -> Result<(), Failure> {
    let mut client = remote::config(node.kubeconfig.as_deref(), node.servers)?;
    // Each begins somewhere else, so that one API server does not carry all nodes.
    client.servers.shuffle(&mut rand::rng());
    if let Some(inside) = &node.inside {
        client = remote::within(&client, inside)?;
    }
    let network = node.args.network.options(node.args.is_simulated())?;
    // Shims don't run where the agent was started.
    let data_dir = std::path::absolute(node.data_dir).map_err(Failure::failed)?;
    let runtime_program = (node.prepare)().map_err(|error| Failure::Failed(format!("{error}; {DOCTOR}")))?;
    let config = agent::Config {
        client,
        images: node.args.registries.clone().settings(
            &data_dir,
            node.args.image_root.clone(),
            runtime_program.clone(),
        )?,
        data_dir,
        nodes: node.args.names()?,
        runtime: match node.args.runtime {
            Runtime::Process => agent::RuntimeKind::Process,
            Runtime::Simulated => agent::RuntimeKind::Simulated,
        },
        node_ip: node.args.node_ip,
        is_joined: node.args.is_joined,
        network,
        dns: node.args.dns.settings()?,
        containers: node.args.containers.settings(),
        log_spool_bytes: node.args.containers.log_spool_size,
        needs_overlay: node.args.mounts_overlays(),
        max_pods: node.args.max_pods,
        expire_after_seconds: node.args.temporary.unwrap_or_default(),
        reserved: node.args.reserve,
        thresholds: node.args.eviction_hard,
        descriptions: node.args.cdi_spec_dir,
        health_check: node.args.health_check.filter(|command| !command.is_empty()).map(|command| HealthCheck {
            command,
            interval: node.args.health_check_interval,
            timeout: node.args.health_check_timeout,
        }),
        runtime_program,
        checkpoint_interval: node.args.checkpoint_interval,
        metrics: node.metrics,
        end_containers: node.end_containers,
        lease_failed: node.lease_failed,
        shared_client: node.shared_client,
        is_embedded: node.inside.is_some(),
        version: git_version(),
        ready: None,
    };
    let explain = |error| match error {
        agent::Error::Runtime(_) | agent::Error::DataDir { .. } => format!("{error}; {DOCTOR}"),
        error => error.to_string(),
    };
    let run = |said, stop| agent::run(agent::Config { ready: Some(said), ..config }, stop).map_err(explain);
    components.start("agent", run).await
}
