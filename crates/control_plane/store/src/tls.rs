//! Certificates of both ports, all signed by the store's own authority. Who shows none is not let in.

use std::path::PathBuf;

use transport::tls::{ClientTls, Clients, Files, ServerTls, certificates};

use crate::error::Error;
use crate::raft::is_peer;

/// PEM files of the client port.
#[derive(Debug, Clone)]
pub struct Tls {
    /// The server's certificate, with its chain.
    pub certificate: PathBuf,
    /// The certificate's key.
    pub key: PathBuf,
    /// Authority that signs the clients' certificates.
    pub client_ca: PathBuf,
}

/// PEM files of the peer port. One certificate serves both directions.
#[derive(Debug, Clone)]
pub struct PeerTls {
    /// The member's certificate, named `raftsman-peer:NAME`.
    pub certificate: PathBuf,
    /// The certificate's key.
    pub key: PathBuf,
    /// Authority that signs the members' certificates.
    pub ca: PathBuf,
}

/// What the client port needs.
pub fn of_clients(tls: &Tls) -> Result<ServerTls, Error> {
    let files = Files { certificate: &tls.certificate, key: &tls.key, authority: &tls.client_ca };
    Ok(files.server(Clients::WithCertificate)?)
}

/// What the peer port needs, and what connections to other members need.
pub fn of_peers(tls: &PeerTls) -> Result<(ServerTls, ClientTls), Error> {
    let own = certificates(&tls.certificate)?;
    // Else only the others would say that it is of no use.
    is_peer(Some(&own)).map_err(|reason| transport::tls::Error::new(&tls.certificate, reason))?;
    let files = Files { certificate: &tls.certificate, key: &tls.key, authority: &tls.ca };
    Ok((files.server(Clients::WithCertificate)?, files.client()?))
}
