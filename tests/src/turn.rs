//! Limits how many tests run at a time, and starts the longest first. All tests begin at once, and each waits for a turn
//! before it starts processes.
//!
//! `Cluster`, `Members` and `Docker` take a turn by themselves. What one test starts later belongs to its first turn:
//! it never waits while it holds something that others wait for.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Arc, Condvar, LazyLock, Mutex, Weak};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// The seconds that the long tests take. `make durations` rewrites the file.
const DURATIONS: &str = include_str!("../durations.txt");
/// How long the first test waits for the others to arrive, which may be longer than it.
const GATHER: Duration = Duration::from_millis(500);

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Turns of one kind. A core has so many of them at a time.
#[derive(Debug)]
pub struct Turns {
    per_core: usize,
    queue: Mutex<Queue>,
    changed: Condvar,
}

/// Of tests that ask one server, or a cluster that is there already.
pub static LIGHT: Turns = Turns::new(3);
/// Of tests that start a group of members, most often to kill them under load.
pub static HEAVY: Turns = Turns::new(1);

thread_local! {
    /// The turn of the test that runs on this thread.
    static MINE: RefCell<Weak<Turn>> = const { RefCell::new(Weak::new()) };
}

/// A test's expected seconds, and its number in the order of arrival.
type Ticket = (Reverse<u32>, usize);

#[derive(Debug)]
struct Queue {
    arrived: usize,
    waiting: BTreeSet<Ticket>,
    running: usize,
    open: bool,
}

impl Queue {
    const fn new() -> Queue {
        Queue { arrived: 0, waiting: BTreeSet::new(), running: 0, open: false }
    }

    fn join(&mut self, seconds: u32) -> Ticket {
        let ticket = (Reverse(seconds), self.arrived);
        self.arrived += 1;
        self.waiting.insert(ticket);
        ticket
    }

    /// Starts this test if it is the longest that waits, and fewer than `most` run.
    fn start(&mut self, ticket: Ticket, most: usize) -> bool {
        let starts = self.open && self.running < most && self.waiting.first() == Some(&ticket);
        if starts {
            self.waiting.remove(&ticket);
            self.running += 1;
        }
        starts
    }
}

/// Ends when the last who holds it is dropped.
#[derive(Debug)]
pub struct Turn {
    of: &'static Turns,
    test: String,
    since: Duration,
}

impl Turns {
    const fn new(per_core: usize) -> Turns {
        Turns { per_core, queue: Mutex::new(Queue::new()), changed: Condvar::new() }
    }

    /// Waits until it is this test's turn, unless it has one.
    pub fn take(&'static self) -> Arc<Turn> {
        MINE.with_borrow_mut(|mine| {
            mine.upgrade().unwrap_or_else(|| {
                let test = test_name();
                self.wait(expected_seconds(&test));
                let turn = Arc::new(Turn { of: self, test, since: START.elapsed() });
                *mine = Arc::downgrade(&turn);
                turn
            })
        })
    }

    fn wait(&self, seconds: u32) {
        let most = self.per_core * std::thread::available_parallelism().map_or(1, usize::from);
        let queue = || self.queue.lock().expect("nobody panics with it");
        let ticket = queue().join(seconds);
        if ticket.1 == 0 {
            std::thread::sleep(GATHER);
            queue().open = true;
            self.changed.notify_all();
        }
        drop(self.changed.wait_while(queue(), |queue| !queue.start(ticket, most)).expect("nobody panics with it"));
        self.changed.notify_all();
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.of.queue.lock().expect("nobody panics with it").running -= 1;
        self.of.changed.notify_all();
        // `scripts/run_tests.py` counts only this part of the test's time.
        if let Some(path) = std::env::var_os("RAFTSMAN_TURN_LOG") {
            let line = format!("{} {} {}\n", self.since.as_secs_f64(), START.elapsed().as_secs_f64(), self.test);
            let log = std::fs::File::options().append(true).open(path);
            log.and_then(|mut log| log.write_all(line.as_bytes())).expect("the log of turns can be written");
        }
    }
}

fn expected_seconds(test: &str) -> u32 {
    let listed = DURATIONS.lines().filter_map(|line| line.split_once(' ')).find(|(_, name)| *name == test);
    listed.map_or(0, |(seconds, _)| seconds.parse().expect("a line of durations.txt starts with a number"))
}

/// Starts a thread that takes turns of its own, in the name of this test.
pub fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    body: impl FnOnce() -> T + Send + 'scope,
) -> ScopedJoinHandle<'scope, T> {
    std::thread::Builder::new().name(test_name()).spawn_scoped(scope, body).expect("a thread starts")
}

/// libtest names each thread after its test.
fn test_name() -> String {
    std::thread::current().name().unwrap_or("-").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_test_starts_first_and_equal_ones_in_order_of_arrival() {
        let mut queue = Queue::new();
        let [first, long, last] = [0, 90, 0].map(|seconds| queue.join(seconds));
        assert!(!queue.start(long, 2), "the queue is not open yet");
        queue.open = true;
        assert_eq!(
            [first, long, last, first, last].map(|test| queue.start(test, 2)),
            [false, true, false, true, false]
        );
        queue.running -= 1;
        assert!(queue.start(last, 2));
    }
}
