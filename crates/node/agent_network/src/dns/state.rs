//! The directory `dns` in the agent's data directory. After an upgrade, a new release reads what the old one wrote.
//!
//! | File | Writer | Content |
//! |---|---|---|
//! | `config.json` | agent | [`Config`] |
//! | `zone.json` | agent | the Services |
//! | `control` | server | the control socket of the current server |
//! | `loopback-proxy` | server | exists once port 443 is bound on the loopback address, so that the next server binds it too |
//! | `dropped` | server | what it has dropped; the agent logs and removes it |
//! | `log` | server | its standard error |

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};
use ipnet::Ipv4Net;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::Error;

pub(crate) const CONFIG: &str = "config.json";
pub const ZONE: &str = "zone.json";
pub const CONTROL: &str = "control";
pub const LOOPBACK_PROXY: &str = "loopback-proxy";
pub const LOG: &str = "log";
pub const DROPPED: &str = "dropped";

/// The server's summary of what it has dropped since the last one.
pub fn take_dropped(directory: &Path) -> Option<String> {
    let path = directory.join(DROPPED);
    fs::read_to_string(&path).ok().filter(|_| fs::remove_file(&path).is_ok())
}

/// This node's part of the Pod network.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PodNetwork {
    /// The node's address as Pods see it.
    pub gateway: Ipv4Addr,
    pub pod_cidr: Ipv4Net,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The nameserver of Pods on the host's network. `None`: no Pod uses it.
    pub loopback: Option<Ipv4Addr>,
    /// `None`: no Pod uses it.
    pub pod_network: Option<PodNetwork>,
    pub resolv_conf: PathBuf,
    /// The one that the agent uses comes first.
    pub api_servers: Vec<ApiServer>,
}

impl Config {
    pub fn is_in_use(&self) -> bool {
        self.loopback.is_some() || self.pod_network.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ApiServer {
    pub host: String,
    pub port: u16,
}

impl ApiServer {
    /// Servers without TLS are left out: they authenticate nobody, and must stay reachable from the node only.
    pub fn all(client: &client::Client) -> Vec<ApiServer> {
        let (current, mut servers) = (client.server(), client.each_server());
        servers.sort_by_key(|server| server.url != current.url);
        let parse = |url: &str| {
            let url = reqwest::Url::parse(url).ok().filter(|url| url.scheme() == "https")?;
            let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
            Some(ApiServer { host, port: url.port_or_known_default()? })
        };
        servers.iter().filter_map(|server| parse(&server.url)).collect()
    }
}

pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("dns")
}

/// Replaces a file atomically. It is not synced, because no Pod survives a power loss.
pub fn write(directory: &Path, name: &str, value: &impl Serialize) -> Result<(), Error> {
    let path = directory.join(name);
    let write = || {
        // Not recursive: a data directory that was deleted must not come back.
        match fs::DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        write_atomic(&path, serde_json::to_vec(value)?, DEFAULT_MODE, Durability::Unsynced)
    };
    write().map_err(|source| Error::Write { path, source })
}

pub fn read<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<T> {
    Ok(serde_json::from_slice(&fs::read(directory.join(name))?)?)
}
