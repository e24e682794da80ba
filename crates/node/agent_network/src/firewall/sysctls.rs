//! The host-wide sysctls of the Pod network, and the record of their earlier values.
//!
//! They are set after the table is loaded: forwarding must not be on without its rules, and conntrack's settings exist only
//! from then on. The record is written before a value changes. Like the values, it belongs to one boot of one network
//! namespace, so it is in `/run` and outlives the agent's data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::{fs, io};

use atomic_file::{Durability, write_atomic};
use netlink_sys::protocols::NETLINK_ROUTE;
use rustix::fs::Access;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::forwarding::{Baseline, is_guest_bridge};
use crate::netlink::{Netlink, attribute};

const RECORDS: &str = "/run/raftsman-network";
const IP_FORWARD: &str = "ipv4/ip_forward";
const ACCEPT_REDIRECTS: &str = "ipv4/conf/all/accept_redirects";
const DAY: u32 = 24 * 60 * 60;

/// The least values. A host's higher ones stay.
const CONNTRACK: [(&str, u32); 3] = [
    // Otherwise a segment outside the window is invalid, NAT skips it, and its receiver resets the connection.
    ("netfilter/nf_conntrack_tcp_be_liberal", 1),
    // A masqueraded connection dies with its entry. The kernel evicts half-closed ones early when the table fills up.
    ("netfilter/nf_conntrack_tcp_timeout_close_wait", DAY),
    ("netfilter/nf_conntrack_tcp_timeout_established", DAY),
];

/// What agents have changed in this network namespace since the host booted.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The table and the sysctls were set up and not removed, so another program has caused whatever is missing.
    pub is_active: bool,
    /// Set if an agent turned forwarding on.
    pub baseline: Option<Baseline>,
    /// The earlier values of the settings in [`CONNTRACK`] that were raised.
    conntrack: BTreeMap<String, u32>,
}

/// Why the host forwards packets although the Pod network was removed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StillForwarding {
    #[error(
        "net.ipv4.ip_forward is still on, so this machine now routes between its networks; to turn it off, run `raftsman \
         node reset-network --restore-sysctls`"
    )]
    NotRestored,
    #[error(
        "net.ipv4.ip_forward stays on for the containers or virtual machines on the bridge {0}, so this machine now routes \
         between its networks; if they do not need it, run `sysctl net.ipv4.ip_forward=0`"
    )]
    Bridge(String),
    #[error(
        "net.ipv4.ip_forward stays on, because it was on before the agent started, or was set by release 0.2.0, which kept \
         no record; if nothing needs it, run `sysctl net.ipv4.ip_forward=0`"
    )]
    NotRecorded,
}

/// Whether forwarding is on or can be turned on. In a container, `/proc/sys` is read-only.
pub(super) fn check() -> Result<(), Error> {
    if is_forwarding() {
        return Ok(());
    }
    rustix::fs::access(path(IP_FORWARD), Access::WRITE_OK).map_err(|error| failure(IP_FORWARD, 1, &error.into()))
}

impl Record {
    /// An empty record if there is none.
    pub fn load() -> Record {
        let bytes = record_path().and_then(fs::read).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    fn save(&self) {
        let saved = fs::create_dir_all(RECORDS)
            .and_then(|()| write_atomic(&record_path()?, serde_json::to_vec(self)?, 0o644, Durability::Unsynced));
        if let Err(error) = saved {
            tracing::warn!(%error, "cannot write to {RECORDS}; the next agent will take the sysctls for the host's own");
        }
    }

    pub fn set_active(&mut self, is_active: bool) {
        if std::mem::replace(&mut self.is_active, is_active) != is_active {
            self.save();
        }
    }

    /// Records the baseline when forwarding is first found off. Returns whether it did, which changes the table.
    pub fn capture_baseline(&mut self) -> Result<bool, Error> {
        if self.baseline.is_some() || is_forwarding() {
            return Ok(false);
        }
        let links = fs::read_dir(path("ipv4/conf")).into_iter().flatten().flatten();
        let links = links.filter_map(|entry| entry.file_name().into_string().ok());
        self.baseline = Some(Baseline {
            forwarding_links: links.filter(|link| read(&forwarding_of(link)) > Some(0)).collect(),
            accept_redirects: read(ACCEPT_REDIRECTS).unwrap_or(0),
            bridges: bridges()?.into_iter().filter(|name| !is_guest_bridge(name)).collect(),
        });
        self.save();
        Ok(true)
    }

    /// The table must have the baseline's rules. Returns the setting if it was changed.
    pub fn enable_forwarding(&self) -> Result<Option<String>, Error> {
        let Some(baseline) = self.baseline.as_ref().filter(|_| !is_forwarding()) else { return Ok(None) };
        write(IP_FORWARD, 1)?;
        write(ACCEPT_REDIRECTS, baseline.accept_redirects)?;
        Ok(Some(assignment(IP_FORWARD, 1)))
    }

    /// Returns the settings that were changed. Pods can run without them, so a failure is only logged, and only once.
    pub fn raise_conntrack(&mut self) -> Vec<String> {
        let mut raised = Vec::new();
        for (name, least) in CONNTRACK {
            let Some(current) = read(name).filter(|current| *current < least) else { continue };
            let is_first = !self.conntrack.contains_key(name);
            if is_first {
                self.conntrack.insert(name.to_owned(), current);
                self.save();
            }
            match write(name, least) {
                Ok(()) => raised.push(assignment(name, least)),
                Err(error) if is_first => tracing::warn!("idle or half-closed connections of Pods may break: {error}"),
                Err(_) => {}
            }
        }
        raised
    }

    /// Leaves the sysctls, and the record for a later agent or reset.
    pub fn keep(mut self) -> Option<StillForwarding> {
        self.set_active(false);
        (self.baseline.is_some() && is_forwarding()).then_some(StillForwarding::NotRestored)
    }

    /// Restores the values that nobody else has changed since.
    pub fn restore(mut self) -> Result<Option<StillForwarding>, Error> {
        self.set_active(false);
        for (name, least) in CONNTRACK {
            if let Some(earlier) = self.conntrack.remove(name).filter(|_| read(name) == Some(least)) {
                write(name, earlier)?;
            }
        }
        if let Some(baseline) = self.baseline.as_ref().filter(|_| is_forwarding()) {
            if let Some(bridge) = bridges()?.difference(&baseline.bridges).next() {
                self.save();
                return Ok(Some(StillForwarding::Bridge(bridge.clone())));
            }
            write(IP_FORWARD, 0)?;
            write(ACCEPT_REDIRECTS, baseline.accept_redirects)?;
            let settings = baseline.forwarding_links.iter().map(|link| forwarding_of(link));
            settings.filter(|name| read(name).is_some()).try_for_each(|name| write(&name, 1))?;
        }
        // There may be no record.
        let _ = record_path().and_then(fs::remove_file);
        Ok(is_forwarding().then_some(StillForwarding::NotRecorded))
    }
}

/// A namespace's inode number is reused. Its cookie is not, but stays 0 before Linux 5.14.
fn record_path() -> io::Result<PathBuf> {
    const SO_NETNS_COOKIE: libc::c_int = 71;
    let (socket, mut cookie, mut size) = (UnixDatagram::unbound()?, 0u64, 8);
    // SAFETY: `cookie` has `size` bytes, and both outlive the call.
    unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            SO_NETNS_COOKIE,
            (&raw mut cookie).cast(),
            &raw mut size,
        );
    }
    let inode = fs::metadata("/proc/thread-self/ns/net")?.ino();
    Ok(Path::new(RECORDS).join(format!("{}-{inode}-{cookie}.json", shim::process::boot_id()?)))
}

/// Asks over netlink, because `/sys` may show another network namespace.
fn bridges() -> Result<BTreeSet<String>, Error> {
    const IFINFOMSG: [u8; 16] = [0; 16];
    let bridge = |link: &[u8]| {
        let attributes = link.get(IFINFOMSG.len()..)?;
        let kind = attribute(attribute(attributes, libc::IFLA_LINKINFO)?, libc::IFLA_INFO_KIND)?;
        let name = attribute(attributes, libc::IFLA_IFNAME)?.strip_suffix(b"\0")?;
        String::from_utf8(name.to_vec()).ok().filter(|_| kind == b"bridge\0")
    };
    let mut names = BTreeSet::new();
    Netlink::open(NETLINK_ROUTE)
        .and_then(|mut netlink| netlink.dump(libc::RTM_GETLINK, &IFINFOMSG, |link| names.extend(bridge(link))))
        .map_err(|error| Error::Links(error.to_string()))?;
    Ok(names)
}

fn is_forwarding() -> bool {
    read(IP_FORWARD) != Some(0)
}

fn forwarding_of(link: &str) -> String {
    format!("ipv4/conf/{link}/forwarding")
}

fn path(name: &str) -> String {
    format!("/proc/sys/net/{name}")
}

fn read(name: &str) -> Option<u32> {
    fs::read_to_string(path(name)).ok()?.trim().parse().ok()
}

fn write(name: &str, value: u32) -> Result<(), Error> {
    fs::write(path(name), value.to_string()).map_err(|error| failure(name, value, &error))
}

fn assignment(name: &str, value: u32) -> String {
    format!("net.{}={value}", name.replace('/', "."))
}

fn failure(name: &str, value: u32, error: &io::Error) -> Error {
    Error::Sysctl { assignment: assignment(name, value), cause: error.to_string() }
}
