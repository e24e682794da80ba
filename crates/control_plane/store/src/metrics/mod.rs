//! What the store counts and measures, under etcd's names where etcd has them, so that dashboards and alerts made for
//! etcd work.
//!
//! [`Metrics`] are the handles that the rooms write to; [`Gauges`] reads, at each scrape, what is known anyway. Both lie
//! in the registry that the caller of the store hands in: there is nothing global.

mod gauges;
mod peers;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

pub use gauges::Gauges;
use peers::PeerMetrics;

/// Where a process keeps its metrics; what is registered stays until the process ends.
pub type SharedRegistry = Arc<Mutex<Registry>>;

/// From here on applying a batch counts as slow; etcd's limit.
const SLOW_APPLY: Duration = Duration::from_millis(100);

/// Handles of everything that is counted while it happens; clones write to the same.
#[derive(Debug, Clone)]
pub struct Metrics {
    pub wal_fsync: Histogram,
    pub wal_entries: Counter,
    pub backend_commit: Histogram,
    apply: Histogram,
    slow_apply: Counter,
    pub leader_changes: Counter,
    proposals_pending: Gauge,
    proposals_failed: Counter,
    pub read_indexes_failed: Counter,
    pub ranges: Counter,
    pub puts: Counter,
    pub deletes: Counter,
    pub txns: Counter,
    pub leases_granted: Counter,
    pub leases_revoked: Counter,
    pub leases_renewed: Counter,
    pub leases_expired: Counter,
    pub peers: PeerMetrics,
}

/// Doubling from 1 ms to 8 s, as etcd's for its disks.
fn disk() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 14))
}

impl Default for Metrics {
    /// For a store whose metrics nobody asks for.
    fn default() -> Self {
        Self::register(&mut Registry::default())
    }
}

impl Metrics {
    /// Handles that `registry` knows.
    pub fn register(registry: &mut Registry) -> Self {
        let peers = PeerMetrics::register(registry);
        let mut histogram = |name: &str, help: &str, histogram: Histogram| {
            registry.register(name, help, histogram.clone());
            histogram
        };
        let wal_fsync = histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Latency of writes to the Raft log, including the fsync",
            disk(),
        );
        let backend_commit = histogram(
            "etcd_disk_backend_commit_duration_seconds",
            "Latency of writing one batch to the state database",
            disk(),
        );
        let apply = histogram(
            "etcd_server_apply_duration_seconds",
            "Latency of applying one batch of committed entries",
            Histogram::new(exponential_buckets(0.0001, 2.0, 20)),
        );
        let proposals_pending = Gauge::default();
        let help = "Number of proposals waiting to be committed and applied";
        registry.register("etcd_server_proposals_pending", help, proposals_pending.clone());
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        Self {
            wal_fsync,
            backend_commit,
            apply,
            peers,
            proposals_pending,
            wal_entries: counter("raftsman_store_log_entries", "Entries written to the Raft log"),
            slow_apply: counter("etcd_server_slow_apply", "Batches that took longer than 100 ms to apply"),
            leader_changes: counter("etcd_server_leader_changes_seen", "Leader changes seen by this member"),
            proposals_failed: counter(
                "etcd_server_proposals_failed",
                "Proposals that failed because of a missing leader, a leader change or a timeout",
            ),
            read_indexes_failed: counter(
                "etcd_server_read_indexes_failed",
                "Linearizable reads that the leader did not confirm in time",
            ),
            ranges: counter("etcd_mvcc_range", "Range requests received by this member"),
            puts: counter("etcd_mvcc_put", "Put requests received by this member"),
            deletes: counter("etcd_mvcc_delete", "Delete requests received by this member"),
            txns: counter("etcd_mvcc_txn", "Transactions received by this member"),
            leases_granted: counter("etcd_debugging_lease_granted", "Leases granted through this member"),
            leases_revoked: counter("etcd_debugging_lease_revoked", "Leases revoked through this member"),
            leases_renewed: counter(
                "etcd_debugging_lease_renewed",
                "Lease renewals handled by this member as the leader",
            ),
            leases_expired: counter(
                "etcd_server_lease_expired",
                "Leases that expired while this member was the leader",
            ),
        }
    }

    /// A batch has been applied within `took`.
    pub fn applied(&self, took: Duration) {
        self.apply.observe(took.as_secs_f64());
        if took > SLOW_APPLY {
            self.slow_apply.inc();
        }
    }

    /// A proposal waits until the guard is dropped; it counts as failed unless [`Pending::settled`].
    pub fn proposed(&self) -> Pending<'_> {
        self.proposals_pending.inc();
        Pending { metrics: self, settled: false }
    }
}

/// A proposal that waits.
pub struct Pending<'a> {
    metrics: &'a Metrics,
    settled: bool,
}

impl Pending<'_> {
    /// The machine has answered, whatever it said.
    pub fn settled(mut self) {
        self.settled = true;
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.metrics.proposals_pending.dec();
        if !self.settled {
            self.metrics.proposals_failed.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_without_outcome_has_failed() {
        let metrics = Metrics::default();
        let (kept, lost) = (metrics.proposed(), metrics.proposed());
        assert_eq!(metrics.proposals_pending.get(), 2);
        kept.settled();
        assert_eq!((metrics.proposals_pending.get(), metrics.proposals_failed.get()), (1, 0));
        drop(lost);
        assert_eq!((metrics.proposals_pending.get(), metrics.proposals_failed.get()), (0, 1));
    }

    #[test]
    fn a_slow_batch_is_counted_as_such() {
        let metrics = Metrics::default();
        metrics.applied(Duration::from_millis(100));
        metrics.applied(Duration::from_millis(101));
        assert_eq!(metrics.slow_apply.get(), 1);
    }
}
