//! A cluster that grows as a user's does: `server --init`, `server --join` and `agent --join`, as real processes.
//!
//! Each machine gets an address of its own when its name is first used, on loopback or in a network namespace, and keeps the
//! standard ports. Its data directory and its log are named after it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;

use crate::cluster::{Client, Daemon};
use crate::netns::Network;
use crate::patience::{eventually, seconds};
use crate::process::{Ran, binary};
use crate::turn::{HEAVY, LIGHT, Turn};

/// What to start.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Puts each machine into a network namespace, where it detects its own address. Only then is the Pod network on.
    pub network: bool,
    /// With `network`: the most machines.
    pub machines: usize,
    pub server_flags: Vec<String>,
    pub agent_flags: Vec<String>,
    /// The environment of every daemon.
    pub env: Vec<(String, String)>,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup { network: false, machines: 8, server_flags: Vec::new(), agent_flags: Vec::new(), env: Vec::new() }
    }
}

struct Process {
    /// As given to [`Team::launch`].
    args: Vec<String>,
    daemon: Daemon,
    /// The length of the log before this start.
    log_start: usize,
    /// It has become ready, and the test has not ended it.
    serves: bool,
}

pub struct Team {
    setup: Setup,
    /// The first three numbers of all addresses.
    net: String,
    /// The machines, in the order of their addresses.
    names: RefCell<Vec<String>>,
    processes: BTreeMap<String, Process>,
    network: Option<Network>,
    _claim: Option<TcpListener>,
    _turn: Arc<Turn>,
    // Dropped last.
    folder: TempDir,
}

impl Team {
    /// A cluster of one server, `a`.
    pub fn start() -> Team {
        Team::start_with(Setup::default())
    }

    pub fn start_with(setup: Setup) -> Team {
        let mut team = Team::prepare(setup);
        team.init("a", &[]);
        team
    }

    /// Addresses only; no process yet.
    pub fn prepare(setup: Setup) -> Team {
        let turn = if setup.network { HEAVY.take() } else { LIGHT.take() };
        let network = setup.network.then(|| Network::new(setup.machines));
        let (net, claim) = match &network {
            Some(network) => (network.net().to_owned(), None),
            None => {
                let (net, claim) = crate::members::claim();
                (net, Some(claim))
            }
        };
        let folder = tempfile::tempdir().expect("a directory can be created");
        let (names, processes) = Default::default();
        Team { setup, net, names, processes, network, _claim: claim, _turn: turn, folder }
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    /// The machine's index in the [`Network`].
    pub fn place(&self, name: &str) -> usize {
        let mut names = self.names.borrow_mut();
        names.iter().position(|known| known == name).unwrap_or_else(|| {
            names.push(name.to_owned());
            names.len() - 1
        })
    }

    pub fn host(&self, name: &str) -> String {
        format!("{}.{}", self.net, self.place(name) + 1)
    }

    pub fn api_url(&self, name: &str) -> String {
        format!("https://{}:6443", self.host(name))
    }

    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("Setup::network was set")
    }

    #[track_caller]
    pub fn init(&mut self, name: &str, flags: &[&str]) {
        self.start_as(name, &[&["server", "--init"], flags].concat());
    }

    /// Joins with a new token.
    #[track_caller]
    pub fn join_server(&mut self, name: &str, flags: &[&str]) {
        let (url, token) = (self.url(), self.token(&["--type", "server"]));
        self.start_as(name, &[&["server", "--join", &url, "--token", &token], flags].concat());
    }

    /// Joins with a new token.
    #[track_caller]
    pub fn join_agent(&mut self, name: &str, flags: &[&str]) {
        let (url, token) = (self.url(), self.token(&[]));
        self.start_as(name, &[&["agent", "--join", &url, "--token", &token], flags].concat());
    }

    /// Starts `raftsman ARGS` on a machine without waiting for it. It adds the Setup's flags, and the machine's data
    /// directory, name and loopback address unless `args` sets them.
    pub fn launch(&mut self, name: &str, args: &[&str], env: &[(&str, &str)]) {
        self.kill(name);
        let mut command = match &self.network {
            Some(network) => network.command(self.place(name), &binary("raftsman")),
            None => Command::new(binary("raftsman")),
        };
        let is_server = args[0] == "server";
        let (host, data_dir) = (self.host(name), self.data_dir(name).display().to_string());
        let mut own = vec![("--data-dir", data_dir.as_str()), (if is_server { "--name" } else { "--node-name" }, name)];
        if self.network.is_none() {
            own.push((if is_server { "--advertise-address" } else { "--node-ip" }, &host));
            // The Pod network would change the links, routes and firewall of the machine that runs the tests.
            command.env("RAFTSMAN_POD_NETWORK", "false");
        }
        command.args(args).args(if is_server { &self.setup.server_flags } else { &self.setup.agent_flags });
        command.args(own.into_iter().filter(|(flag, _)| !args.contains(flag)).flat_map(|(flag, value)| [flag, value]));
        command.envs(self.setup.env.iter().cloned()).envs(env.iter().copied());
        let (log_start, args) = (self.log(name).len(), args.iter().map(ToString::to_string).collect());
        let daemon = Daemon::launch(self.folder(), name, command);
        self.processes.insert(name.to_owned(), Process { args, daemon, log_start, serves: false });
    }

    #[track_caller]
    pub fn wait_ready(&mut self, name: &str) {
        let process = self.process(name);
        process.daemon.wait_ready();
        process.serves = true;
    }

    /// [`Team::launch`], then [`Team::wait_ready`].
    #[track_caller]
    pub fn start_as(&mut self, name: &str, args: &[&str]) {
        self.launch(name, args, &[]);
        self.wait_ready(name);
    }

    /// Waits until the machine's process ends. Returns its exit code, which a signal leaves empty, and its stderr.
    #[track_caller]
    pub fn wait_exit(&mut self, name: &str) -> (Option<i32>, String) {
        let process = self.process(name);
        let ended = eventually(seconds(90), || process.daemon.ended().ok_or_else(|| process.daemon.log()));
        process.serves = false;
        (ended.code(), process.daemon.log().split_off(process.log_start))
    }

    /// Runs a daemon that must fail with this code. Returns its stderr.
    #[track_caller]
    pub fn fails(&mut self, name: &str, args: &[&str], code: i32) -> String {
        self.launch(name, args, &[]);
        let (ended, stderr) = self.wait_exit(name);
        assert_eq!(ended, Some(code), "{args:?}: {stderr}");
        stderr
    }

    /// Starts the machine's last command again, after killing its process if that still runs.
    #[track_caller]
    pub fn restart(&mut self, name: &str) {
        self.relaunch(name);
        self.wait_ready(name);
    }

    /// The same without waiting, for servers that need each other for a quorum.
    pub fn relaunch(&mut self, name: &str) {
        let args = self.process(name).args.clone();
        self.launch(name, &args.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
    }

    /// SIGTERM; the exit code.
    pub fn stop(&mut self, name: &str) -> Option<i32> {
        let process = self.process(name);
        process.serves = false;
        process.daemon.stop()
    }

    /// SIGKILL.
    pub fn kill(&mut self, name: &str) {
        if let Some(process) = self.processes.get_mut(name) {
            process.serves = false;
            process.daemon.kill();
        }
    }

    pub fn daemon(&self, name: &str) -> &Daemon {
        &self.processes[name].daemon
    }

    #[track_caller]
    fn process(&mut self, name: &str) -> &mut Process {
        self.processes.get_mut(name).unwrap_or_else(|| panic!("{name} was never started"))
    }

    /// What the machine has logged, over all its starts.
    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder().join(format!("{name}.log"))).unwrap_or_default()
    }

    /// What it has printed since its last start.
    pub fn stdout(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder().join(format!("{name}.stdout"))).unwrap_or_default()
    }

    #[track_caller]
    fn running_server(&self) -> &str {
        let found = self.processes.iter().find(|(_, process)| process.serves && process.args[0] == "server");
        found.expect("a server is running").0
    }

    /// The API URL of a running server.
    #[track_caller]
    pub fn url(&self) -> String {
        self.api_url(self.running_server())
    }

    /// The admin's clients, pointed at a running server.
    #[track_caller]
    pub fn admin(&self) -> Client {
        self.admin_at(self.running_server())
    }

    pub fn admin_at(&self, name: &str) -> Client {
        Client::at(&self.data_dir(name), "default")
    }

    /// Runs `raftsman ARGS` as the admin.
    #[track_caller]
    pub fn raftsman(&self, args: &[&str]) -> Ran {
        let mut command = Command::new(binary("raftsman"));
        command
            .env("RAFTSMAN_KUBECONFIG", self.admin().kubeconfig())
            .env("XDG_CACHE_HOME", self.folder().join(".cache"));
        Ran::run(command.args(args))
    }

    /// A token from `raftsman join-token create ARGS`.
    #[track_caller]
    pub fn token(&self, args: &[&str]) -> String {
        self.raftsman(&[&["join-token", "create"], args].concat()).ok().trim().to_owned()
    }
}

impl Drop for Team {
    fn drop(&mut self) {
        // The last server has nobody to hand its leadership to, so a graceful stop would only wait.
        self.processes.values_mut().for_each(|process| process.daemon.kill());
        if self.network.is_some() {
            crate::netns::clear_pods(self.folder());
        }
    }
}
