//! A temporary cluster of child processes on loopback. The process NAME has its data in `DIR/NAME`, and its output in
//! `DIR/NAME.out` and `DIR/NAME.log`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use client::Client;
use data_dir::member::MemberFiles;
use exit_code::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::signal::unix::{SignalKind, signal};
use tonic::transport::Channel;

use super::{memory, rival};

/// A node has about five connections to three servers, and more during a failover.
const AGENTS_PER_PROCESS: u16 = 500;
const TIMEOUT: Duration = Duration::from_secs(300);
const REPORT_EVERY: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Args)]
pub struct ClusterArgs {
    /// Directory in which the cluster's own directory is created [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Directory for the data of separate agents; use a tmpfs, because 500 of them share a thread [default: --dir]
    #[arg(long, value_name = "DIR")]
    agent_dir: Option<PathBuf>,
    /// Keep the cluster's data and logs
    #[arg(long)]
    keep: bool,
    /// Executable of the servers, such as that of another release [default: this one]
    #[arg(long, value_name = "FILE")]
    server_binary: Option<PathBuf>,
    /// Executable of the agents, such as that of another release [default: this one]
    #[arg(long, value_name = "FILE")]
    agent_binary: Option<PathBuf>,
    /// Additional flag for the servers, such as --server-flag=--history-max-size=1Mi (repeatable)
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    server_flag: Vec<String>,
}

/// Drops the benchmark when a signal arrives, which removes its cluster.
pub async fn until_signal(benchmark: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let listen = |kind| signal(kind).map_err(Failure::failed);
    let mut signals = [listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?];
    let [interrupt, terminate] = &mut signals;
    tokio::select! {
        result = benchmark => return result,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Err(Failure::Exit(130, "interrupted".into()))
}

/// A server's name and listen addresses.
struct Server {
    name: String,
    api: String,
    store: String,
    peer: String,
    metrics: String,
}

pub struct Cluster {
    args: ClusterArgs,
    program: PathBuf,
    dir: PathBuf,
    /// Within `--agent-dir`.
    agent_dir: Option<PathBuf>,
    servers: Vec<Server>,
    processes: BTreeMap<String, Child>,
}

impl Cluster {
    /// Starts a cluster without nodes for the duration of `benchmark`. If that fails, the end of each log is printed.
    pub async fn with<T>(
        args: &ClusterArgs,
        servers: usize,
        benchmark: impl AsyncFnOnce(&mut Cluster) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
        let name = format!("raftsman-bench-{}", super::objects::new_run());
        let (dir, agent_dir) = (dir.join(&name), args.agent_dir.as_ref().map(|dir| dir.join(name + "-agents")));
        let dir = std::path::absolute(dir).map_err(Failure::failed)?;
        let program = std::env::current_exe().map_err(Failure::failed)?;
        agent_dir.iter().chain([&dir]).try_for_each(|dir| data_dir::files::make_private_folder(dir))?;
        let mut cluster =
            Cluster { args: args.clone(), program, dir, agent_dir, servers: Vec::new(), processes: BTreeMap::new() };
        let result = async {
            for _ in 0..servers {
                cluster.add_server().await?;
            }
            let measured = benchmark(&mut cluster).await?;
            cluster.check_alive().map(|()| measured)
        };
        result.await.inspect_err(|_| cluster.print_logs())
    }

    async fn add_server(&mut self) -> Result<(), Failure> {
        let addresses: Vec<String> = rival::free_ports().take(4).map(|port| format!("127.0.0.1:{port}")).collect();
        let [api, store, peer, metrics] = addresses.try_into().map_err(|_| Failure::failed("no port is free"))?;
        let number = self.servers.len();
        self.servers.push(Server { name: format!("server-{number}"), api, store, peer, metrics });
        self.start_servers(&[number]).await?;
        let votes = async |cluster: &Cluster| Ok(cluster.metrics(number).await?.get("etcd_server_is_learner")? < 1.0);
        self.wait_for("a new server to become a voter", votes).await
    }

    pub async fn start_servers(&mut self, numbers: &[usize]) -> Result<(), Failure> {
        for &number in numbers {
            let Server { name, api, store, peer, metrics } = &self.servers[number];
            let mut command = command(self.args.server_binary.as_ref().unwrap_or(&self.program));
            command.args(["server", "--name", name, "--advertise-address=127.0.0.1", "--allow-simulated-nodes"]);
            command.args(["--listen-api", api, "--listen-client", store, "--listen-peer", peer]);
            command.args(["--listen-metrics", metrics]).args(&self.args.server_flag);
            match number {
                0 => command.arg("--init"),
                _ => command.args(["--join", &self.urls()[0], "--token-file"]).arg(self.server_file("server.token")),
            };
            command.arg("--data-dir").arg(self.dir.join(name));
            self.spawn(name.clone(), command)?;
        }
        self.wait_until_ready().await
    }

    /// Sends SIGKILL.
    pub fn kill_server(&mut self, number: usize) -> Result<(), Failure> {
        self.check_alive()?;
        self.processes.remove(&self.servers[number].name).iter_mut().for_each(kill);
        Ok(())
    }

    /// Starts nodes that each have their own agent, and make the requests of real nodes.
    pub async fn start_separate_agents(&mut self, nodes: u16) -> Result<(), Failure> {
        for first in (0..nodes).step_by(AGENTS_PER_PROCESS.into()) {
            let last = first.saturating_add(AGENTS_PER_PROCESS).min(nodes) - 1;
            let mut command = self.agent_command();
            command.args(["bench", "agents", &format!("--first={first}"), &format!("--last={last}")]);
            command.args(["--server", &self.urls().join(","), "--pki-dir"]).arg(self.server_file("pki"));
            // Otherwise each agent loads all of the system's CAs, for image pulls.
            command.env("SSL_CERT_FILE", self.server_file("pki/ca.crt")).env_remove("SSL_CERT_DIR");
            let name = format!("agents-{first}");
            command.arg("--data-dir").arg(self.agent_dir.as_ref().unwrap_or(&self.dir).join(&name));
            self.spawn(name, command)?;
        }
        self.wait_until_ready().await
    }

    /// Starts nodes that share one agent, which only renews Leases and reports statuses.
    pub async fn start_shared_agent(&mut self, nodes: u16) -> Result<(), Failure> {
        let (files, node) = (MemberFiles::at(&self.server_file("pki")), data_dir::cluster::Node::Simulated);
        let kubeconfig = data_dir::cluster::ensure_node(&files, &node, &self.urls()[0], chrono::Utc::now())?;
        let mut command = self.agent_command();
        command.args(["agent", "--runtime=simulated", "--node-name=node", "--max-pods=1000"]);
        command.args([&format!("--nodes={nodes}"), "--kubeconfig"]).arg(kubeconfig);
        command.arg("--data-dir").arg(self.dir.join("agent"));
        self.spawn("agent".into(), command)?;
        self.wait_until_ready().await
    }

    fn agent_command(&self) -> Command {
        command(self.args.agent_binary.as_ref().unwrap_or(&self.program))
    }

    fn spawn(&mut self, name: String, mut command: Command) -> Result<(), Failure> {
        let data = self.dir.join(&name);
        let out = File::create(data.with_extension("out")).map_err(Failure::failed)?;
        let log =
            File::options().create(true).append(true).open(data.with_extension("log")).map_err(Failure::failed)?;
        let child = command.stdout(out).stderr(log).spawn();
        let failed = |error| Failure::Failed(format!("cannot run {}: {error}", command.get_program().display()));
        self.processes.insert(name, child.map_err(failed)?);
        Ok(())
    }

    fn output(&self, name: &str, extension: &str) -> String {
        fs::read_to_string(self.dir.join(name).with_extension(extension)).unwrap_or_default()
    }

    async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        self.wait_for("the processes to start", async |cluster| {
            let is_ready = |name: &String| cluster.output(name, "out").lines().any(|line| line.starts_with("ready"));
            Ok(cluster.processes.keys().all(is_ready))
        })
        .await
    }

    /// Polls until `is_done`. Its errors are retried, because a failover causes some.
    pub async fn wait_for(
        &mut self,
        what: &str,
        mut is_done: impl AsyncFnMut(&Cluster) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let (deadline, mut reported) = (Instant::now() + TIMEOUT, Instant::now());
        loop {
            self.check_alive()?;
            let begun = Instant::now();
            let result = tokio::time::timeout(2 * REPORT_EVERY, is_done(self)).await;
            match result.unwrap_or_else(|elapsed| Err(Failure::failed(elapsed))) {
                Ok(true) => return Ok(()),
                // An expensive check is repeated less often, so that it adds little load.
                result if begun < deadline => {
                    if reported.elapsed() >= REPORT_EVERY {
                        reported = Instant::now();
                        let cause = result.err().map(|error| format!(": {error}")).unwrap_or_default();
                        eprintln!("still waiting for {what}{cause}");
                    }
                    let pause = (10 * begun.elapsed()).clamp(Duration::from_millis(50), Duration::from_secs(2));
                    tokio::time::sleep(pause).await;
                }
                Ok(false) => return Err(Failure::Failed(format!("timed out waiting for {what}"))),
                Err(error) => return Err(error.and(&format!("timed out waiting for {what}"))),
            }
        }
    }

    fn check_alive(&mut self) -> Result<(), Failure> {
        for (name, child) in &mut self.processes {
            if let Some(status) = child.try_wait().map_err(Failure::failed)? {
                return Err(Failure::Failed(format!("{name} ended unexpectedly ({status})")));
            }
        }
        Ok(())
    }

    fn print_logs(&self) {
        for name in self.processes.keys() {
            let log = self.output(name, "log");
            log.lines().skip(log.lines().count().saturating_sub(8)).for_each(|line| eprintln!("{name}: {line}"));
        }
    }

    fn server_file(&self, path: &str) -> PathBuf {
        self.dir.join(&self.servers[0].name).join(path)
    }

    fn urls(&self) -> Vec<String> {
        self.servers.iter().map(|server| format!("https://{}", server.api)).collect()
    }

    /// A new client with the admin's credentials.
    pub fn client(&self) -> Result<Client, Failure> {
        let config = client::Config::from_kubeconfig(self.server_file("admin.kubeconfig")).map_err(Failure::failed)?;
        Ok(Client::connect(&client::Config { servers: self.urls(), ..config })?)
    }

    /// A connection to the store of a running server.
    pub async fn store(&self) -> Result<Channel, Failure> {
        let server = self.servers.iter().find(|server| self.processes.contains_key(&server.name));
        let server = server.ok_or_else(|| Failure::failed("no server is running"))?;
        rival::connect_to_store(&self.server_file("pki"), format!("https://{}", server.store)).await
    }

    /// Runs a client command as the admin, and returns its output.
    pub async fn cli(&self, args: &[&str]) -> Result<String, Failure> {
        let mut command = tokio::process::Command::from(command(&self.program));
        command.env("KUBECONFIG", self.server_file("admin.kubeconfig")).env("XDG_CACHE_HOME", self.dir.join("cache"));
        let output = command.args(args).kill_on_drop(true).output().await.map_err(Failure::failed)?;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            return Err(Failure::Failed(format!("`{}` failed: {}", args.join(" "), error.trim())));
        }
        String::from_utf8(output.stdout).map_err(Failure::failed)
    }

    pub async fn metrics(&self, number: usize) -> Result<Metrics, Failure> {
        let (Server { name, metrics, .. }, mut text) = (&self.servers[number], String::new());
        let scrape = async {
            let mut stream = tokio::net::TcpStream::connect(metrics).await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
            stream.read_to_string(&mut text).await
        };
        scrape.await.map_err(|error| Failure::Failed(format!("cannot read the metrics of {name}: {error}")))?;
        Ok(Metrics(text))
    }

    /// Read from `/proc`, because a scrape costs the server CPU time.
    pub fn usage(&self, number: usize) -> Result<Usage, Failure> {
        let name = &self.servers[number].name;
        let usage = self.processes.get(name).and_then(|child| {
            Some(Usage {
                at: Instant::now(),
                cpu: memory::cpu_time(child.id())?,
                resident_bytes: memory::of_process(child.id(), "VmRSS:")?,
                peak_bytes: memory::of_process(child.id(), "VmHWM:")?,
            })
        });
        usage.ok_or_else(|| Failure::Failed(format!("{name} is not running")))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes.values_mut().for_each(kill);
        for dir in self.agent_dir.iter().chain([&self.dir]) {
            if self.args.keep {
                eprintln!("the cluster's data and logs are in {}", dir.display());
            } else if let Err(error) = fs::remove_dir_all(dir) {
                eprintln!("cannot remove {}: {error}", dir.display());
            }
        }
    }
}

fn kill(child: &mut Child) {
    // It may have exited already.
    let _ = child.kill().and_then(|()| child.wait());
}

/// Without the caller's settings, which could point it to another cluster or bucket.
fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RAFTSMAN_")) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    command
}

/// What a server has used since its start.
pub struct Usage {
    pub at: Instant,
    pub cpu: Duration,
    pub resident_bytes: u64,
    pub peak_bytes: u64,
}

impl Usage {
    pub fn resident_mb(&self) -> u64 {
        self.resident_bytes / 1_000_000
    }

    pub fn peak_mb(&self) -> u64 {
        self.peak_bytes / 1_000_000
    }

    /// The CPU time and the elapsed time since `earlier`, in seconds.
    pub fn since(&self, earlier: &Usage) -> (f64, f64) {
        (self.cpu.saturating_sub(earlier.cpu).as_secs_f64(), (self.at - earlier.at).as_secs_f64())
    }
}

/// One scrape of a server.
pub struct Metrics(String);

impl Metrics {
    pub fn get(&self, series: &str) -> Result<f64, Failure> {
        let value = self.0.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
        value.ok_or_else(|| Failure::Failed(format!("the server has no metric {series}")))
    }

    pub fn objects(&self, group: &str, resource: &str) -> Result<f64, Failure> {
        self.get(&format!("apiserver_resource_objects{{group={group:?},resource={resource:?}}}"))
    }
}
