//! What the scheduler counts and measures, under the names that Kubernetes' scheduler gives it.

use std::time::Duration;

use client::SharedRegistry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    attempts: Family<[(&'static str, &'static str); 1], Counter>,
    pass: Histogram,
    pending: Gauge,
    leading: Gauge,
}

impl Metrics {
    pub fn register(registry: &SharedRegistry) -> Self {
        let mut registry = registry.lock();
        let metrics = Metrics {
            attempts: Family::default(),
            pass: Histogram::new(exponential_buckets(0.0001, 2.0, 16)),
            pending: Gauge::default(),
            leading: Gauge::default(),
        };
        let help =
            "Attempts to schedule a Pod, by result: scheduled, unschedulable (no node fits) or error (binding failed)";
        registry.register("scheduler_schedule_attempts", help, metrics.attempts.clone());
        let help = "Duration of one scheduling pass over up to 256 pending Pods";
        registry.register("scheduler_scheduling_algorithm_duration_seconds", help, metrics.pass.clone());
        registry.register("scheduler_pending_pods", "Number of Pods waiting for a node", metrics.pending.clone());
        let help = "1 if the scheduler of this process holds the leader lock, otherwise 0";
        registry.register("raftsman_scheduler_leading", help, metrics.leading.clone());
        metrics
    }

    /// A pass has decided: so many Pods got a node, so many are told that none fits.
    pub fn passed(&self, placed: usize, refused: usize, took: Duration) {
        self.pass.observe(took.as_secs_f64());
        self.attempts.get_or_create(&[("result", "scheduled")]).inc_by(placed as u64);
        self.attempts.get_or_create(&[("result", "unschedulable")]).inc_by(refused as u64);
    }

    /// These many binds were refused.
    pub fn failed(&self, binds: usize) {
        self.attempts.get_or_create(&[("result", "error")]).inc_by(binds as u64);
    }

    /// So many Pods wait, and this scheduler decides about them or doesn't.
    pub fn state(&self, pending: usize, leading: bool) {
        self.pending.set(pending as i64);
        self.leading.set(i64::from(leading));
    }
}
