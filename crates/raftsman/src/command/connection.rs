//! Which cluster a command talks to, and how its errors become exit codes.

use std::path::PathBuf;

use client::{Client, Config, Resource};

use crate::daemon::dev;
use crate::failure::Failure;

/// Agents and controllers write the same objects: so often is a change tried again.
const CONFLICTS_MAX: u32 = 20;

/// The flags by which a command finds its cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Connection {
    /// Whom to talk to [default: $KUBECONFIG, else the dev data directory's admin.kubeconfig]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_KUBECONFIG", global = true)]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context to use [default: its current one]
    #[arg(long, value_name = "NAME", global = true)]
    context: Option<String>,
    /// Namespace [default: that of the kubeconfig's context, else "default"]
    #[arg(short, long, value_name = "NAME", global = true)]
    namespace: Option<String>,
}

/// A client, and the namespace that a command means when none is written.
pub struct Session {
    pub client: Client,
    pub namespace: String,
}

impl Connection {
    pub fn open(&self) -> Result<Session, Failure> {
        let kubeconfig = self.kubeconfig()?;
        let config = Config::from_context(&kubeconfig, self.context.as_deref()).map_err(Failure::failed)?;
        let namespace = self.namespace.clone().or_else(|| config.namespace.clone());
        Ok(Session {
            client: Client::connect(&config).map_err(Failure::from)?,
            namespace: namespace.unwrap_or_else(|| "default".to_owned()),
        })
    }

    fn kubeconfig(&self) -> Result<PathBuf, Failure> {
        if let Some(path) = &self.kubeconfig {
            return Ok(path.clone());
        }
        if let Some(list) = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) {
            let mut paths = std::env::split_paths(&list);
            if let Some(path) = paths.find(|path| path.is_file()) {
                return Ok(path);
            }
        }
        let path = dev::default_data_dir()?.join("admin.kubeconfig");
        match path.is_file() {
            true => Ok(path),
            false => Err(Failure::Unreachable(format!(
                "no cluster is known: {} does not exist; start `raftsman dev`, or name a kubeconfig by --kubeconfig",
                path.display()
            ))),
        }
    }
}

/// Reads an object, changes it and writes it back. `change` tells whether there was anything to change, and so does the answer.
pub async fn change<K: Resource>(
    client: &Client,
    namespace: &str,
    name: &str,
    change: impl Fn(&mut K) -> bool,
) -> Result<bool, client::Error> {
    let mut conflicts = 0;
    loop {
        let mut object: K = client.get(namespace, name).await?;
        if !change(&mut object) {
            return Ok(false);
        }
        match client.update(object).await {
            Ok(_) => return Ok(true),
            Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
            Err(error) => return Err(error),
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        let text = error.to_string();
        match () {
            () if error.is_unreachable() => Failure::unreachable(&text, "API server"),
            () if error.is_unauthorized() => Failure::Denied(text),
            () => Failure::Failed(text),
        }
    }
}
