//! The metrics of the spool and its uploads.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Counters = Family<[(&'static str, &'static str); 1], Counter>;

pub struct Metrics {
    pub runs: Gauge,
    pub bytes: Gauge,
    pub single_copy: Gauge,
    pub stored: Counter,
    pub discarded: Counter,
    pub failed: Counter,
    pub dropped_for_size: Counter,
    pub dropped_for_disk: Counter,
    pub dropped_for_error: Counter,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let (runs, bytes, uploads, dropped): (Gauge, Gauge, Counters, Counters) = Default::default();
        let help =
            "Finished container runs whose logs wait for upload to the log archive, or for their second copy there";
        registry.register("raftsman_agent_log_spool_runs", help, runs.clone());
        registry.register("raftsman_agent_log_spool_bytes", "Size of the logs that wait for upload", bytes.clone());
        let single_copy: Gauge = Gauge::default();
        let help = "Of the runs in the spool, those whose logs one server has, and that wait for their second copy";
        registry.register("raftsman_agent_log_spool_uncopied_runs", help, single_copy.clone());
        let help = "Attempts to upload the log of a run, by result: stored, discarded (by the server, for example because \
                    the archive is off) or failed (and retried)";
        registry.register("raftsman_agent_log_uploads", help, uploads.clone());
        let help = "Logs of runs that were dropped before their upload, by reason: size (the spool was full), disk (disk \
                    pressure) or error";
        registry.register("raftsman_agent_logs_dropped", help, dropped.clone());
        let result = |value| uploads.get_or_create_owned(&[("result", value)]);
        let reason = |value| dropped.get_or_create_owned(&[("reason", value)]);
        Metrics {
            runs,
            bytes,
            single_copy,
            stored: result("stored"),
            discarded: result("discarded"),
            failed: result("failed"),
            dropped_for_size: reason("size"),
            dropped_for_disk: reason("disk"),
            dropped_for_error: reason("error"),
        }
    }
}
