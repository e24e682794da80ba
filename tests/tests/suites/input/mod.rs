//! Manifests, kubeconfigs and configuration files as people write them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::process::Command;

use tests::cluster::Client;
use tests::process::{Ran, binary};

mod configuration;
mod forms;
mod kubeconfig;
mod submit;

/// A suspended Job in block style. Lines appended with an indentation of six belong to its Pod.
fn job(name: &str) -> String {
    format!(
        "apiVersion: batch/v1
kind: Job
metadata:
  name: {name}
spec:
  suspend: true
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: main
        image: busybox
"
    )
}

/// `raftsman` with `home` as its home and working directory, and no other settings.
fn raftsman_in(home: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(binary("raftsman"));
    command.args(args).env_clear().current_dir(home).env("HOME", home).env("XDG_STATE_HOME", home.join("state"));
    command
}

/// `job submit -` in the client's namespace.
fn submit(client: &Client, input: impl AsRef<[u8]>, flags: &[&str]) -> Ran {
    let args = ["job", "submit", "-", "--kubeconfig", &client.kubeconfig(), "-n", &client.namespace];
    Ran::with_input(raftsman_in(client.data(), &args).args(flags), input.as_ref())
}

/// Writes a file below `directory`, creating its parents.
fn write(directory: &Path, name: &str, text: &str) {
    let path = directory.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}
