//! Fair queuing: a freed seat goes to the waiting caller that holds the fewest, and among those to the one that came first.
//!
//! A request may take several seats. It starts as soon as one is free and its caller is below its share, and so may overdraw
//! both. Otherwise cheap requests would starve expensive ones, or wait behind them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::oneshot;

/// Who a request is queued for.
pub(super) type Key = Arc<str>;
/// The seats that a caller's next request takes. It is read when the request starts.
pub(super) type Width = Arc<AtomicUsize>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub seats: usize,
    /// Seats of one caller.
    pub share: usize,
    /// Waiting requests of one caller.
    pub queue: usize,
}

pub(super) struct Seats(Mutex<State>);

/// A place in a queue, and then the seats of a running request. Dropping it gives up either.
pub(super) struct Claim<'a> {
    seats: &'a Seats,
    key: Key,
    ticket: u64,
    granted: oneshot::Receiver<()>,
}

impl Seats {
    /// The gauges follow the seats in use and the waiting requests.
    pub fn new(size: Size, taken: Gauge, waiting: Gauge) -> Seats {
        Seats(Mutex::new(State { size, taken, waiting, tickets: 0, flows: HashMap::new(), ready: BTreeMap::new() }))
    }

    /// `None` if the caller's queue is full.
    pub fn claim(&self, key: &Key, width: &Width) -> Option<Claim<'_>> {
        let (grant, granted) = oneshot::channel();
        let ticket = self.0.lock().enter(key, width, grant)?;
        Some(Claim { seats: self, key: key.clone(), ticket, granted })
    }
}

impl Claim<'_> {
    /// Whether the request may start now. After `true`, neither this nor [`Claim::granted`] may be called again.
    pub fn is_granted(&mut self) -> bool {
        self.granted.try_recv().is_ok()
    }

    pub async fn granted(&mut self) {
        // The sender is only dropped unused along with this claim.
        (&mut self.granted).await.ok();
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.seats.0.lock().leave(&self.key, self.ticket);
    }
}

struct State {
    size: Size,
    taken: Gauge,
    waiting: Gauge,
    tickets: u64,
    /// The callers that have a running or waiting request.
    flows: HashMap<Key, Flow>,
    /// Those that may start one, by [`Flow::rank`].
    ready: BTreeMap<(usize, u64), Key>,
}

#[derive(Default)]
struct Flow {
    /// Ticket and seats of each running request.
    running: Vec<(u64, usize)>,
    queue: VecDeque<(u64, Width, oneshot::Sender<()>)>,
}

impl Flow {
    /// The seats held and the oldest waiting ticket; `None` if it cannot start a request.
    fn rank(&self, share: usize) -> Option<(usize, u64)> {
        let held = self.running.iter().map(|(_, seats)| seats).sum();
        self.queue.front().filter(|_| held < share).map(|(ticket, ..)| (held, *ticket))
    }
}

impl State {
    fn enter(&mut self, key: &Key, width: &Width, grant: oneshot::Sender<()>) -> Option<u64> {
        if self.flows.get(key).is_some_and(|flow| flow.queue.len() >= self.size.queue) {
            return None;
        }
        self.tickets += 1;
        let ticket = self.tickets;
        self.change(key, |flow| flow.queue.push_back((ticket, width.clone(), grant)));
        self.waiting.inc();
        self.dispatch();
        Some(ticket)
    }

    fn leave(&mut self, key: &Key, ticket: u64) {
        let freed = self.change(key, |flow| {
            let running = flow.running.iter().position(|(running, _)| *running == ticket);
            if running.is_none() {
                flow.queue.retain(|(waiting, ..)| *waiting != ticket);
            }
            running.map(|index| flow.running.swap_remove(index).1)
        });
        match freed {
            Some(seats) => self.taken.dec_by(seats as i64),
            None => self.waiting.dec(),
        };
        self.dispatch();
    }

    fn dispatch(&mut self) {
        while self.taken.get() < self.size.seats as i64
            && let Some(key) = self.ready.first_key_value().map(|(_, key)| key.clone())
        {
            let share = self.size.share;
            let seats = self.change(&key, |flow| {
                let (ticket, width, grant) = flow.queue.pop_front().expect("a ready flow has a waiting request");
                let seats = width.load(Ordering::Relaxed).clamp(1, share);
                flow.running.push((ticket, seats));
                // A claim leaves before its receiver is dropped.
                grant.send(()).ok();
                seats
            });
            self.taken.inc_by(seats as i64);
            self.waiting.dec();
        }
    }

    /// Changes a flow, and keeps `flows` and `ready` in step with it.
    fn change<T>(&mut self, key: &Key, change: impl FnOnce(&mut Flow) -> T) -> T {
        let flow = self.flows.entry(key.clone()).or_default();
        if let Some(rank) = flow.rank(self.size.share) {
            self.ready.remove(&rank);
        }
        let result = change(flow);
        if let Some(rank) = flow.rank(self.size.share) {
            self.ready.insert(rank, key.clone());
        } else if flow.running.is_empty() && flow.queue.is_empty() {
            self.flows.remove(key);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn seats(seats: usize, share: usize, queue: usize) -> Seats {
        Seats::new(Size { seats, share, queue }, Gauge::default(), Gauge::default())
    }

    fn claim<'a>(seats: &'a Seats, key: &str, width: usize) -> Option<Claim<'a>> {
        seats.claim(&key.into(), &Arc::new(width.into()))
    }

    #[test]
    fn a_freed_seat_goes_to_the_caller_that_holds_fewest() {
        let seats = seats(4, 3, 2);
        let mut claims = ["a", "a", "a", "b", "a", "b", "c"].map(|key| claim(&seats, key, 1).unwrap());
        assert_eq!(claims.each_mut().map(Claim::is_granted), [true, true, true, true, false, false, false]);
        let [first, second, third, _b, mut waiting @ ..] = claims;
        drop(first);
        assert_eq!(waiting.each_mut().map(Claim::is_granted), [false, false, true], "c came last");
        drop(second);
        assert!(waiting[0].is_granted() && !waiting[1].is_granted(), "a and b hold one each, and a came first");
        drop(third);
        assert!(waiting[1].is_granted());
    }

    #[test]
    fn one_caller_fills_its_share_and_its_queue_but_not_the_server() {
        let seats = seats(4, 2, 3);
        let flood: Vec<Claim<'_>> = (0..100).filter_map(|_| claim(&seats, "flood", 1)).collect();
        assert_eq!(flood.len(), 2 + 3);
        assert!(claim(&seats, "other", 1).unwrap().is_granted());
    }

    #[test]
    fn expensive_requests_of_a_caller_run_one_at_a_time() {
        let seats = seats(8, 4, 3);
        let mut claims = [(); 2].map(|()| claim(&seats, "lists", 1000).unwrap());
        assert_eq!(claims.each_mut().map(Claim::is_granted), [true, false]);
        assert!(claim(&seats, "other", 1).unwrap().is_granted());
    }

    proptest! {
        #[test]
        fn no_seat_is_idle_or_lost(steps in prop::collection::vec((0..4u8, 0..5usize, any::<prop::sample::Index>()), 0..200)) {
            let seats = seats(6, 3, 4);
            let mut claims = Vec::new();
            for (caller, width, leaving) in steps {
                if width > 0 {
                    claims.extend(claim(&seats, &caller.to_string(), width));
                } else if !claims.is_empty() {
                    claims.swap_remove(leaving.index(claims.len()));
                }
                let state = seats.0.lock();
                let can_start = state.flows.values().any(|flow| flow.rank(3).is_some());
                prop_assert!(state.taken.get() < 6 + 3 && (state.taken.get() >= 6 || !can_start));
            }
            drop(claims);
            let state = seats.0.lock();
            prop_assert_eq!((state.taken.get(), state.waiting.get(), state.flows.len(), state.ready.len()), (0, 0, 0, 0));
        }
    }
}
