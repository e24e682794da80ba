//! What a server does when its machine loses the advertised address, as with DHCP.
//!
//! The only server follows if it had detected the address. Any other says what to do, because the other members, or the user who set
//! the flag, rely on the old one.

use std::convert::Infallible;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::node::address::is_own;
use data_dir::known_members;
use data_dir::server_record::{AddressSource, Record};
use exit_code::Failure;
use tokio::sync::oneshot;

use super::components::Components;
use super::needs::LostAddress;

/// A change counts when two checks in a row have seen it.
const CHECK_EVERY: Duration = Duration::from_secs(3);
pub(super) const UPDATE_CLIENTS: &str =
    "start each agent with the new URL in --join, which needs no token, and change the server in each kubeconfig";

/// The IP address at which other machines expect a server.
#[derive(Clone)]
pub struct Advertised {
    pub(super) address: IpAddr,
    pub(super) source: AddressSource,
    /// `None` for a manually configured server.
    pub(super) name: Option<String>,
    pub(super) data_dir: PathBuf,
}

impl Advertised {
    /// `None` for a DNS name.
    pub fn of(record: &Record, data_dir: &Path) -> Option<Advertised> {
        let (address, name) = (record.settings.advertise_address.parse().ok()?, Some(record.settings.name.clone()));
        Some(Advertised { address, source: record.address_source, name, data_dir: data_dir.to_owned() })
    }

    fn is_alone(&self) -> bool {
        known_members::read(&self.data_dir).len() == 1
    }

    /// The address to move to, and what to record about it.
    pub(super) fn successor(&self) -> Option<(IpAddr, AddressSource)> {
        let AddressSource::Detected { previous } = self.source else { return None };
        let (next, previous) = match previous {
            // Its interface was only down, and clients still know that address.
            Some(previous) if is_own(previous) => (previous, None),
            _ if is_own(self.address) => return None,
            _ => (source_toward(self.address)?, Some(self.address)),
        };
        self.is_alone().then_some((next, AddressSource::Detected { previous }))
    }

    /// `None` if this machine has the address, or never had it.
    pub fn lost(&self) -> Option<LostAddress> {
        let address = self.address;
        if self.source == AddressSource::External || is_own(address) {
            return None;
        }
        let new = source_toward(address).map_or_else(|| "NEW".to_owned(), |new| new.to_string());
        let otherwise = match &self.name {
            None => "replace the member (`raftsman member remove`, `raftsman member add`), with certificates for the new address".to_owned(),
            Some(_) if self.is_alone() => format!("restart the server with --advertise-address {new}; then {UPDATE_CLIENTS}"),
            Some(name) => format!(
                "run `raftsman member remove {name}` on another server, and join this one again with an empty --data-dir and \
                 --advertise-address {new}; if most servers have moved, restore a snapshot"
            ),
        };
        let is_certain = self.source != AddressSource::Unknown;
        let unless = if is_certain { "" } else { " unless it is forwarded here" };
        Some(LostAddress {
            problem: format!(
                "this machine does not have the server's address {address}, so nobody reaches it there{unless}"
            ),
            fix: format!("give the machine that address again, or {otherwise}"),
            is_certain,
        })
    }

    /// Logs each loss of the address, and restarts the process if it can follow.
    pub(super) async fn watch(self, components: &mut Components) -> Result<(), Failure> {
        let restart = components.restarter();
        let watch = async move {
            let (mut logged, mut seen) = (None, None);
            loop {
                let next = self.successor();
                if let Some((address, _)) = next.filter(|_| next == seen) {
                    tracing::warn!("this machine's address is now {address}; restarting to advertise it");
                    restart.cancel();
                }
                let lost = self.lost().filter(|_| next.is_none());
                if let Some(LostAddress { problem, fix, .. }) = lost.as_ref().filter(|_| lost != logged) {
                    tracing::warn!("{problem}; {fix}");
                }
                (logged, seen) = (lost, next);
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        let run = |started: oneshot::Sender<()>, stop| async move {
            started.send(()).ok();
            tokio::select! {
                () = watch => {}
                () = stop => {}
            }
            Ok::<_, Infallible>(())
        };
        components.start("address check", run).await
    }
}

/// This machine's address in the network of `old`, or else on the default route; never that of an unrelated bridge while DHCP
/// is pending. Connecting a UDP socket sends nothing.
fn source_toward(old: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if old.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((old, 1)).ok()?;
    let new = socket.local_addr().ok()?.ip();
    let is_link_local = match new {
        IpAddr::V4(new) => new.is_link_local(),
        IpAddr::V6(new) => new.is_unicast_link_local(),
    };
    (!is_link_local && !new.is_unspecified() && !new.is_loopback()).then_some(new)
}
