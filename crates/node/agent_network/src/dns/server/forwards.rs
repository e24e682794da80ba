//! Bounds the forwarded queries in flight.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use hickory_proto::rr::Name;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::limits::{Limit, Permit};

/// A lookup takes two queries, A and AAAA, so this is enough for 1,024 threads.
const EACH_CLIENT: usize = 2048;
/// Ends a forwarding loop through another resolver.
const EACH_NAME: usize = 2048;
/// Beyond this the oldest query is given up, so that unanswered ones cannot lock out those that get a prompt response.
const TOTAL: usize = 4096;

pub struct Forwards {
    clients: Arc<Limit>,
    in_flight: Mutex<InFlight>,
}

#[derive(Default)]
struct InFlight {
    next_number: u64,
    by_age: BTreeMap<u64, CancellationToken>,
    by_name: HashMap<Name, usize>,
}

pub struct Forward {
    pub evicted: CancellationToken,
    forwards: Arc<Forwards>,
    number: u64,
    name: Name,
    _permit: Permit,
}

impl Forwards {
    pub fn new() -> Arc<Forwards> {
        Arc::new(Forwards { clients: Limit::new(EACH_CLIENT, usize::MAX), in_flight: Mutex::default() })
    }

    /// `None`: the client or the name is at its limit.
    pub fn begin(self: &Arc<Self>, client: SocketAddr, name: &Name) -> Option<Forward> {
        let permit = self.clients.try_acquire(client)?;
        let InFlight { next_number, by_age, by_name } = &mut *self.in_flight.lock();
        let count = by_name.entry(name.clone()).or_default();
        if *count >= EACH_NAME {
            return None;
        }
        *count += 1;
        if by_age.len() >= TOTAL
            && let Some((_, oldest)) = by_age.pop_first()
        {
            oldest.cancel();
        }
        *next_number += 1;
        let evicted = CancellationToken::new();
        by_age.insert(*next_number, evicted.clone());
        Some(Forward { evicted, forwards: self.clone(), number: *next_number, name: name.clone(), _permit: permit })
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        let InFlight { by_age, by_name, .. } = &mut *self.forwards.in_flight.lock();
        by_age.remove(&self.number);
        match by_name.get_mut(&self.name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(by_name.remove(&self.name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::message::name;

    #[test]
    fn a_loop_is_refused_and_a_backlog_is_evicted() {
        let forwards = Forwards::new();
        let begin = |port: u16, dotted: &str| forwards.begin(([127, 0, 0, 1], port).into(), &name(dotted).unwrap());
        assert_eq!((1..3000).filter_map(|port| begin(port, "loop")).collect::<Vec<_>>().len(), EACH_NAME);
        let all: Vec<_> = (1..=4097).map(|port| begin(port, &port.to_string()).unwrap()).collect();
        assert!(all[0].evicted.is_cancelled() && !all[1].evicted.is_cancelled());
        drop(all);
        assert!(forwards.in_flight.lock().by_name.is_empty());
    }
}
