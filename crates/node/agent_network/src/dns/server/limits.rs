//! Keeps one client from using up the server.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// A Pod is known by its address. On the host's network all Pods have the same one, so there the port counts too.
pub fn client(mut address: SocketAddr) -> SocketAddr {
    if !address.ip().is_loopback() {
        address.set_port(0);
    }
    address
}

/// Bounds concurrent work, for each client and in total.
pub struct Limit {
    each: usize,
    total: usize,
    in_use: Mutex<(usize, HashMap<SocketAddr, usize>)>,
}

pub struct Permit {
    limit: Arc<Limit>,
    client: SocketAddr,
}

impl Limit {
    pub fn new(each: usize, total: usize) -> Arc<Limit> {
        Arc::new(Limit { each, total, in_use: Mutex::default() })
    }

    pub fn try_acquire(self: &Arc<Self>, address: SocketAddr) -> Option<Permit> {
        let client = client(address);
        let (total, clients) = &mut *self.in_use.lock();
        if *total >= self.total || clients.get(&client).is_some_and(|count| *count >= self.each) {
            return None;
        }
        *total += 1;
        *clients.entry(client).or_default() += 1;
        Some(Permit { limit: self.clone(), client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (total, clients) = &mut *self.limit.in_use.lock();
        *total -= 1;
        match clients.get_mut(&self.client) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(clients.remove(&self.client)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(host: u8, port: u16) -> SocketAddr {
        ([10, 0, 0, host], port).into()
    }

    #[test]
    fn a_client_at_its_limit_leaves_room_for_others() {
        let limit = Limit::new(2, 3);
        let permits = [pod(1, 1), pod(1, 2), pod(1, 3), pod(2, 1), pod(3, 1)].map(|client| limit.try_acquire(client));
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false, true, false]);
        drop(permits);
        assert_eq!(*limit.in_use.lock(), (0, HashMap::new()));
    }
}
