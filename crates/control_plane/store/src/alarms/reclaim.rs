//! Defragments the state near the quota. Compacted data counts towards it until its files are rewritten.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{INTERVAL, is_over_quota};
use crate::services::Context;

/// Below this share of the quota, RocksDB's own compactions suffice.
const FROM_PERCENT: i64 = 60;

/// What has happened since the last defragmentation.
#[derive(Clone, Copy, Default)]
struct Since {
    grown_bytes: i64,
    /// The largest number of keys, including deleted ones that were not yet pruned.
    peak_keys: usize,
    elapsed: Duration,
    /// How long the defragmentation took.
    took: Duration,
}

/// A store that is full of live data gains nothing, and so spends only a hundredth of its time on this.
fn is_worthwhile(bytes: i64, keys: usize, quota: i64, since: Since) -> bool {
    let may_have_garbage = since.grown_bytes >= quota / 20 || keys < since.peak_keys - since.peak_keys / 20;
    bytes >= quota / 100 * FROM_PERCENT && (may_have_garbage || since.elapsed >= since.took * 100)
}

pub async fn run(context: &Context) {
    let (mut reclaimed, mut left_bytes, mut ended, mut since) = (0, 0, Instant::now(), Since::default());
    loop {
        sleep(INTERVAL).await;
        let pruned = *context.pruned.borrow();
        if pruned <= reclaimed {
            continue;
        }
        let Some((bytes, keys)) = measure(context).await else { continue };
        let peak_keys = since.peak_keys.max(keys);
        since = Since { grown_bytes: bytes - left_bytes, peak_keys, elapsed: ended.elapsed(), ..since };
        if !is_worthwhile(bytes, keys, context.quota.bytes(), since) && !is_over_quota(context).await {
            continue;
        }
        reclaimed = pruned;
        let (view, begun) = (context.view.clone(), Instant::now());
        if threads::blocking(move || view.disk().defragment()).await.is_ok() {
            (ended, since) = (Instant::now(), Since { peak_keys: keys, took: begun.elapsed(), ..Since::default() });
            left_bytes = measure(context).await.map_or(0, |(bytes, _)| bytes);
            // A large state takes long to rewrite. Leave the disk to others for most of the time.
            sleep(since.took * 4).await;
        }
    }
}

/// The state's bytes and keys.
async fn measure(context: &Context) -> Option<(i64, usize)> {
    let view = context.view.clone();
    threads::blocking(move || (view.disk().sizes().0, view.shared().index.read().stored())).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nearly_full_store_is_rewritten_after_growth_or_deletions_and_otherwise_rarely() {
        let seconds = Duration::from_secs;
        let steady = Since { grown_bytes: 10, peak_keys: 100, elapsed: seconds(60), took: seconds(10) };
        assert!(!is_worthwhile(800, 99, 1000, steady));
        assert!(is_worthwhile(800, 90, 1000, steady));
        assert!(is_worthwhile(800, 99, 1000, Since { grown_bytes: 50, ..steady }));
        assert!(is_worthwhile(800, 99, 1000, Since { elapsed: seconds(1000), ..steady }));
        assert!(!is_worthwhile(500, 10, 1000, Since { grown_bytes: 500, ..steady }));
    }
}
