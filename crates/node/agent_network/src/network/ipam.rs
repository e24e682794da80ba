//! Which Pod has which address of the node's subnet; no I/O.
//!
//! The address that has been free the longest is used next, so that other nodes, DNS caches and logs have forgotten its last Pod.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::Ipv4Addr;
use std::time::SystemTime;

use ipnet::Ipv4Net;

#[derive(Debug, Default)]
pub struct Pool {
    subnet: Option<Ipv4Net>,
    /// By Pod UID.
    leases: BTreeMap<String, Ipv4Addr>,
    free: VecDeque<Ipv4Addr>,
    /// Addresses that conntrack may know from an earlier Pod.
    stale: HashSet<Ipv4Addr>,
}

/// How many Pods a subnet holds: its first address, its gateway and its last address are not for Pods.
pub fn capacity(subnet: Ipv4Net) -> usize {
    subnet.hosts().count().saturating_sub(1)
}

impl Pool {
    pub fn new(leases: BTreeMap<String, Ipv4Addr>) -> Pool {
        Pool { leases, ..Pool::default() }
    }

    pub fn subnet(&self) -> Option<Ipv4Net> {
        self.subnet
    }

    pub fn leases(&self) -> &BTreeMap<String, Ipv4Addr> {
        &self.leases
    }

    /// `released`: when addresses were last given back.
    pub fn set_subnet(&mut self, subnet: Ipv4Net, released: &HashMap<Ipv4Addr, SystemTime>) {
        let leased: HashSet<&Ipv4Addr> = self.leases.values().collect();
        let mut free: Vec<Ipv4Addr> = subnet.hosts().skip(1).filter(|address| !leased.contains(address)).collect();
        free.sort_by_key(|address| released.get(address));
        (self.subnet, self.stale, self.free) = (Some(subnet), free.iter().copied().collect(), free.into());
    }

    /// The Pod's address; `None` if it has none and the subnet is exhausted.
    pub fn lease(&mut self, uid: &str) -> Option<Ipv4Addr> {
        if let Some(address) = self.leases.get(uid) {
            return Some(*address);
        }
        let address = self.free.pop_front()?;
        self.leases.insert(uid.to_owned(), address);
        Some(address)
    }

    pub fn release(&mut self, uid: &str) {
        let address = self.leases.remove(uid);
        if let Some(address) = address.filter(|address| self.subnet.is_some_and(|subnet| subnet.contains(address))) {
            self.free.push_back(address);
            self.stale.insert(address);
        }
    }

    /// If `address` is stale, returns all stale addresses: one pass over the conntrack table then serves many Pods.
    pub fn take_stale(&mut self, address: Ipv4Addr) -> Option<HashSet<Ipv4Addr>> {
        self.stale.contains(&address).then(|| std::mem::take(&mut self.stale))
    }

    pub fn mark_stale(&mut self, addresses: impl IntoIterator<Item = Ipv4Addr>) {
        self.stale.extend(addresses);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn addresses_are_reused_in_the_order_of_their_release_also_after_a_restart() {
        let (subnet, at) = ("10.0.0.0/29".parse().unwrap(), |last| Ipv4Addr::new(10, 0, 0, last));
        let time = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let mut pool =
            Pool::new([("kept".to_owned(), at(3)), ("foreign".to_owned(), Ipv4Addr::new(10, 9, 0, 2))].into());
        pool.set_subnet(subnet, &[(at(2), time(20)), (at(4), time(10))].into());
        pool.release("foreign");
        let leased = ["a", "b", "a", "c", "d", "e"].map(|uid| pool.lease(uid).map(|address| address.octets()[3]));
        assert_eq!((leased, capacity(subnet)), ([Some(5), Some(6), Some(5), Some(4), Some(2), None], 5));
        assert_eq!(pool.take_stale(at(5)).unwrap(), [2, 4, 5, 6].map(at).into());
        assert_eq!(pool.take_stale(at(6)), None);
        pool.release("b");
        pool.release("a");
        assert_eq!((pool.lease("e"), pool.take_stale(at(6))), (Some(at(6)), Some([at(5), at(6)].into())));
    }
}
