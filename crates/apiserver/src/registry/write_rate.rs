//! How much an agent may write. A node that was taken over could else fill the store, and stop everybody's writes.
//!
//! Each agent has a bucket of [`BURST`] bytes, into which [`PER_SECOND`] drop each second. That is far more than a node has to tell.

use std::collections::HashMap;
use std::time::Instant;

use api::status::{self, StatusError};
use parking_lot::Mutex;

use crate::context::Identity;

const PER_SECOND: f64 = (1 << 20) as f64;
const BURST: f64 = (32 << 20) as f64;

/// What each agent has left, and since when.
#[derive(Default)]
pub(crate) struct WriteRate(Mutex<HashMap<String, (f64, Instant)>>);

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
        let mut left = self.0.lock();
        let filled = |(left, since): (f64, Instant)| (left + PER_SECOND * (now - since).as_secs_f64()).min(BURST);
        let full = left.get(node).map_or(BURST, |entry| filled(*entry));
        if full < bytes {
            return false;
        }
        // Who has a full bucket needs no entry.
        left.retain(|_, entry| filled(*entry) < BURST);
        left.insert(node.to_string(), (full - bytes, now));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_burst_is_let_through_and_then_the_rate() {
        let (rate, begin) = (WriteRate::default(), Instant::now());
        assert!(rate.has("a", BURST, begin) && !rate.has("a", 1.0, begin) && rate.has("b", 1.0, begin));
        let later = begin + Duration::from_secs(1);
        assert!(rate.has("a", PER_SECOND, later) && !rate.has("a", 1.0, later));
        assert!(rate.has("c", 1.0, begin + Duration::from_secs(60)));
        assert_eq!(rate.0.lock().len(), 1, "the others are full again");
    }
}
