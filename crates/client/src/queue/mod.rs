//! The work queue: keys that wait for reconcile.
//!
//! ```text
//!   add, add_after, add_paced, add_backoff          take_ready(max)            done(key)
//!              |                                          |                       |
//!              v                                          v                       v
//!        +-----------+   due time reached   +-----------------------+   added meanwhile: waits again
//!        |  waiting  | -------------------> |  running (exclusive)  | --------------------------+
//!        +-----------+                      +-----------------------+                           |
//!              ^                                                                                |
//!              +--------------------------------------------------------------------------------+
//! ```
//!
//! A key is in the queue at most once: of two due times the earlier wins. A key that runs is never handed out a second
//! time before [`WorkQueue::done`]; if it is added meanwhile, it waits for that. The queue tells nothing but the key: whoever
//! takes it looks at how things are now, never at what happened.
//!
//! The rules are in [`agenda`], which is pure (the time is an argument); this file adds the clock and the waiting.

mod agenda;
mod metrics;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use agenda::{Agenda, next_tick};
use metrics::Measured;
pub use metrics::QueueMetrics;

/// No key waits longer than this, whatever is asked for: it is looked at then, and waits anew. Users may ask for times that no
/// clock can hold.
const DELAY_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// A cloneable handle; all clones are the same queue. Keys are `namespace/name`, or whatever their taker understands.
#[derive(Clone)]
pub struct WorkQueue {
    shared: Arc<Shared>,
}

struct Shared {
    // Held for a few map operations at a time, and never over an await.
    agenda: Mutex<Agenda>,
    // Told when the earliest due time may have moved forward, and at shutdown.
    changed: Notify,
    measured: Measured,
    /// Ticks are counted from here.
    created: Instant,
}

impl WorkQueue {
    /// Its metrics carry this name.
    pub fn new(name: &'static str, metrics: &QueueMetrics) -> Self {
        let shared = Arc::new_cyclic(|queue: &Weak<Shared>| {
            let queue = queue.clone();
            let due = move || queue.upgrade().map(|queue| queue.agenda.lock().due(Instant::now()));
            Shared {
                agenda: Mutex::default(),
                changed: Notify::new(),
                measured: metrics.of(name, Box::new(due)),
                created: Instant::now(),
            }
        });
        WorkQueue { shared }
    }

    /// Due now.
    pub fn add(&self, key: impl Into<String>) {
        self.shared.measured.added();
        self.change(|agenda, now| agenda.add(key.into(), now));
    }

    /// Due after `delay`, unless it is already due earlier. The delay is cut to [`DELAY_MAX`], and its end is rounded up to a millisecond.
    pub fn add_after(&self, key: impl Into<String>, delay: Duration) {
        self.shared.measured.added();
        self.change(|agenda, now| agenda.add(key.into(), next_tick(self.shared.created, now + delay.min(DELAY_MAX))));
    }

    /// Due now, but at least `interval` after it was last taken: what happens often (the Pods of a big Job) is looked at in
    /// batches, what happens once is looked at at once.
    pub fn add_paced(&self, key: impl Into<String>, interval: Duration) {
        self.shared.measured.added();
        self.change(|agenda, now| agenda.add_paced(key.into(), now, interval));
    }

    /// Due after a delay that doubles with each call until [`WorkQueue::forget`].
    pub fn add_backoff(&self, key: impl Into<String>) {
        self.shared.measured.retried();
        self.change(|agenda, now| agenda.add_backoff(key.into(), now));
    }

    /// Makes every waiting or running key due now.
    pub fn wake_all(&self) {
        self.change(Agenda::wake_all);
    }

    /// The key succeeded: its next back-off starts small again.
    pub fn forget(&self, key: &str) {
        self.shared.agenda.lock().forget(key);
    }

    /// Waits until a key is due, and takes up to `max` that are. They run until [`WorkQueue::done`]. None after shutdown.
    pub async fn take_ready(&self, max: usize) -> Option<Vec<String>> {
        loop {
            let changed = self.shared.changed.notified();
            let next = {
                let mut agenda = self.shared.agenda.lock();
                if agenda.closed {
                    return None;
                }
                let now = Instant::now();
                let taken = agenda.take_ready(now, max);
                if !taken.is_empty() {
                    drop(agenda);
                    taken.iter().for_each(|taken| self.shared.measured.taken(now - taken.due));
                    // Another taker may find more.
                    self.shared.changed.notify_one();
                    return Some(taken.into_iter().map(|taken| taken.key).collect());
                }
                agenda.next_due()
            };
            match next {
                Some(due) => tokio::select! {
                    () = changed => {}
                    () = tokio::time::sleep_until(due) => {}
                },
                None => changed.await,
            }
        }
    }

    /// Ends the run of a taken key; if it was added meanwhile, it waits again.
    pub fn done(&self, key: &str) {
        let mut ran = None;
        self.change(|agenda, now| ran = agenda.done(key).map(|since| now - since));
        if let Some(ran) = ran {
            self.shared.measured.done(ran);
        }
    }

    /// Ends every [`WorkQueue::take_ready`], now and later.
    pub fn close(&self) {
        self.shared.agenda.lock().closed = true;
        self.shared.changed.notify_waiters();
        self.shared.changed.notify_one();
    }

    fn change(&self, change: impl FnOnce(&mut Agenda, Instant)) {
        let earlier = {
            let mut agenda = self.shared.agenda.lock();
            let before = agenda.next_due();
            change(&mut agenda, Instant::now());
            let after = agenda.next_due();
            after.is_some() && (before.is_none() || after < before)
        };
        // Takers sleep until the earliest due time, so only an earlier one concerns them.
        if earlier {
            self.shared.changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue() -> WorkQueue {
        WorkQueue::new("a test", &QueueMetrics::default())
    }

    #[tokio::test]
    async fn takes_in_due_order_and_excludes_a_running_key() {
        let queue = queue();
        // So late that no busy machine comes here only then.
        queue.add_after("late", Duration::from_secs(1));
        queue.add("now");
        assert_eq!(queue.take_ready(10).await.unwrap(), ["now"]);
        queue.add("now");
        assert_eq!(queue.take_ready(10).await.unwrap(), ["late"]);
        queue.done("now");
        assert_eq!(queue.take_ready(10).await.unwrap(), ["now"]);
    }

    #[tokio::test]
    async fn an_add_wakes_a_sleeping_taker() {
        let queue = queue();
        let taker = tokio::spawn({
            let queue = queue.clone();
            async move { queue.take_ready(1).await }
        });
        tokio::task::yield_now().await;
        queue.add("a");
        assert_eq!(taker.await.unwrap(), Some(vec!["a".to_owned()]));
    }

    #[tokio::test]
    async fn a_delay_that_no_clock_can_hold_is_a_month() {
        let queue = queue();
        queue.add_after("never", Duration::MAX);
        let due = queue.shared.agenda.lock().next_due().unwrap();
        assert!(due < Instant::now() + DELAY_MAX + Duration::from_millis(1));
        assert_eq!(due, next_tick(queue.shared.created, due));
        queue.add("now");
        assert_eq!(queue.take_ready(2).await.unwrap(), ["now"]);
    }

    #[tokio::test]
    async fn what_happens_in_it_is_measured() {
        let mut registry = prometheus_client::registry::Registry::default();
        let queue = WorkQueue::new("jobs", &QueueMetrics::register(&mut registry));
        queue.add("a");
        queue.add("b");
        queue.add_after("later", Duration::from_secs(60));
        queue.add_backoff("later");
        assert_eq!(queue.take_ready(1).await.unwrap(), ["a"]);
        queue.done("a");
        let mut text = String::new();
        prometheus_client::encoding::prometheus_text::encode(&mut text, &registry).unwrap();
        for line in [
            "workqueue_depth{name=\"jobs\"} 1",
            "workqueue_adds_total{name=\"jobs\"} 3",
            "workqueue_retries_total{name=\"jobs\"} 1",
            "workqueue_queue_duration_seconds_count{name=\"jobs\"} 1",
            "workqueue_work_duration_seconds_count{name=\"jobs\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }

    #[tokio::test]
    async fn close_ends_takers() {
        let queue = queue();
        let taker = tokio::spawn({
            let queue = queue.clone();
            async move { queue.take_ready(1).await }
        });
        tokio::task::yield_now().await;
        queue.close();
        assert_eq!(taker.await.unwrap(), None);
    }
}
