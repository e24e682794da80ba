//! Which cluster a command talks to, and how its errors become exit codes.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use client::kubeconfig::KubeconfigError;
use client::{Client, Config, Resource};

use crate::daemon::dev;
use crate::failure::Failure;

/// Agents and controllers write the same objects: so often is a change tried again.
const CONFLICTS_MAX: u32 = 20;

/// The flags by which a command finds its cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Connection {
    /// Path to the kubeconfig file [default: the files in $KUBECONFIG, else the dev cluster's, else ~/.kube/config]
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
        let config = self.config()?;
        let namespace = non_empty(&self.namespace).or(config.namespace.as_deref()).unwrap_or("default").to_owned();
        Ok(Session { client: Client::connect(&config)?, namespace })
    }

    /// Whether `--namespace` was given.
    pub fn names_namespace(&self) -> bool {
        non_empty(&self.namespace).is_some()
    }

    fn config(&self) -> Result<Config, Failure> {
        let context = non_empty(&self.context);
        let files = match (&self.kubeconfig, variable("KUBECONFIG")) {
            (Some(path), _) => vec![path.clone()],
            (None, Some(list)) => listed_files(&list)?,
            (None, None) => return default_config(context),
        };
        Config::from_kubeconfigs(&files, context).map_err(Failure::failed)
    }
}

/// As in kubectl, an empty flag counts as unset.
fn non_empty(flag: &Option<String>) -> Option<&str> {
    flag.as_deref().filter(|value| !value.is_empty())
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// A file that cannot be examined counts as present. Reading it then fails, instead of another cluster being used.
fn is_present(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// The files of `KUBECONFIG`. Like kubectl, this skips missing ones.
fn listed_files(list: &OsStr) -> Result<Vec<PathBuf>, Failure> {
    let files: Vec<PathBuf> = std::env::split_paths(list).filter(|path| is_present(path)).collect();
    if files.is_empty() {
        let list = list.display();
        return Err(Failure::Failed(format!("KUBECONFIG={list} names no existing file; correct it or unset it")));
    }
    Ok(files)
}

/// The dev cluster's kubeconfig, else `~/.kube/config`. The second is also used for a `--context` that the first lacks.
fn default_config(context: Option<&str>) -> Result<Config, Failure> {
    let dev = dev::default_data_dir().ok().map(|directory| directory.join("admin.kubeconfig"));
    let home = variable("HOME").map(|home| Path::new(&home).join(".kube/config"));
    let candidates: Vec<PathBuf> = dev.into_iter().chain(home).collect();
    let mut lacking = Vec::new();
    for path in candidates.iter().filter(|path| is_present(path)) {
        match Config::from_kubeconfigs(std::slice::from_ref(path), context) {
            Err(error @ KubeconfigError::NoContext { .. }) if context.is_some() => lacking.push(error.to_string()),
            result => return result.map_err(Failure::failed),
        }
    }
    if !lacking.is_empty() {
        return Err(Failure::Failed(lacking.join("; ")));
    }
    let missing: String = candidates.iter().map(|path| format!("{} does not exist; ", path.display())).collect();
    Err(Failure::Unreachable(format!("no cluster is known: {missing}start `raftsman dev`, or pass --kubeconfig")))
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
