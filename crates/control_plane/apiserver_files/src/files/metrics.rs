//! The metrics of the files of Jobs.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::retention::Kind;

#[derive(Default)]
pub(super) struct Metrics {
    pub bytes: Gauge,
    pub lost: Gauge,
    pub uncopied: Gauge,
    pub evicted: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics::default();
        let help = "Uncompressed size of all uploads and results, with shared chunks counted once, which --files-max-size limits";
        registry.register("raftsman_files_bytes", help, metrics.bytes.clone());
        let help = "Uploads and results whose data no server has";
        registry.register("raftsman_files_lost_bundles", help, metrics.lost.clone());
        let help = "Uploads and results that this server has yet to check or copy";
        registry.register("raftsman_files_uncopied_bundles", help, metrics.uncopied.clone());
        let help = "Bundles that this server has deleted to make room, by type";
        registry.register("raftsman_files_evicted_bundles", help, metrics.evicted.clone());
        for kind in Kind::ALL {
            metrics.evicted.get_or_create(&[("type", kind.name())]).inc_by(0);
        }
        metrics
    }
}
