//! The running cluster. Servers and agents use `--init` and `--join`, and members of a bare store use `pki create`.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::thread::sleep;
use std::time::Duration;

use tests::cluster::Client;
use tests::process::{Ran, binary};
use tests::sim;

use crate::endpoints::{Endpoints, Node, Server};
use crate::host::{Host, Role};
use crate::observe::LOG_FILTER;
use crate::plan::{NODES_SERVER, Settings, Victim};
use crate::record::{Event, Journal};
use crate::workload::contention::{GIB_PER_CPU, NODES};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long after the last fault a daemon may take to be ready, or a command to succeed.
pub const RECOVERY: Duration = Duration::from_secs(90);

/// The cluster did not recover. The journal has the details.
pub struct Stuck;

pub struct Cluster {
    pub settings: Settings,
    pub root: PathBuf,
    pub journal: Journal,
    pub endpoints: Endpoints,
    pub holds_version: AtomicBool,
    /// The servers, their spares, and the nodes.
    hosts: Vec<Mutex<Host>>,
    server_token: OnceLock<String>,
    deadline: Duration,
}

/// Polls, and returns whether the condition became true in time.
pub fn wait_until(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let deadline = sim::now() + limit;
    while !holds() {
        if sim::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
    true
}

pub fn raftsman(line: &str) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(line.split_whitespace()).env("TOKIO_WORKER_THREADS", "1"))
}

impl Cluster {
    pub fn new(settings: Settings) -> Cluster {
        let (root, journal) = (tempfile::tempdir().expect("a directory can be created").keep(), Journal::default());
        let servers = ('a'..).take(2 * settings.servers - 1).map(String::from);
        let names = servers.chain((1..=settings.nodes).map(|number| format!("n{number}")));
        let host = |(name, number)| Mutex::new(Host::new(&root, name, format!("127.0.1.{number}"), journal.clone()));
        Cluster {
            hosts: names.zip(1..).map(host).collect(),
            holds_version: settings.upgrade_at.is_some().into(),
            deadline: sim::now() + settings.duration + RECOVERY,
            endpoints: Endpoints::default(),
            server_token: OnceLock::new(),
            settings,
            root,
            journal,
        }
    }

    pub fn host(&self, index: usize) -> MutexGuard<'_, Host> {
        self.hosts[index].lock().expect("a panic ends the process")
    }

    pub fn all(&self) -> std::ops::Range<usize> {
        0..self.hosts.len()
    }

    pub fn with_role(&self, roles: &[Role]) -> Vec<usize> {
        self.all().filter(|index| roles.contains(&self.host(*index).role)).collect()
    }

    pub fn members(&self) -> Vec<usize> {
        self.with_role(&[Role::Server, Role::Leaving])
    }

    /// A comma-separated list.
    pub fn list(&self, hosts: &[usize], item: impl Fn(&Host) -> String) -> String {
        hosts.iter().map(|index| item(&self.host(*index))).collect::<Vec<_>>().join(",")
    }

    /// Records a fault that has taken effect.
    pub fn record(&self, kind: &'static str, hosts: &[usize], detail: &str) {
        let detail = format!("{} {detail}", self.list(hosts, |host| host.name.clone()));
        self.journal.add(Event::Fault { kind, detail });
    }

    /// Keeps the daemons running until all hosts are retired.
    pub fn supervise(&self) {
        let mut env = vec![
            ("RAFTSMAN_MAX_CLUSTER_VERSION", proto::BASELINE_CLUSTER_VERSION.to_string()),
            ("RAFTSMAN_POD_NETWORK", "false".to_owned()),
            ("RAFTSMAN_NODE_GRACE", "20".to_owned()),
            ("RAFTSMAN_DEFAULT_UNREACHABLE_TOLERATION", "20".to_owned()),
            ("RAFTSMAN_JOIN_TIMEOUT", "10m".to_owned()),
            ("RAFTSMAN_SNAPSHOT_COUNT", self.settings.snapshot_count.to_string()),
            ("TOKIO_WORKER_THREADS", self.settings.worker_threads.to_string()),
            ("RUST_LOG", format!("{LOG_FILTER},openraft::core::sm::worker=info")),
        ];
        let lifetime = self.settings.certificate_lifetime;
        env.extend(lifetime.map(|time| ("RAFTSMAN_CERTIFICATE_LIFETIME", format!("{}s", time.as_secs()))));
        while self.with_role(&[Role::Retired]).len() < self.hosts.len() {
            for index in self.all() {
                let mut host = self.host(index);
                host.supervise(if self.holds_version.load(Ordering::SeqCst) { &env } else { &env[1..] });
            }
            sleep(POLL_INTERVAL);
        }
    }

    pub fn start(&self) -> Result<(), Stuck> {
        self.all().for_each(|index| self.host(index).machine().mount_disk());
        let founders: Vec<usize> = (0..self.settings.servers).collect();
        if self.settings.nodes == 0 {
            let flags =
                self.list(&Vec::from_iter(self.all()), |host| format!("--server {}={}", host.name, host.address));
            raftsman(&format!("pki create --out {}/pki {}", self.root.display(), flags.replace(',', " "))).ok();
            let flags = self.initial_cluster(&founders);
            founders.iter().for_each(|index| self.launch(*index, Role::Server, &flags));
            return self.wait_all_ready();
        }
        self.launch(0, Role::Server, "--init");
        self.wait_ready(0)?;
        let create = format!("join-token create --type server --uses 0 {}", self.api_flags(0));
        self.server_token.get_or_init(|| raftsman(&create).ok());
        founders[1..].iter().try_for_each(|index| self.join(*index))?;
        let token = std::fs::read_to_string(self.host(0).data_dir.join("agent.token")).expect("--init writes it");
        // An agent uses a random one of these, and learns of the others.
        let shares_server = self.settings.endless.is_some_and(|fault| fault.victim == Victim::NodesServer);
        let configured = if shares_server { vec![NODES_SERVER] } else { founders };
        let flags = format!("--join {} --token {token}", self.list(&configured, |host| host.url(6443)));
        self.all().rev().take(self.settings.nodes).for_each(|index| self.launch(index, Role::Node, &flags));
        self.wait_all_ready()
    }

    /// Has the supervisor run the host's daemon with these additional flags.
    pub fn launch(&self, index: usize, role: Role, flags: &str) {
        let pki = self.server(index).pki_dir.display().to_string();
        let mut host = self.host(index);
        let (name, ip) = (&host.name, &host.address);
        let line = match role {
            Role::Node if self.settings.queues.is_some() => {
                let (.., cpus) = NODES.iter().find(|node| node.0 == name).expect("the table has every node");
                // A simulated node has 64 CPUs and 256 GiB.
                let reserve = format!("cpu={},memory={}Gi", 64 - cpus, 256 - GIB_PER_CPU * cpus);
                format!("agent --runtime simulated --node-name {name} --node-ip {ip} --reserve {reserve}")
            }
            Role::Node => {
                // One node stops its Pods instead of freezing them, as a rootless one does.
                let timeout = if name == "n2" { "0" } else { "12h" };
                format!("agent --runtime simulated --node-name {name} --node-ip {ip} --freeze-timeout {timeout}")
            }
            _ if self.settings.nodes > 0 => {
                format!("server --name {name} --advertise-address {ip}")
            }
            _ => format!("store --name {name} --pki-dir {pki} --listen-client {ip}:2379 --listen-peer {ip}:2380"),
        };
        host.args = line.split(' ').chain(flags.split_whitespace()).map(str::to_owned).collect();
        (host.role, host.reads_faults) = (role, role == Role::Node && self.settings.has_node_faults);
    }

    /// Makes a spare host a member.
    pub fn join(&self, index: usize) -> Result<(), Stuck> {
        let flags = if let Some(token) = self.server_token.get() {
            format!("--join {} --token {token}", self.list(&self.members(), |host| host.url(6443)))
        } else {
            let add = self.list(&[index], |host| format!("member add {} --peer-url {}", host.name, host.url(2380)));
            self.operate(&["already exists", "not enough started members"], |via| {
                format!("{add} {}", self.store_flags(via))
            })?;
            self.initial_cluster(&[self.members(), vec![index]].concat()) + " --initial-cluster-state existing"
        };
        self.launch(index, Role::Joining, &flags);
        self.wait_ready(index)?;
        self.host(index).role = Role::Server;
        self.publish();
        Ok(())
    }

    pub fn retire(&self, index: usize) {
        let mut host = self.host(index);
        host.kill();
        host.role = Role::Retired;
    }

    pub fn wait_ready(&self, index: usize) -> Result<(), Stuck> {
        self.wait_ready_within(index, self.deadline.saturating_sub(sim::now()))
    }

    pub fn wait_ready_within(&self, index: usize, limit: Duration) -> Result<(), Stuck> {
        if wait_until(limit, || self.host(index).is_ready()) {
            return Ok(());
        }
        let host = self.host(index);
        host.report(format!("does not become ready: {}", host.log().lines().last().unwrap_or_default()));
        Err(Stuck)
    }

    pub fn wait_all_ready(&self) -> Result<(), Stuck> {
        self.wait_ready_except(&[])
    }

    pub fn wait_ready_except(&self, faulty: &[usize]) -> Result<(), Stuck> {
        self.publish();
        self.all()
            .filter(|index| self.host(*index).is_in_use() && !faulty.contains(index))
            .try_for_each(|index| self.wait_ready(index))
    }

    /// Runs a command through each member in turn until it succeeds, or until an error in `done` shows that an earlier
    /// attempt did.
    pub fn operate(&self, done: &[&str], line: impl Fn(usize) -> String) -> Result<(), Stuck> {
        for via in self.members().into_iter().cycle() {
            let ran = raftsman(&line(via));
            if ran.code == Some(0) || done.iter().any(|done| ran.stderr.contains(done)) {
                return Ok(());
            }
            if sim::now() > self.deadline {
                self.host(via).report(format!("a command keeps failing: {ran}"));
                break;
            }
            sleep(Duration::from_secs(1));
        }
        Err(Stuck)
    }

    pub fn initial_cluster(&self, members: &[usize]) -> String {
        format!("--initial-cluster {}", self.list(members, |host| format!("{}={}", host.name, host.url(2380))))
    }

    pub fn store_flags(&self, index: usize) -> String {
        let server = self.server(index);
        format!("--store-endpoints {} --pki-dir {}", server.store_url, server.pki_dir.display())
    }

    pub fn api_flags(&self, index: usize) -> String {
        format!("--kubeconfig {}", self.server(index).admin.kubeconfig())
    }

    pub fn server(&self, index: usize) -> Server {
        let host = self.host(index);
        let (name, data_dir) = (host.name.clone(), host.data_dir.clone());
        Server {
            admin: Client::at(&data_dir, "default"),
            store_url: host.url(2379),
            pki_dir: if self.settings.nodes > 0 { data_dir.join("pki") } else { self.root.join("pki").join(&name) },
            log: host.log_path(),
            name,
            data_dir,
        }
    }

    /// Updates the endpoints.
    pub fn publish(&self) {
        let describe = |hosts: Vec<usize>| hosts.into_iter().map(|index| self.server(index));
        let node = |Server { name, log, .. }| Node { name, log };
        let nodes = describe(self.all().skip(self.hosts.len() - self.settings.nodes).collect()).map(node).collect();
        self.endpoints.set(describe(self.members()).collect(), nodes);
    }
}
