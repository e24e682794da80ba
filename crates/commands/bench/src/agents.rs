//! `raftsman bench agents`: many instances of the real agent in one process, each with one simulated node.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use client::{Client, Identity};
use data_dir::cluster::{Node, ensure_node};
use data_dir::member::MemberFiles;
use exit_code::Failure;
use futures::TryFutureExt;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rand::seq::SliceRandom;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, LocalSet};

/// The address of node 0. Nothing connects to a node's address.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// The number of nodes that register concurrently.
const REGISTER_AT_ONCE: usize = 20;

#[derive(Debug, Args)]
pub struct AgentsArgs {
    /// PKI directory of a server, which signs the nodes' certificates
    #[arg(long, value_name = "DIR")]
    pki_dir: PathBuf,
    /// Directory for the nodes' data directories
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Comma-separated URLs of the API servers
    #[arg(long, value_name = "URL", value_delimiter = ',', required = true)]
    server: Vec<String>,
    /// Number of the first node
    #[arg(long, value_name = "N")]
    first: u16,
    /// Number of the last node
    #[arg(long, value_name = "N")]
    last: u16,
}

/// Prints `ready` when all nodes have registered, and runs until an agent fails.
pub async fn run(args: AgentsArgs) -> Result<(), Failure> {
    tracing_subscriber::fmt().with_env_filter("warn").with_ansi(false).with_writer(std::io::stderr).init();
    let (_, open_files) = getrlimit(Resource::RLIMIT_NOFILE).map_err(Failure::failed)?;
    setrlimit(Resource::RLIMIT_NOFILE, open_files, open_files).map_err(Failure::failed)?;
    LocalSet::new().run_until(run_agents(&args)).await
}

async fn run_agents(args: &AgentsArgs) -> Result<(), Failure> {
    let (mut agents, mut registering) = (JoinSet::new(), Vec::new());
    for number in args.first..=args.last {
        let (ready, registered) = oneshot::channel();
        let config = config(args, number, ready)?;
        agents.spawn_local(poll_certificate(config.client.clone(), config.shared_client.clone()));
        agents.spawn_local(Box::pin(agent::run(config, std::future::pending())).map_err(Failure::failed));
        registering.push(registered);
        let is_batch_full = registering.len() == REGISTER_AT_ONCE || number == args.last;
        if is_batch_full && futures::future::try_join_all(registering.drain(..)).await.is_err() {
            break;
        }
        if number == args.last {
            println!("ready");
        }
    }
    agents.join_next().await.transpose().map_err(Failure::failed)?.unwrap_or(Ok(()))
}

fn config(args: &AgentsArgs, number: u16, ready: oneshot::Sender<()>) -> Result<agent::Config, Failure> {
    let name = format!("node-{number}");
    let data_dir = args.data_dir.join(&name);
    let mut servers = args.server.clone();
    servers.shuffle(&mut rand::rng());
    let kubeconfig =
        ensure_node(&MemberFiles::at(&args.pki_dir), &Node::Named(&name), &servers[0], chrono::Utc::now())?;
    let client = client::Config::from_kubeconfig(kubeconfig).map_err(Failure::failed)?;
    let (program, roots, mirrors, authorities, logins) = Default::default();
    Ok(agent::Config {
        // With a source, each client would read its kubeconfig every second.
        client: client::Config { servers, source: None, ..client },
        nodes: vec![name],
        images: images::Settings { folder: data_dir.join("images"), program, roots, mirrors, authorities, logins },
        data_dir,
        runtime: agent::RuntimeKind::SimulatedWithTraffic,
        node_ip: Some(Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + u32::from(number)).into()),
        is_joined: true,
        network: agent::network::Options::default(),
        dns: agent::dns::Settings { program: PathBuf::new(), resolv_conf: PathBuf::new(), loopback: false },
        containers: agent::runtime::Settings::DEFAULT,
        log_spool_bytes: None,
        needs_overlay: false,
        max_pods: 110,
        expire_after_seconds: 0,
        reserved: Vec::new(),
        thresholds: Vec::new(),
        descriptions: Vec::new(),
        health_check: None,
        runtime_program: PathBuf::new(),
        checkpoint_interval: Duration::from_secs(60),
        version: api::release::git_version(),
        end_containers: false,
        is_embedded: false,
        lease_failed: Default::default(),
        shared_client: Default::default(),
        metrics: Default::default(),
        ready: Some(ready),
    })
}

/// Checks the node's certificate as `raftsman agent` does: on a separate connection until the agent has started.
async fn poll_certificate(config: client::Config, shared_client: Arc<OnceLock<Client>>) -> Result<(), Failure> {
    const RETRY_SECONDS: u64 = 3;
    let Identity::Certificate { certificate, .. } = &config.identity else {
        return Err(Failure::failed("the node's kubeconfig has no certificate"));
    };
    let certificate = String::from_utf8_lossy(certificate);
    loop {
        let client = shared_client.get().cloned().map_or_else(|| Client::connect(&config), Ok)?;
        let response = client.check_certificate(&certificate).await;
        drop(client);
        let seconds = response.map_or(RETRY_SECONDS, |response| response.poll_seconds.clamp(1, 60) as u64);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}
