//! How a worker hears of its Pod: one slot, in which a newer Pod replaces an older one that was not taken yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::meta::Object;
use parking_lot::Mutex;
use proto::core_v1::Pod;
use tokio::sync::Notify;

/// News of a Pod.
#[derive(Debug, PartialEq)]
pub enum News {
    Changed(Box<Pod>),
    /// Its object is no more.
    Gone,
}

/// Clones are the same mailbox.
#[derive(Clone, Default)]
pub struct Mailbox {
    slot: Arc<Slot>,
}

#[derive(Default)]
struct Slot {
    news: Mutex<Option<News>>,
    /// Kept apart from the news, which a later event may replace.
    is_relisted: AtomicBool,
    wake: Notify,
}

impl Mailbox {
    pub fn put(&self, news: News) {
        *self.slot.news.lock() = Some(news);
        self.slot.wake.notify_one();
    }

    /// The Pod as a new list shows it. After a restore that may be older than what the worker has reported.
    pub fn put_relisted(&self, pod: Pod) {
        // Under the lock, so that the worker never takes this Pod without the flag.
        let mut news = self.slot.news.lock();
        self.slot.is_relisted.store(true, Ordering::SeqCst);
        *news = Some(News::Changed(Box::new(pod)));
        self.slot.wake.notify_one();
    }

    /// Whether the Pod was listed again since the last call.
    pub fn take_relisted(&self) -> bool {
        self.slot.is_relisted.swap(false, Ordering::SeqCst)
    }

    pub fn try_take(&self) -> Option<News> {
        self.slot.news.lock().take()
    }

    /// Completes when the news are that the Pod is deleted, and leaves them in the mailbox. Cancel-safe.
    pub async fn deletion(&self) {
        let is_deletion = |news: &News| match news {
            News::Changed(pod) => pod.is_deleting(),
            News::Gone => true,
        };
        while !self.slot.news.lock().as_ref().is_some_and(is_deletion) {
            self.slot.wake.notified().await;
        }
    }

    /// Cancel-safe: news that were not taken stay.
    pub async fn take(&self) -> News {
        loop {
            if let Some(news) = self.try_take() {
                return news;
            }
            self.slot.wake.notified().await;
        }
    }
}
