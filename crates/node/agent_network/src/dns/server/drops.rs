//! Counts what the server drops, and passes a summary to the agent, which logs it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::path::Path;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};
use parking_lot::Mutex;

use crate::dns::state::DROPPED;

/// For each description: the count, and the latest client.
#[derive(Default)]
pub struct Drops(Mutex<BTreeMap<&'static str, (u64, Option<IpAddr>)>>);

impl Drops {
    /// `what` follows a number in the summary.
    pub fn count(&self, what: &'static str, client: SocketAddr) {
        self.add(what, 1, Some(client.ip()));
    }

    pub fn add(&self, what: &'static str, count: u64, client: Option<IpAddr>) {
        if count > 0 {
            let mut drops = self.0.lock();
            let entry = drops.entry(what).or_default();
            *entry = (entry.0 + count, client);
        }
    }

    /// Goes on counting while the agent has not taken the last summary.
    pub fn publish(&self, directory: &Path) {
        let (mut drops, path) = (self.0.lock(), directory.join(DROPPED));
        if drops.is_empty() || path.exists() {
            return;
        }
        let parts = drops.iter().map(|(what, (count, client))| match client {
            Some(client) => format!("{count} {what} (latest client: {client})"),
            None => format!("{count} {what}"),
        });
        if write_atomic(&path, parts.collect::<Vec<_>>().join(", "), DEFAULT_MODE, Durability::Unsynced).is_ok() {
            drops.clear();
        }
    }
}

/// How many packets the kernel has dropped for a socket's filter or full buffer. The counter wraps.
pub fn by_kernel(socket: &impl AsRawFd) -> u32 {
    let mut counters = [0_u32; libc::SK_MEMINFO_DROPS as usize + 1];
    let mut size = size_of_val(&counters) as libc::socklen_t;
    let value = counters.as_mut_ptr().cast();
    // SAFETY: the kernel writes at most `size` bytes to `counters`. If it fails, they stay 0.
    unsafe { libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_MEMINFO, value, &raw mut size) };
    counters[libc::SK_MEMINFO_DROPS as usize]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::state::take_dropped;

    #[test]
    fn nothing_is_forgotten_while_the_agent_is_down() {
        let (drops, directory) = (Drops::default(), tempfile::tempdir().unwrap());
        for host in 1..=3 {
            drops.count("queries", ([10, 0, 0, host], 1).into());
            drops.publish(directory.path());
        }
        let next = [(); 3].map(|()| {
            drops.publish(directory.path());
            take_dropped(directory.path()).unwrap_or_default()
        });
        assert_eq!(next, ["1 queries (latest client: 10.0.0.1)", "2 queries (latest client: 10.0.0.3)", ""]);
    }
}
