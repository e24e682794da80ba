//! Why a Pod cannot get cluster DNS.

use std::io;
use std::net::SocketAddrV4;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cluster DNS cannot listen on {address}: {source}; stop the process on this node that uses the port")]
    Bind { address: SocketAddrV4, source: io::Error },
    #[error("cluster DNS cannot write {path}: {source}", path = path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot start the cluster DNS process: {source}; see {log}", log = log.display())]
    Start { log: PathBuf, source: io::Error },
    #[error("cluster DNS has not received the cluster's Services from an API server yet")]
    NoView,
    #[error("the agent is shutting down")]
    ShuttingDown,
}
