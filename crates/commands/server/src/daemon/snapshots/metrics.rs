//! The metrics of scheduled snapshots.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::backup::status::Taken;

#[derive(Default)]
pub struct Metrics {
    pub taken: Counter,
    pub failures: Counter,
    last_success: Gauge,
    last_bytes: Gauge,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics::default();
        let help = "Scheduled snapshots that this server has written and verified";
        registry.register("raftsman_snapshots", help, metrics.taken.clone());
        let help = "Failed attempts of this server to take a scheduled snapshot or to delete expired ones";
        registry.register("raftsman_snapshot_failures", help, metrics.failures.clone());
        let help = "Unix time of the latest scheduled snapshot that any server wrote to this server's destination";
        registry.register("raftsman_snapshot_last_success_timestamp_seconds", help, metrics.last_success.clone());
        registry.register("raftsman_snapshot_size_bytes", "Size of that snapshot", metrics.last_bytes.clone());
        metrics
    }

    pub fn set_last(&self, last: &Taken) {
        self.last_success.set(last.time.timestamp());
        self.last_bytes.set(last.bytes as i64);
    }
}
