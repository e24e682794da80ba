//! A user's kubeconfig: its text, and the file that it goes to.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use atomic_file::{Durability, TempFile};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Config, Identity};
use data_dir::kubeconfig::Server;
use exit_code::Failure;
use serde_json::json;

use crate::workload::template::without_unset;

/// Bytes that hold the header of any user.
const HEADER_MAX: u64 = 512;
/// The second line of a file that was written with `--server`.
const FIXED_SERVER: &str = "# Its server was set with --server.";

/// kubectl knows one server per cluster, so each server gets a cluster and a context. The first is named `raftsman`.
pub struct Kubeconfig<'a> {
    pub servers: &'a [Server],
    /// Whether a refresh keeps the server.
    pub is_server_fixed: bool,
    /// PEM; empty for a server without TLS.
    pub authority: &'a [u8],
    /// The name to verify in the servers' certificates, if it is not their host.
    pub server_name: Option<&'a str>,
    pub user: &'a str,
    pub namespace: Option<&'a str>,
    pub token: &'a str,
}

/// The first line. kubectl drops comments when it edits a file, so a file that starts with it holds nothing else.
fn header(user: &str) -> String {
    format!("# Written by `raftsman user add {user}`. Keep it secret: it contains a token.\n")
}

impl Kubeconfig<'_> {
    pub fn render(&self) -> String {
        let authority = (!self.authority.is_empty()).then(|| STANDARD.encode(self.authority));
        let (mut clusters, mut contexts) = (Vec::new(), Vec::new());
        for (index, Server { name, url }) in self.servers.iter().enumerate() {
            let name = if index == 0 { "raftsman".to_owned() } else { format!("raftsman-{name}") };
            let cluster =
                json!({"server": url, "certificate-authority-data": authority, "tls-server-name": self.server_name});
            clusters.push(json!({"name": name, "cluster": cluster}));
            contexts.push(
                json!({"name": name, "context": {"cluster": name, "user": self.user, "namespace": self.namespace}}),
            );
        }
        let document = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": clusters,
            "contexts": contexts,
            "current-context": "raftsman",
            "users": [{"name": self.user, "user": {"token": self.token}}],
        });
        let fixed = if self.is_server_fixed { format!("{FIXED_SERVER}\n") } else { String::new() };
        header(self.user) + &fixed + &manifest::write(&without_unset(document), manifest::Strings::OneLine)
    }
}

/// What the destination holds already.
#[derive(Debug, Default)]
pub struct Existing {
    /// Whether `user add` wrote it for this user.
    pub is_generated: bool,
    pub token: Option<String>,
    /// The `--server` that it was written with.
    pub fixed_server: Option<String>,
    /// The default if the file is not a valid kubeconfig.
    pub config: Config,
}

/// Where the kubeconfig goes.
pub enum Destination {
    Stdout,
    File(PathBuf),
}

impl Destination {
    /// Checks that the file can be written, so that nothing is changed in the cluster for one that cannot.
    pub fn open(path: &Path) -> Result<Destination, Failure> {
        if path == Path::new("-") {
            return Ok(Destination::Stdout);
        }
        if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
            return Err(Failure::Usage(format!(
                "--out {}: not a regular file; name a file, or - for stdout",
                path.display()
            )));
        }
        TempFile::unique(path, 0o600)
            .map_err(|error| cannot_write(path, &error).and("choose another file with --out"))?;
        Ok(Destination::File(path.to_owned()))
    }

    /// `None` if there is no file, or an empty one.
    pub fn existing(&self, user: &str) -> Option<Existing> {
        let Destination::File(path) = self else { return None };
        fs::metadata(path).ok().filter(|found| found.len() > 0)?;
        let mut start = Vec::new();
        let is_read = fs::File::open(path).and_then(|file| file.take(HEADER_MAX).read_to_end(&mut start)).is_ok();
        let start = text_file::decode(&start);
        let is_generated = is_read && start.lossy().starts_with(header(user).trim_end());
        let config = Config::from_kubeconfig(path).unwrap_or_default();
        let token = if let Identity::Token(token) = &config.identity { Some(token.clone()) } else { None };
        let fixed_server =
            config.servers.first().filter(|_| is_generated && start.lossy().contains(FIXED_SERVER)).cloned();
        Some(Existing { is_generated, token, fixed_server, config })
    }

    /// A file is replaced atomically, and gets mode 0600.
    pub fn write(self, text: &str) -> Result<(), Failure> {
        match self {
            Destination::Stdout => {
                let mut stdout = io::stdout();
                let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
                written.map_err(Failure::stdout)
            }
            Destination::File(path) => TempFile::unique(&path, 0o600)
                .and_then(|draft| draft.replace(&path, text.as_bytes(), Durability::Synced))
                .map_err(|error| cannot_write(&path, &error)),
        }
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot write {}: {error}", path.display()))
}
