//! Limits how many layers are unpacked at once, because each may use a lot of memory.
//!
//! Each pull has one place that no other pull can take, and competes for a few more. So large images do not hold up a small one.

use tokio::sync::{Semaphore, SemaphorePermit};

const PULLS_MAX: usize = 8;
const SHARED_MAX: usize = 3;

/// The places of a node.
pub struct Places {
    reserved: Semaphore,
    shared: Semaphore,
}

/// The part of them that one pull can use.
pub struct Share<'a> {
    places: &'a Places,
    own: Semaphore,
}

/// The right to unpack one layer, until it is dropped.
pub struct Place<'a> {
    _node: SemaphorePermit<'a>,
    _own: Option<SemaphorePermit<'a>>,
}

impl Default for Places {
    fn default() -> Places {
        Places { reserved: Semaphore::new(PULLS_MAX), shared: Semaphore::new(SHARED_MAX) }
    }
}

impl Places {
    pub fn share(&self) -> Share<'_> {
        Share { places: self, own: Semaphore::new(1) }
    }
}

impl Share<'_> {
    pub async fn take(&self) -> Place<'_> {
        let reserved = async {
            let own = acquire(&self.own).await;
            Place { _node: acquire(&self.places.reserved).await, _own: Some(own) }
        };
        tokio::select! {
            biased;
            place = reserved => place,
            shared = acquire(&self.places.shared) => Place { _node: shared, _own: None },
        }
    }
}

async fn acquire(semaphore: &Semaphore) -> SemaphorePermit<'_> {
    semaphore.acquire().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn each_pull_has_a_place_and_the_node_has_a_limit() {
        let places = Places::default();
        let shares: Vec<Share> = (0..=PULLS_MAX).map(|_| places.share()).collect();
        let mut taken: Vec<Vec<Place>> =
            shares.iter().map(|share| std::iter::from_fn(|| share.take().now_or_never()).collect()).collect();
        assert_eq!(taken.iter().map(Vec::len).collect::<Vec<_>>(), [4, 1, 1, 1, 1, 1, 1, 1, 0]);
        taken[1].clear();
        assert!(shares[PULLS_MAX].take().now_or_never().is_some());
    }
}
