//! The ports to forward, and their listeners.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::task::Poll;

use exit_code::Failure;
use tokio::net::{TcpListener, TcpStream};

use super::tty::notice;

const PORTS_MAX: usize = 64;

/// `[LOCAL:]PORT`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// `None`: the same as `remote`. 0 picks a free one.
    pub local: Option<u16>,
    pub remote: u16,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "expected PORT or LOCAL:PORT, with ports from 1 to 65535; LOCAL may be 0 for a free one, and is always on 127.0.0.1"
)]
pub struct InvalidPorts;

impl FromStr for Ports {
    type Err = InvalidPorts;

    fn from_str(text: &str) -> Result<Ports, InvalidPorts> {
        let number = |text: &str| text.parse::<u16>().map_err(|_| InvalidPorts);
        let ports = match text.split_once(':') {
            None => Ports { local: None, remote: number(text)? },
            // As in kubectl.
            Some(("", remote)) => Ports { local: Some(0), remote: number(remote)? },
            Some((local, remote)) => Ports { local: Some(number(local)?), remote: number(remote)? },
        };
        if ports.remote == 0 { Err(InvalidPorts) } else { Ok(ports) }
    }
}

struct Listener {
    socket: TcpListener,
    local: u16,
    remote: u16,
}

/// A local connection, and the task's port that it is for.
pub struct Accepted {
    pub socket: TcpStream,
    pub remote: u16,
}

pub struct Listeners(Vec<Listener>);

impl Listeners {
    pub async fn bind(all: &[Ports]) -> Result<Listeners, Failure> {
        if all.len() > PORTS_MAX {
            return Err(Failure::Usage(format!("at most {PORTS_MAX} ports can be forwarded, not {}", all.len())));
        }
        let mut listeners = Vec::new();
        for &Ports { local, remote } in all {
            let local = local.unwrap_or(remote);
            let failure = |error: std::io::Error| {
                let cause = match error.kind() {
                    ErrorKind::AddrInUse => "the port is in use".to_owned(),
                    _ => error.to_string(),
                };
                Failure::Failed(format!(
                    "cannot listen on 127.0.0.1:{local}: {cause}; choose another with LOCAL:{remote}, or a free one with 0:{remote}"
                ))
            };
            let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(failure)?;
            let local = socket.local_addr().map_err(failure)?.port();
            listeners.push(Listener { socket, local, remote });
        }
        Ok(Listeners(listeners))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn announce(&self) {
        for Listener { local, remote, .. } in &self.0 {
            notice(&format!("forwarding 127.0.0.1:{local} to port {remote}"));
        }
    }

    /// Cancel-safe.
    pub async fn accept(&self) -> std::io::Result<Accepted> {
        std::future::poll_fn(|context| {
            for listener in &self.0 {
                if let Poll::Ready(accepted) = listener.socket.poll_accept(context) {
                    return Poll::Ready(accepted.map(|(socket, _)| Accepted { socket, remote: listener.remote }));
                }
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_are_accepted() {
        for (text, local) in [("80", None), ("8080:80", Some(8080)), ("0:80", Some(0)), (":80", Some(0))] {
            assert_eq!(text.parse::<Ports>().unwrap(), Ports { local, remote: 80 });
        }
        for text in ["", "0", "80:0", "80:", "65536", "http", "0.0.0.0:80:80", "-1:80"] {
            assert!(text.parse::<Ports>().is_err(), "{text}");
        }
    }
}
