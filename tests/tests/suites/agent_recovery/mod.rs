//! An agent after a restore, a second agent with the same name, a disk full of logs, and directories of other releases.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod admission;
mod deleted_work;
mod disk;
mod identity;
mod log_spool;
mod outage;
mod read_only;
mod releases;
mod restore;
mod stalls;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Daemon};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::binary;

/// One server with credentials for node n1. Pods run on the host's root, so they see the test's directory.
struct Site {
    members: Members,
    client: Client,
}

impl Site {
    fn start() -> Site {
        let setup = Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) };
        let members = Members::start_with(setup);
        Site { client: members.admin(0, "default"), members }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.members.folder().join(name)
    }

    /// Starts an agent of n1 on this data directory, without waiting for it.
    fn launch(&self, directory: &str, flags: &[&str]) -> Daemon {
        self.launch_binary(&binary("raftsman"), directory, flags)
    }

    fn launch_binary(&self, raftsman: &Path, directory: &str, flags: &[&str]) -> Daemon {
        let mut command = Command::new(raftsman);
        command.args(["agent", "--node-name", "n1", "--server", &self.members.api_url(0)]).args(flags);
        command.arg("--kubeconfig").arg(self.members.pki().join("node-n1.kubeconfig"));
        command.arg("--data-dir").arg(self.path(directory));
        Daemon::launch(self.members.folder(), directory, command)
    }

    fn agent(&self, directory: &str, flags: &[&str]) -> Daemon {
        let mut agent = self.launch(directory, flags);
        agent.wait_ready();
        agent
    }

    /// A container that counts its runs, and exits with 0 on SIGTERM or after [`Site::release`].
    fn container(&self, name: &str) -> Value {
        let path = self.path(name).display().to_string();
        let script = format!(
            "trap 'exit 0' TERM; echo >> {path}.runs; until [ -e {path}.end ] || [ ! -e {path}.runs ]; do sleep 0.2; done"
        );
        json!({"name": name, "image": "any", "command": ["/bin/sh", "-c", script]})
    }

    /// Creates a Pod on n1 with such a container, unless `fields` of its spec say otherwise.
    fn create(&self, name: &str, fields: Value) {
        let mut spec = json!({"nodeName": "n1", "restartPolicy": "Never", "containers": [self.container(name)]});
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self.client.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
    }

    /// The same, and waits until it runs.
    fn run(&self, name: &str, fields: Value) {
        self.create(name, fields);
        self.client.wait_for_pod(name, "Running");
        self.wait_for_run(name);
    }

    fn wait_for_run(&self, container: &str) {
        eventually(seconds(60), || if self.runs(container) > 0 { Ok(()) } else { Err(format!("{container} waits")) });
    }

    fn release(&self, container: &str) {
        fs::write(self.path(&format!("{container}.end")), "").unwrap();
    }

    fn runs(&self, container: &str) -> usize {
        fs::read(self.path(&format!("{container}.runs"))).map_or(0, |lines| lines.len())
    }

    fn lease(&self) -> Value {
        self.members.admin(0, "kube-node-lease").get("lease", "n1")
    }
}

/// Waits until an agent has exited with this error.
#[track_caller]
fn expect_refused(agent: &mut Daemon, error: &str) {
    let status = eventually(seconds(60), || agent.ended().ok_or_else(|| format!("it runs: {}", agent.log())));
    assert_eq!(status.code(), Some(1), "{}", agent.log());
    assert!(agent.log().contains(error), "{}", agent.log());
}
