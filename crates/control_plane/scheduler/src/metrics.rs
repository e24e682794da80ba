//! What the scheduler counts and measures, under the names that Kubernetes' scheduler gives it.

use std::time::Duration;

use chrono::{DateTime, Utc};
use client::SharedRegistry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::pass::Pass;
use crate::scheduler::Scheduler;

#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    attempts: Family<[(&'static str, &'static str); 1], Counter>,
    pass: Histogram,
    pending: Gauge,
    leading: Gauge,
    waited: Histogram,
    preemptions: Counter,
    victims: Histogram,
    reservations: Gauge,
    reserved_nodes: Gauge,
    yields: Counter,
}

impl Metrics {
    pub fn register(registry: &SharedRegistry) -> Self {
        let mut registry = registry.lock();
        let metrics = Metrics {
            attempts: Family::default(),
            pass: Histogram::new(exponential_buckets(0.0001, 2.0, 16)),
            pending: Gauge::default(),
            leading: Gauge::default(),
            waited: Histogram::new(exponential_buckets(0.01, 2.0, 20)),
            preemptions: Counter::default(),
            victims: Histogram::new(exponential_buckets(1.0, 2.0, 7)),
            reservations: Gauge::default(),
            reserved_nodes: Gauge::default(),
            yields: Counter::default(),
        };
        let help =
            "Attempts to schedule a Pod, by result: scheduled, unschedulable (no node fits) or error (binding failed)";
        registry.register("scheduler_schedule_attempts", help, metrics.attempts.clone());
        let help = "Duration of one scheduling pass over up to 256 pending Pods";
        registry.register("scheduler_scheduling_algorithm_duration_seconds", help, metrics.pass.clone());
        registry.register("scheduler_pending_pods", "Number of Pods waiting for a node", metrics.pending.clone());
        let help = "1 if the scheduler of this process holds the leader lock, otherwise 0";
        registry.register("raftsman_scheduler_leading", help, metrics.leading.clone());
        let help =
            "Time from a Pod's creation, which is stored in whole seconds, until the scheduler has chosen its node";
        registry.register("scheduler_pod_scheduling_sli_duration_seconds", help, metrics.waited.clone());
        let help = "Preemptions that the scheduler has started";
        registry.register("scheduler_preemption_attempts", help, metrics.preemptions.clone());
        registry.register("scheduler_preemption_victims", "Victims of one preemption", metrics.victims.clone());
        let help = "Number of Pods and gangs that have reserved nodes";
        registry.register("raftsman_scheduler_reservations", help, metrics.reservations.clone());
        let help = "Number of nodes that are reserved";
        registry.register("raftsman_scheduler_reserved_nodes", help, metrics.reserved_nodes.clone());
        let help = "Reservations that have yielded, because they kept Pods waiting without making progress";
        registry.register("raftsman_scheduler_reservation_yields", help, metrics.yields.clone());
        // A standby exports the family too.
        metrics.attempts.get_or_create(&[("result", "scheduled")]).inc_by(0);
        metrics
    }

    pub fn passed(&self, pass: &Pass, now: DateTime<Utc>, took: Duration) {
        self.yields.inc_by(pass.yields as u64);
        if pass.is_empty() {
            return;
        }
        self.pass.observe(took.as_secs_f64());
        self.attempts.get_or_create(&[("result", "scheduled")]).inc_by(pass.created.len() as u64);
        self.attempts.get_or_create(&[("result", "unschedulable")]).inc_by(pass.refusals.len() as u64);
        pass.created.iter().for_each(|created| self.waited.observe((now - *created).as_seconds_f64().max(0.0)));
        for preemption in pass.preemptions.iter().filter(|preemption| preemption.preemptor.is_some()) {
            self.preemptions.inc();
            self.victims.observe(preemption.victims.len() as f64);
        }
    }

    /// These many binds were refused.
    pub fn failed(&self, binds: usize) {
        self.attempts.get_or_create(&[("result", "error")]).inc_by(binds as u64);
    }

    pub fn state(&self, scheduler: &Scheduler, leading: bool) {
        let (reservations, nodes) = if leading { scheduler.reservations.count() } else { (0, 0) };
        self.reservations.set(reservations as i64);
        self.reserved_nodes.set(nodes as i64);
        self.pending.set(scheduler.pending.len() as i64);
        self.leading.set(i64::from(leading));
    }
}
