//! The tree that the tarball and the .deb are made of.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tests::cluster::Daemon;
use tests::netns::Network;
use tests::process::{Ran, binary, deployed, top};
use tests::turn::LIGHT;

/// `scripts/tests/test_packaging.py` packs such a tree.
#[test]
fn the_staged_tree_has_the_man_pages_and_the_manual() {
    let _turn = LIGHT.take();
    let stage = tempfile::tempdir().unwrap();
    Ran::run(Command::new(top().join("scripts/stage.sh")).arg(binary("raftsman")).arg(stage.path())).ok();

    for file in [
        "share/man/man1/raftsman-job-run.1.gz",
        "share/doc/raftsman/docs/operations/install.md",
        "share/doc/raftsman/html/index.html",
    ] {
        assert!(stage.path().join(file).is_file(), "{file} is missing");
    }
}

/// One machine with the default ports, in a network namespace, and with every path moved below a temporary directory.
struct Machine {
    network: Network,
    root: tempfile::TempDir,
}

impl Machine {
    fn new() -> Machine {
        let machine = Machine { network: Network::new(1), root: tempfile::tempdir().unwrap() };
        fs::create_dir_all(machine.path("etc/raftsman")).unwrap();
        machine
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn moved(&self, text: &str) -> String {
        let root = self.root.path().display();
        // In this order, because the root itself may be in /var/tmp.
        ["/var/", "/etc/"].iter().fold(text.to_owned(), |text, top| text.replace(top, &format!("{root}{top}")))
    }

    fn raftsman(&self, args: &[&str]) -> Command {
        let mut command = self.network.command(0, &binary("raftsman"));
        command.args(args).current_dir(self.root.path());
        command
    }

    /// Starts both units' commands with these configurations. The agent is first, and is stopped first.
    fn start(&self, agent: &str, server: &str) -> [Daemon; 2] {
        let mut daemons = [("agent", agent), ("server", server)].map(|(daemon, configuration)| {
            fs::write(self.path(&format!("etc/raftsman/{daemon}.toml")), self.moved(configuration)).unwrap();
            let unit = self.moved(&deployed(&format!("systemd/raftsman-{daemon}.service")));
            let arguments = unit.lines().find_map(|line| line.strip_prefix("ExecStart=raftsman ")).unwrap();
            Daemon::launch(self.root.path(), daemon, self.raftsman(&arguments.split(' ').collect::<Vec<_>>()))
        });
        daemons.iter_mut().for_each(Daemon::wait_ready);
        daemons
    }

    fn runs_a_job(&self, kubeconfig: &str) {
        let mut run = self.raftsman(&["job", "run", "--image", "busybox", "--", "echo", "hello"]);
        assert_eq!(Ran::run(run.env("KUBECONFIG", self.path(kubeconfig))).ok(), "hello\n");
    }
}

#[test]
fn a_server_and_an_agent_share_a_machine_with_the_shipped_configuration() {
    let _turn = LIGHT.take();
    let machine = Machine::new();
    let (agent, server) = (deployed("systemd/agent.toml"), deployed("systemd/server.toml"));
    let daemons = machine.start(&agent, &server);
    machine.runs_a_job("var/lib/raftsman/admin.kubeconfig");
    drop(daemons);

    // systemd would keep this output in the journal.
    let read = |path: &str| fs::read_to_string(machine.path(path)).unwrap();
    let journal = ["server.stdout", "server.log", "agent.stdout", "agent.log"].map(read).concat();
    for secret in ["agent.token", "server.token", "recovery.key"] {
        let path = format!("var/lib/raftsman/{secret}");
        assert!(!journal.contains(read(&path).trim().lines().last().unwrap()), "{secret} is in the journal");
        fs::remove_file(machine.path(&path)).unwrap();
    }

    // A later start needs none of them.
    let _daemons = machine.start(&agent, &server);
    machine.runs_a_job("var/lib/raftsman/admin.kubeconfig");
}

#[test]
fn the_units_still_run_a_configuration_for_pki_create() {
    let _turn = LIGHT.take();
    let machine = Machine::new();
    let node = fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim().to_lowercase();
    Ran::run(&mut machine.raftsman(&["pki", "create", "--out", "pki", "--server", "a=127.0.0.1", "--node", &node]))
        .ok();
    fs::rename(machine.path("pki/a"), machine.path("etc/raftsman/pki")).unwrap();
    let kubeconfig = machine.path(&format!("pki/node-{node}.kubeconfig"));
    fs::rename(kubeconfig, machine.path("etc/raftsman/node.kubeconfig")).unwrap();
    let _daemons = machine.start(
        "kubeconfig = '/etc/raftsman/node.kubeconfig'",
        "name = 'a'\npki-dir = '/etc/raftsman/pki'\ndata-dir = '/var/lib/raftsman'",
    );
    machine.runs_a_job("pki/admin.kubeconfig");
}
