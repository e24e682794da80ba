//! The revision that all kinds have reached, and the requests that wait for a later one.
//!
//! A waiting request is not woken before its revision. Thousands wait while a server starts or lags, and waking them for each
//! revision, or on a timer, would take the CPU from the feed that they wait for.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

/// How often progress is requested while something waits.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(25);

/// The awaited revision, and a number that makes the key unique.
type Key = (i64, u64);

#[derive(Default)]
pub(super) struct Revision {
    current: watch::Sender<i64>,
    /// Removing an entry wakes its request.
    waiting: Mutex<BTreeMap<Key, oneshot::Sender<Infallible>>>,
    next: AtomicU64,
    /// Held by the one request that repeats `progress` for all.
    repeating: tokio::sync::Mutex<()>,
    /// Tells the feed to ask the store for progress.
    pub progress: Notify,
}

impl Revision {
    pub fn get(&self) -> i64 {
        *self.current.borrow()
    }

    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.current.subscribe()
    }

    pub fn set(&self, revision: i64) {
        self.current.send_replace(revision);
        let mut waiting = self.waiting.lock();
        while let Some(due) = waiting.first_entry().filter(|first| first.key().0 <= revision) {
            due.remove();
        }
    }

    pub async fn reached(&self, revision: i64) {
        let (key, (sender, removed)) = ((revision, self.next.fetch_add(1, Ordering::Relaxed)), oneshot::channel());
        self.waiting.lock().insert(key, sender);
        let _entry = Entry(self, key);
        // After the insertion, so that no `set` is missed.
        if self.get() < revision {
            self.progress.notify_one();
            tokio::select! {
                biased;
                _ = removed => {}
                never = self.repeat_progress() => match never {},
            }
        }
    }

    async fn repeat_progress(&self) -> Infallible {
        let _alone = self.repeating.lock().await;
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            self.progress.notify_one();
        }
    }
}

/// Removes the entry of a request that has given up.
struct Entry<'a>(&'a Revision, Key);

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::{Context, Wake, Waker};

    use futures::FutureExt;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicU64);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn neither_time_nor_an_earlier_revision_wakes_a_second_request() {
        let (revision, wakes) = (Revision::default(), Arc::new(Wakes::default()));
        let [mut first, mut second] = [9, 5].map(|awaited| Box::pin(revision.reached(awaited)));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.poll_unpin(&mut Context::from_waker(&Waker::from(wakes.clone()))).is_pending());
        revision.set(4);
        assert!(tokio::time::timeout(3 * PROGRESS_INTERVAL, &mut first).await.is_err());
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);

        revision.set(5);
        assert_eq!((wakes.0.load(Ordering::Relaxed), second.now_or_never()), (1, Some(())));
        drop(first);
        assert!(revision.waiting.lock().is_empty());
    }

    #[tokio::test]
    async fn progress_is_requested_until_the_last_request_ends() {
        let revision = Revision::default();
        let feed = async {
            for next in 1..=4 {
                revision.progress.notified().await;
                revision.set(next);
            }
        };
        let all = async { tokio::join!(revision.reached(1), revision.reached(4), feed) };
        assert!(tokio::time::timeout(Duration::from_secs(60), all).await.is_ok());
    }
}
