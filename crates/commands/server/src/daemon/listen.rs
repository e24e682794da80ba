//! Binding ports, with errors that name the flag.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use exit_code::Failure;
use tokio::net::TcpListener;

use super::needs::DOCTOR;

/// Connections that wait to be accepted; `net.core.somaxconn` caps it. All nodes reconnect at once after a failover, and
/// tokio's 128 would drop most of their SYNs.
const BACKLOG: i32 = 16_384;

/// A port that is bound, and the URL by which this machine reaches it.
pub struct Bound {
    pub listener: TcpListener,
    pub url: String,
    pub address: SocketAddr,
    secure: bool,
}

impl Bound {
    /// Whether it listens on all addresses, so that its URL is of use on this machine alone.
    pub fn is_unspecified(&self) -> bool {
        self.address.ip().is_unspecified()
    }

    pub fn is_loopback(&self) -> bool {
        self.address.ip().is_loopback()
    }

    /// The URL by which those reach it who know this machine as `host`.
    pub fn url_at(&self, host: &str) -> String {
        url(self.secure, host, self.address.port())
    }
}

/// Binds what `flag` names; port 0 draws one. Who is not `secure` gets a loopback address only.
pub async fn bind(flag: &str, address: &str, secure: bool) -> Result<Bound, Failure> {
    let listener = TcpListener::bind(address).await.map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AddrInUse => "stop the process that uses the port, or choose another port",
            ErrorKind::PermissionDenied => "choose a port above 1023",
            _ => "use HOST:PORT with an address of this machine",
        };
        Failure::Failed(format!("cannot listen on {address}: {error}; {advice} ({flag}); {DOCTOR}"))
    })?;
    rustix::net::listen(&listener, BACKLOG).map_err(Failure::failed)?;
    let local = listener.local_addr().map_err(Failure::failed)?;
    if !secure && !local.ip().is_loopback() {
        return Err(Failure::Usage(format!(
            "--insecure is allowed only on a loopback address, not on {local} ({flag}); use --pki-dir instead"
        )));
    }
    let host = match local.ip() {
        ip if ip.is_unspecified() => "127.0.0.1".to_owned(),
        IpAddr::V6(ip) => format!("[{ip}]"),
        IpAddr::V4(ip) => ip.to_string(),
    };
    Ok(Bound { listener, url: url(secure, &host, local.port()), address: local, secure })
}

fn url(secure: bool, host: &str, port: u16) -> String {
    let scheme = if secure { "https" } else { "http" };
    format!("{scheme}://{host}:{port}")
}
