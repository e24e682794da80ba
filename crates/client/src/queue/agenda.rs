//! The queue's rules as a value: which key is due when. No clock, no waiting.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use pacing::Backoff;
use tokio::time::Instant;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(60));
/// No pacing interval is longer than this.
const PACE_MAX: Duration = Duration::from_secs(10);
/// Beyond so many remembered takes, and twice as many as were left last time, those too old to pace anything are dropped.
const TAKEN_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Agenda {
    /// By due time, then by key: so equal times always come in the same order.
    order: BTreeSet<(Instant, String)>,
    /// The due time of each key of `order`.
    waiting: HashMap<String, Instant>,
    /// Taken and not done.
    running: HashMap<String, Running>,
    /// How often each key has failed since it last succeeded.
    failures: HashMap<String, u32>,
    /// When each key was last taken, for pacing.
    taken: HashMap<String, Instant>,
    /// How many of them were left when the old ones were last dropped.
    left: usize,
    pub closed: bool,
}

/// A key that was taken.
struct Running {
    since: Instant,
    /// The due time at which it was added meanwhile.
    again: Option<Instant>,
}

/// A key that was due.
#[derive(Debug)]
pub(super) struct Taken {
    pub key: String,
    pub due: Instant,
}

/// Rounds `due` up to a whole millisecond after `origin`. No timer is finer.
///
/// So thousands of keys that wait for the same second get equal times, and come sorted. The store and the watch caches find sorted keys
/// faster, for neighbours lie close together in their trees.
pub(super) fn next_tick(origin: Instant, due: Instant) -> Instant {
    let since = due - origin;
    origin + Duration::new(since.as_secs(), since.subsec_nanos().next_multiple_of(1_000_000))
}

impl Agenda {
    pub(super) fn add(&mut self, key: String, due: Instant) {
        if let Some(running) = self.running.get_mut(&key) {
            running.again = Some(running.again.map_or(due, |earlier| earlier.min(due)));
            return;
        }
        match self.waiting.get(&key) {
            Some(earlier) if *earlier <= due => return,
            Some(later) => {
                self.order.remove(&(*later, key.clone()));
            }
            None => {}
        }
        self.waiting.insert(key.clone(), due);
        self.order.insert((due, key));
    }

    pub(super) fn add_paced(&mut self, key: String, now: Instant, interval: Duration) {
        let due = self.taken.get(&key).map_or(now, |last| now.max(*last + interval.min(PACE_MAX)));
        self.add(key, due);
    }

    pub(super) fn add_backoff(&mut self, key: String, now: Instant) {
        let failures = self.failures.entry(key.clone()).or_insert(0);
        let delay = BACKOFF.delay(*failures);
        *failures = failures.saturating_add(1);
        self.add(key, now + delay);
    }

    pub(super) fn wake_all(&mut self, now: Instant) {
        for key in self.waiting.keys().chain(self.running.keys()).cloned().collect::<Vec<_>>() {
            self.add(key, now);
        }
    }

    pub(super) fn forget(&mut self, key: &str) {
        self.failures.remove(key);
    }

    pub(super) fn take_ready(&mut self, now: Instant, max: usize) -> Vec<Taken> {
        let mut taken = Vec::new();
        while taken.len() < max && self.next_due().is_some_and(|due| due <= now) {
            let (due, key) = self.order.pop_first().expect("something is due");
            self.waiting.remove(&key);
            self.running.insert(key.clone(), Running { since: now, again: None });
            self.taken.insert(key.clone(), now);
            taken.push(Taken { key, due });
        }
        if self.taken.len() > TAKEN_MAX.max(2 * self.left) {
            self.taken.retain(|_, at| now.duration_since(*at) < PACE_MAX);
            self.left = self.taken.len();
        }
        taken
    }

    /// Answers since when it ran; `None` for a key that does not run.
    pub(super) fn done(&mut self, key: &str) -> Option<Instant> {
        let running = self.running.remove(key)?;
        if let Some(due) = running.again {
            self.add(key.to_owned(), due);
        }
        Some(running.since)
    }

    /// How many keys are due.
    pub(super) fn due(&self, now: Instant) -> usize {
        self.order.iter().take_while(|(due, _)| *due <= now).count()
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.order.first().map(|(due, _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agenda() -> (Agenda, Instant) {
        (Agenda::default(), Instant::now())
    }

    fn take(agenda: &mut Agenda, now: Instant, max: usize) -> Vec<String> {
        agenda.take_ready(now, max).into_iter().map(|taken| taken.key).collect()
    }

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn keys_of_one_tick_come_sorted_and_never_early() {
        let (mut agenda, now) = agenda();
        let micros = |n| now + Duration::from_micros(n);
        for (key, due) in [("d", 999_001), ("c", 999_700), ("b", 1_000_000), ("a", 1_000_001)] {
            agenda.add(key.into(), next_tick(now, micros(due)));
        }
        assert_eq!(take(&mut agenda, micros(1_000_000), 9), ["b", "c", "d"]);
    }

    #[test]
    fn the_earlier_of_two_due_times_wins() {
        let (mut agenda, now) = agenda();
        agenda.add("a".into(), now + seconds(9));
        agenda.add("a".into(), now + seconds(3));
        agenda.add("a".into(), now + seconds(7));
        assert_eq!(agenda.next_due(), Some(now + seconds(3)));
        assert_eq!((agenda.due(now + seconds(2)), agenda.due(now + seconds(3))), (0, 1));
        assert_eq!(take(&mut agenda, now + seconds(3), 5), ["a"]);
        assert_eq!(take(&mut agenda, now + seconds(10), 5), [""; 0]);
    }

    #[test]
    fn what_is_added_to_a_running_key_waits_for_done() {
        let (mut agenda, now) = agenda();
        agenda.add("a".into(), now);
        assert_eq!(take(&mut agenda, now, 1), ["a"]);
        agenda.add("a".into(), now + seconds(5));
        agenda.add("a".into(), now + seconds(1));
        assert_eq!(take(&mut agenda, now + seconds(9), 1), [""; 0]);
        assert_eq!(agenda.done("a"), Some(now));
        assert_eq!(agenda.next_due(), Some(now + seconds(1)));
        assert_eq!(agenda.done("a"), None);
    }

    #[test]
    fn pacing_delays_only_what_was_taken_lately() {
        let (mut agenda, now) = agenda();
        agenda.add_paced("a".into(), now, seconds(1));
        assert_eq!(take(&mut agenda, now, 1), ["a"]);
        agenda.done("a");
        agenda.add_paced("a".into(), now, seconds(1));
        assert_eq!(agenda.next_due(), Some(now + seconds(1)));
        agenda.take_ready(now + seconds(1), 1);
        agenda.done("a");
        agenda.add_paced("a".into(), now + seconds(30), seconds(1));
        assert_eq!(agenda.next_due(), Some(now + seconds(30)));
    }

    #[test]
    fn backoff_doubles_to_its_limit_and_forgets() {
        let (mut agenda, now) = agenda();
        let mut delays = Vec::new();
        for _ in 0..13 {
            agenda.add_backoff("a".into(), now);
            delays.push(agenda.next_due().unwrap() - now);
            agenda.take_ready(now + seconds(3600), 1);
            agenda.done("a");
        }
        assert_eq!(delays[0], Duration::from_millis(50));
        assert_eq!(delays[3], Duration::from_millis(400));
        assert_eq!(delays[12], seconds(60));
        agenda.forget("a");
        agenda.add_backoff("a".into(), now);
        assert_eq!(agenda.next_due(), Some(now + Duration::from_millis(50)));
    }

    #[test]
    fn takes_no_more_than_asked_in_due_order() {
        let (mut agenda, now) = agenda();
        for (key, due) in [("c", 3), ("a", 1), ("b", 2)] {
            agenda.add(key.into(), now + seconds(due));
        }
        assert_eq!(take(&mut agenda, now + seconds(9), 2), ["a", "b"]);
    }
}
