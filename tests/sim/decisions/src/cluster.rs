//! The product's components in one runtime: an API server, two servers with controllers and a scheduler, and the agents.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::types::Capacity;
use apiserver::Inside;
use client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rcgen::{CertificateParams, DnType, KeyPair};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use transport::Line;
use transport::line::Here;

use crate::network::Connection;
use crate::plan::{Plan, USERS};
use crate::store::Store;

/// The controllers and the scheduler of one server. Each has its own informers, which lag independently.
pub struct Server {
    pub controllers: Connection,
    pub scheduler: Connection,
    is_preferred: watch::Sender<bool>,
    stop: CancellationToken,
}

pub struct Agent {
    pub connection: Connection,
    cpus: i64,
    data_dir: PathBuf,
    stop: CancellationToken,
}

pub struct Cluster {
    /// The administrator's client. No fault affects it, or those of the users.
    pub client: Client,
    pub users: [Client; USERS.len()],
    /// The first is the leader, or is about to be.
    pub servers: Vec<Server>,
    pub agents: Vec<Agent>,
    api: Here,
    latency: Duration,
    directory: PathBuf,
    rng: StdRng,
}

pub fn node_name(index: usize) -> String {
    format!("n{index}")
}

async fn start_api_server(store: &Store) -> Inside {
    // A Job with a checkpoint is accepted only if some server stores files. Simulated nodes never upload any.
    let holder = r#"{"name": "simulated", "url": "", "location": "simulated", "member": false, "expires": 9999999999}"#;
    store.put("/registry/raftsman.io/file-stores/simulated", holder);
    let (ready, is_ready) = oneshot::channel();
    let endpoints = vec!["http://127.0.0.1:1".to_owned()];
    let config = apiserver::Config {
        store: apiserver::StoreEndpoint { endpoints, home: Some(store.line()), ..Default::default() },
        insecure_admin: true,
        ready: Some(ready),
        ..Default::default()
    };
    // It needs a port, but the runtime never polls it.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a loopback port is free");
    tokio::task::spawn_local(async move {
        apiserver::run(config, listener, std::future::pending()).await.expect("the API server runs");
    });
    is_ready.await.expect("the API server starts").inside
}

/// A certificate in PEM, for a user who may do everything. A server in the same process does not ask who has signed it.
fn certificate(user: &str) -> Vec<u8> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, user);
    params.distinguished_name.push(DnType::OrganizationName, "system:masters");
    let signed = KeyPair::generate().and_then(|key| params.self_signed(&key));
    signed.expect("the parameters are valid").pem().into_bytes()
}

/// Without a user, calls are made with the server's own identity.
fn line(server: &Inside, user: Option<&str>) -> Here {
    match server.line(user.map(certificate).as_deref()) {
        Some(Line::Here(api)) => api,
        _ => unreachable!("the server is in this process"),
    }
}

fn connect(connection: &Connection) -> Client {
    Client::connect(&connection.config()).expect("the configuration is valid")
}

impl Cluster {
    /// The agents keep their state below `directory`.
    pub async fn start(plan: &Plan, store: &Store, directory: &Path) -> Cluster {
        let server = start_api_server(store).await;
        let connect_as = |user| connect(&Connection::new(line(&server, user), Duration::ZERO, 0));
        let mut cluster = Cluster {
            client: connect_as(None),
            users: USERS.map(|user| connect_as(Some(user))),
            servers: Vec::new(),
            agents: Vec::new(),
            api: line(&server, None),
            latency: Duration::from_millis(plan.latency_ms),
            directory: directory.to_owned(),
            rng: StdRng::seed_from_u64(plan.seed),
        };
        cluster.add_server();
        for (index, cpus) in plan.node_cpus.iter().enumerate() {
            let data_dir = cluster.new_data_dir();
            let agent = cluster.start_agent(index, *cpus, data_dir);
            cluster.agents.push(agent);
        }
        cluster
    }

    fn new_connection(&mut self) -> Connection {
        Connection::new(self.api.clone(), self.latency, self.rng.random())
    }

    fn new_data_dir(&mut self) -> PathBuf {
        self.directory.join(format!("{:016x}", self.rng.random::<u64>()))
    }

    /// The first server is preferred as the leader, and a later one stands by.
    pub fn add_server(&mut self) {
        let server = Server {
            controllers: self.new_connection(),
            scheduler: self.new_connection(),
            is_preferred: watch::Sender::new(self.servers.is_empty()),
            stop: CancellationToken::new(),
        };
        let holder = format!("server-{:08x}", self.rng.random::<u32>());
        let link = scheduler::Link::default();
        let controllers = controllers::Config {
            client: connect(&server.controllers),
            holder: holder.clone(),
            prefer: server.is_preferred.subscribe(),
            root_ca: String::new(),
            link: link.clone(),
            metrics: Default::default(),
            node_grace: controllers::node::GRACE,
            ready: None,
        };
        let scheduler = scheduler::Config {
            client: connect(&server.scheduler),
            holder,
            prefer: server.is_preferred.subscribe(),
            mode: scheduler::Mode::Member(scheduler::Settings::default()),
            link,
            metrics: Default::default(),
            ready: None,
        };
        tokio::task::spawn_local(controllers::run(controllers, server.stop.clone().cancelled_owned()));
        tokio::task::spawn_local(scheduler::run(scheduler, server.stop.clone().cancelled_owned()));
        self.servers.push(server);
    }

    /// The standby takes the leader locks, as after a change of the Raft leader.
    pub fn hand_over(&mut self) {
        self.servers.rotate_left(1);
        for (index, server) in self.servers.iter().enumerate() {
            server.is_preferred.send_replace(index == 0);
        }
    }

    /// The standby takes over when the leader's locks expire. A new server stands by.
    pub fn crash_leader(&mut self) {
        let leader = self.servers.remove(0);
        for connection in [&leader.controllers, &leader.scheduler] {
            connection.change(|conditions| conditions.is_cut = true);
        }
        leader.stop.cancel();
        self.add_server();
    }

    pub fn stop_agent(&self, index: usize) {
        self.agents[index].connection.change(|conditions| conditions.is_cut = true);
        self.agents[index].stop.cancel();
    }

    /// Starts a stopped agent again. On a new machine it has lost its directory.
    pub fn restart_agent(&mut self, index: usize, is_new_machine: bool) {
        let data_dir = if is_new_machine { self.new_data_dir() } else { self.agents[index].data_dir.clone() };
        self.agents[index] = self.start_agent(index, self.agents[index].cpus, data_dir);
    }

    fn start_agent(&mut self, index: usize, cpus: i64, data_dir: PathBuf) -> Agent {
        const MAX_PODS: u32 = 110;
        let connection = self.new_connection();
        let reserved_millis = Capacity::simulated(MAX_PODS).cpu_millis - cpus * 1000;
        let config = agent::Config {
            client: connection.config(),
            nodes: vec![node_name(index)],
            images: images::Settings {
                folder: data_dir.join("images"),
                program: PathBuf::new(),
                roots: Default::default(),
                mirrors: Default::default(),
                authorities: Default::default(),
                logins: Default::default(),
            },
            data_dir: data_dir.clone(),
            runtime: agent::RuntimeKind::Simulated,
            node_ip: Some(Ipv4Addr::new(127, 1, 0, index as u8 + 1).into()),
            is_joined: true,
            network: agent::network::Options::default(),
            dns: agent::dns::Settings { program: PathBuf::new(), resolv_conf: PathBuf::new(), loopback: false },
            containers: agent::runtime::Settings::DEFAULT,
            log_spool_bytes: None,
            needs_overlay: false,
            max_pods: MAX_PODS,
            expire_after_seconds: 0,
            reserved: vec![Capacity { cpu_millis: reserved_millis, ..Capacity::default() }],
            thresholds: Vec::new(),
            descriptions: Vec::new(),
            health_check: None,
            runtime_program: PathBuf::new(),
            checkpoint_interval: Duration::from_secs(60),
            version: api::release::git_version(),
            end_containers: false,
            // It then looks for no other servers.
            is_embedded: true,
            lease_failed: Default::default(),
            shared_client: Default::default(),
            metrics: Default::default(),
            ready: None,
        };
        let stop = CancellationToken::new();
        let running = Box::pin(agent::run(config, stop.clone().cancelled_owned()));
        tokio::task::spawn_local(async move { running.await.expect("the agent runs") });
        Agent { connection, cpus, data_dir, stop }
    }
}
