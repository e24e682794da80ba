//! `--init` and `--join`: how a machine becomes part of a cluster.
//!
//! Both flags may stay in a unit file. Each start looks at what the data directory already holds and does only the rest, which
//! is also how an interrupted start is completed.

mod address;
pub mod flags;
mod init;
pub mod node;
pub mod pinned;
mod plan;
mod record;
pub mod server;

use std::path::Path;

pub use record::FILE as SERVER_RECORD;

/// The URL at which this machine reaches the store of the managed server in `data_dir`; `None` if there is no such server.
pub fn store_url(data_dir: &Path) -> Option<String> {
    let listen = record::Record::read(data_dir).ok()??.settings.listen_client;
    let address: std::net::SocketAddr = listen.parse().ok()?;
    Some(if address.ip().is_unspecified() {
        format!("https://127.0.0.1:{}", address.port())
    } else {
        format!("https://{address}")
    })
}

/// Whether `data_dir` remembers the addresses of a server that has run under this name.
pub fn remembers_server(data_dir: &Path, name: &str) -> bool {
    matches!(record::Record::read(data_dir), Ok(Some(record)) if record.complete && record.settings.name == name)
}
