//! A user who types commands into a shell.

use std::process::Command;

use tempfile::TempDir;
use tests::cluster::{Client, Cluster};
use tests::process::{Ran, binary};

/// A user's working directory and namespace.
pub struct User {
    pub client: Client,
    pub directory: TempDir,
}

impl User {
    pub fn new(name: &str) -> User {
        User { client: Cluster::shared(name), directory: tempfile::tempdir().unwrap() }
    }

    /// Both streams of a script that succeeds.
    pub fn says(&self, script: &str) -> String {
        self.sh(&format!("exec 2>&1; {script}")).ok()
    }

    /// Runs a Bash script, in which `r` is raftsman.
    pub fn sh(&self, script: &str) -> Ran {
        let function = r#"r() { "$EXE" "$1" "$2" -n "$NS" "${@:3}"; }"#;
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{function}\n{script}")]).current_dir(self.directory.path());
        command.env("EXE", binary("raftsman")).env("NS", &self.client.namespace);
        command.env("KUBECONFIG", self.client.kubeconfig());
        Ran::run(command.env("RAFTSMAN_KUBECONFIG", self.client.kubeconfig()))
    }
}
