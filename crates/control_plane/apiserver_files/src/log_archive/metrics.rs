//! The metrics of the log archive.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Counters = Family<[(&'static str, &'static str); 1], Counter>;

#[derive(Default)]
pub struct Metrics {
    uploads: Counters,
    deleted: Counters,
    copies: Counters,
    pub bytes: Gauge,
    pub uncopied: Gauge,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics::default();
        let help = "Container logs that agents have uploaded to this server, by result: stored, discarded, or failed and \
                    left on the node";
        registry.register("raftsman_log_archive_uploads", help, metrics.uploads.clone());
        let help = "Archived logs that this server has deleted, by reason: age, size, disk or namespace";
        registry.register("raftsman_log_archive_deleted", help, metrics.deleted.clone());
        let help = "Size of the archived logs in this server's directory or bucket, each rounded up to 4 KiB";
        registry.register("raftsman_log_archive_bytes", help, metrics.bytes.clone());
        let help =
            "Archived logs and parts of logs that only this server has, although another server should have a copy";
        registry.register("raftsman_log_archive_uncopied_logs", help, metrics.uncopied.clone());
        let help = "Copies of archived logs and their parts, by reason: upload or repair (sent to another server), or damage \
                    (fetched in place of a damaged one)";
        registry.register("raftsman_log_archive_copies", help, metrics.copies.clone());
        // `increase` misses the first event of a series that does not start at 0.
        for result in ["stored", "discarded", "failed"] {
            metrics.uploads(result);
        }
        for reason in ["age", "size", "disk", "namespace"] {
            metrics.deleted(reason);
        }
        for reason in ["upload", "repair", "damage"] {
            metrics.copies(reason);
        }
        metrics
    }

    pub fn copies(&self, reason: &'static str) -> Counter {
        self.copies.get_or_create(&[("reason", reason)]).clone()
    }

    pub fn uploads(&self, result: &'static str) -> Counter {
        self.uploads.get_or_create(&[("result", result)]).clone()
    }

    pub fn deleted(&self, reason: &'static str) -> Counter {
        self.deleted.get_or_create(&[("reason", reason)]).clone()
    }
}
