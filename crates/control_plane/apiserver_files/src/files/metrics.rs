//! The metrics of the files of Jobs.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(super) struct Metrics {
    pub bytes: Gauge,
    pub lost: Gauge,
    pub uncopied: Gauge,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics::default();
        let help = "Uncompressed size of all uploads and results, which --files-max-size limits";
        registry.register("raftsman_files_bytes", help, metrics.bytes.clone());
        let help = "Uploads and results whose data no server has";
        registry.register("raftsman_files_lost_bundles", help, metrics.lost.clone());
        let help = "Uploads and results that this server has yet to check or copy";
        registry.register("raftsman_files_uncopied_bundles", help, metrics.uncopied.clone());
        metrics
    }
}
