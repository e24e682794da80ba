//! `server.json`: what a server remembers of its first start, so that later starts need no flags.

use std::io::Read;
use std::path::Path;

use exit_code::Failure;
use serde::{Deserialize, Serialize};

use crate::files::{self, Access};

pub const FILE: &str = "server.json";
const FORMAT: u32 = 1;
const BYTES_MAX: u64 = 64 << 10;

/// How a server got its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    Init,
    Join,
    /// From a restore, or from `pki adopt`.
    Existing,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub format: u32,
    pub origin: Origin,
    /// Whether the server has been ready once.
    pub complete: bool,
    pub settings: Settings,
    /// Makes a repeated join request count as the same use of the token.
    pub attempt: String,
    /// The cluster's response, until the join is complete.
    pub admission: Option<Admission>,
    #[serde(default)]
    pub address_source: AddressSource,
}

/// Where the advertised address came from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AddressSource {
    /// Release 0.2.0 recorded it.
    #[default]
    Unknown,
    /// A flag named it, and this machine did not have it, as behind NAT.
    External,
    /// This machine had it, and a flag named it or may have.
    Flag,
    /// The server chose it, in place of `previous` if that was lost.
    Detected { previous: Option<std::net::IpAddr> },
}

/// The values of the flags of the same names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    pub name: String,
    pub advertise_address: String,
    pub advertise_api: Option<String>,
    pub advertise_client: Option<String>,
    pub listen_api: String,
    pub listen_client: String,
    pub listen_peer: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Admission {
    pub member_id: u64,
    pub name: String,
    pub peer_url: String,
    /// The names and peer URLs of the other members.
    pub peers: Vec<(String, String)>,
}

impl Record {
    pub fn new(origin: Origin, settings: Settings) -> Record {
        let attempt = hex::encode(pki::seal::random::<32>());
        Record {
            format: FORMAT,
            origin,
            complete: false,
            settings,
            attempt,
            admission: None,
            address_source: AddressSource::Unknown,
        }
    }

    pub fn read(data_dir: &Path) -> Result<Option<Record>, Failure> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let path = data_dir.join(FILE);
        if !path.exists() {
            return Ok(None);
        }
        let (shown, mut bytes) = (path.display(), Vec::new());
        let read = std::fs::File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| Failure::Failed(format!("cannot read {shown}: {error}")))?;
        let damaged = |error: serde_json::Error| {
            Failure::Failed(format!(
                "{shown} is damaged (line {}, column {}); remove it, and start the server with its --advertise-address and \
                 any --listen flags",
                error.line(),
                error.column()
            ))
        };
        match serde_json::from_slice::<Versioned>(&bytes).map_err(damaged)?.format {
            FORMAT => serde_json::from_slice(&bytes).map(Some).map_err(damaged),
            other => Err(Failure::Failed(format!("{shown} has format {other}, which requires a newer release"))),
        }
    }

    pub fn write(&self, data_dir: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self).expect("a record has no maps");
        Ok(files::update(&data_dir.join(FILE), &format!("{text}\n"), Access::Owner)?)
    }
}

/// The URL at which this machine reaches the store of the managed server in `data_dir`; `None` if there is no such server.
pub fn store_url(data_dir: &Path) -> Option<String> {
    let listen = Record::read(data_dir).ok()??.settings.listen_client;
    let address: std::net::SocketAddr = listen.parse().ok()?;
    Some(if address.ip().is_unspecified() {
        format!("https://127.0.0.1:{}", address.port())
    } else {
        format!("https://{address}")
    })
}

/// Whether `data_dir` remembers the addresses of a server that has run under this name.
pub fn remembers_server(data_dir: &Path, name: &str) -> bool {
    matches!(Record::read(data_dir), Ok(Some(record)) if record.complete && record.settings.name == name)
}
