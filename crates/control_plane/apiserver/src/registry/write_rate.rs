//! How much an agent may write. A node that was taken over could else fill the store, and stop everybody's writes.

use std::collections::HashMap;
use std::time::Instant;

use api::status::{self, StatusError};
use apiserver_core::model::context::Identity;
use pacing::{Rate, TokenBucket};
use parking_lot::Mutex;

/// In bytes, and far above what a node needs.
const RATE: Rate = Rate { per_second: (1 << 20) as f64, burst: (32 << 20) as f64 };

/// A token bucket per node.
#[derive(Default)]
pub(crate) struct WriteRate(Mutex<HashMap<String, TokenBucket>>);

impl WriteRate {
    /// Takes so many bytes from the caller's bucket, if it is the agent of a node.
    ///
    /// # Errors
    /// 429 when it does not hold so many.
    pub(super) fn take(&self, identity: &Identity, bytes: usize, now: Instant) -> Result<(), StatusError> {
        match identity.node() {
            Some(node) if !self.has(node, bytes as f64, now) => {
                Err(status::too_many_requests("this node exceeded its write rate limit; try again later", 1))
            }
            _ => Ok(()),
        }
    }

    fn has(&self, node: &str, bytes: f64, now: Instant) -> bool {
        let mut buckets = self.0.lock();
        buckets.retain(|_, bucket| bucket.available(RATE, now) < RATE.burst);
        buckets.entry(node.to_owned()).or_default().take(RATE, bytes, now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_burst_is_let_through_and_then_the_rate() {
        let (rate, begin) = (WriteRate::default(), Instant::now());
        assert!(rate.has("a", RATE.burst, begin) && !rate.has("a", 1.0, begin) && rate.has("b", 1.0, begin));
        let later = begin + Duration::from_secs(1);
        assert!(rate.has("a", RATE.per_second, later) && !rate.has("a", 1.0, later));
        assert!(rate.has("c", 1.0, begin + Duration::from_secs(60)));
        assert_eq!(rate.0.lock().len(), 1, "the others are full again");
    }
}
