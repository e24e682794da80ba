//! The size of the history, and what it has lost.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

/// Clones write to the same series.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    records: Gauge,
    size: Gauge,
    limit: Gauge,
    pruned: Family<Reason, Counter>,
    dropped: Family<Reason, Counter>,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Metrics::default();
        registry.register("raftsman_history_records", "Number of Job records in the store", metrics.records.clone());
        let help = "Size of the Job records and their templates, including the overhead of their keys";
        registry.register("raftsman_history_size_bytes", help, metrics.size.clone());
        let help = "Size above which Job records are pruned";
        registry.register("raftsman_history_limit_bytes", help, metrics.limit.clone());
        let help = "Job records that this server deleted because of their age, the size limit or a deleted namespace";
        registry.register("raftsman_history_pruned", help, metrics.pruned.clone());
        let help =
            "Job records that this server did not write because of a full history, an etcd alarm or a store error";
        registry.register("raftsman_history_dropped", help, metrics.dropped.clone());
        ["age", "size", "namespace"].into_iter().for_each(|reason| metrics.pruned(reason, 0));
        ["full", "alarm", "error"].into_iter().for_each(|reason| metrics.dropped(reason, 0));
        metrics
    }

    pub(super) fn stored(&self, records: usize, bytes: u64) {
        self.records.set(records as i64);
        self.size.set(bytes as i64);
    }

    pub fn limit(&self, bytes: u64) {
        self.limit.set(bytes as i64);
    }

    pub fn pruned(&self, reason: &'static str, count: usize) {
        self.pruned.get_or_create(&Reason { reason }).inc_by(count as u64);
    }

    pub fn dropped(&self, reason: &'static str, count: usize) {
        self.dropped.get_or_create(&Reason { reason }).inc_by(count as u64);
    }
}
