//! The network between members, as the probes see it.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// etcd's label for the member at the other end.
type To = [(&'static str, String); 1];

/// Clones write to the same series.
#[derive(Debug, Clone)]
pub struct PeerMetrics {
    round_trips: Family<To, Histogram>,
    failures: Family<To, Counter>,
}

impl PeerMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let round_trips: Family<To, Histogram> =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.0001, 2.0, 16)));
        let help = "Round-trip time of the probe that is sent to each other member once a second";
        registry.register("etcd_network_peer_round_trip_time_seconds", help, round_trips.clone());
        let failures = Family::default();
        registry.register(
            "etcd_network_peer_sent_failures",
            "Probes to another member that got no response",
            failures.clone(),
        );
        Self { round_trips, failures }
    }

    /// Member `id` responded after `round_trip`.
    pub fn responded(&self, id: u64, round_trip: Duration) {
        self.round_trips.get_or_create(&to(id)).observe(round_trip.as_secs_f64());
        // The series exists before the first failure, so that `rate` sees that one.
        self.failures.get_or_create(&to(id)).inc_by(0);
    }

    /// Member `id` did not respond.
    pub fn failed(&self, id: u64) {
        self.failures.get_or_create(&to(id)).inc();
    }
}

fn to(id: u64) -> To {
    [("To", format!("{id:x}"))]
}
