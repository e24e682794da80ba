//! Bounds the Raft log by bytes. openraft counts only entries, which can have a megabyte each, and a start reads them all.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Node;
use crate::machine::View;
use crate::raft::state::RocksDisk;

/// Uncompressed bytes between two snapshots, unless an eighth of the quota is less.
const SNAPSHOT_BYTES: i64 = 256 << 20;
const INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Takes a snapshot whenever the log has grown enough, and purges the log up to the previous one. Never returns.
    pub async fn bound_log(&self, view: &View<RocksDisk>, quota: i64) {
        let mut previous = self.status().applied_index;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (appended, view) = (self.appended.load(Ordering::Relaxed) as i64, view.clone());
            // A member that receives a large snapshot must still find the entries after it.
            let exceeds_state = move || appended >= 2 * view.disk().sizes().0;
            if appended < SNAPSHOT_BYTES.min(quota / 8) || !threads::blocking(exceeds_state).await.unwrap_or(false) {
                continue;
            }
            self.appended.store(0, Ordering::Relaxed);
            let purged = std::mem::replace(&mut previous, self.status().applied_index);
            // These fail only if Raft has stopped. It never purges entries that are in no snapshot.
            self.reach.raft.trigger().purge_log(purged).await.ok();
            self.reach.raft.trigger().snapshot().await.ok();
        }
    }
}
