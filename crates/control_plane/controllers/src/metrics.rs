//! What the controllers count and measure, and how many Pods, Jobs and Nodes they see in which state.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::condition;
use api::job_state::JobState;
use api::proto::core_v1::Node;
use client::{Fence, QueueMetrics, SharedRegistry};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tokio::sync::watch;

use crate::cache::informers::Informers;
use crate::cache::pod_view::Phase;

type Label = (&'static str, &'static str);

/// Families of all controllers of a process.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub queues: QueueMetrics,
    pub retirements_deferred: Counter,
    ended: Family<[Label; 2], Counter>,
    retired: Family<[Label; 1], Counter>,
    took: Family<[Label; 1], Histogram, fn() -> Histogram>,
}

impl Metrics {
    /// Families that `registry` knows, and what is read of `informers` at each scrape; they are not kept alive by it.
    pub fn register(
        registry: &SharedRegistry,
        informers: &Arc<Informers>,
        fence: watch::Receiver<Option<Fence>>,
    ) -> Self {
        let mut registry = registry.lock();
        let metrics = Metrics {
            queues: QueueMetrics::register(&mut registry),
            retirements_deferred: Counter::default(),
            ended: Family::default(),
            retired: Family::default(),
            took: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.0001, 4.0, 10))),
        };
        let help =
            "Reconciliations, by result: nothing (no write needed), committed, conflict, refused, unknown or panicked";
        registry.register("raftsman_reconcile", help, metrics.ended.clone());
        let help = "Time from dequeuing a key to the response to its writes";
        registry.register("raftsman_reconcile_duration_seconds", help, metrics.took.clone());
        let help = "Finished objects that were removed to stay within the limits, by resource: pods or jobs";
        registry.register("raftsman_retired", help, metrics.retired.clone());
        metrics.retired("pods", 0);
        metrics.retired("jobs", 0);
        let help =
            "Times that a finished Pod was not retired, because the archive has lacked its log for over a minute";
        registry.register("raftsman_retirements_deferred", help, metrics.retirements_deferred.clone());
        registry.register_collector(Box::new(Census { informers: Arc::downgrade(informers), fence }));
        registry.register_collector(Box::new(crate::state_metrics::StateMetrics::new(informers)));
        metrics
    }

    pub fn retired(&self, resource: &'static str, count: usize) {
        self.retired.get_or_create(&[("resource", resource)]).inc_by(count as u64);
    }

    /// A controller looked at a key, and how that ended, so long after the key was taken from the queue: `nothing` (to write),
    /// `committed`, `conflict` (the objects had changed), `refused`, `unknown` (whether it was written) or `panicked`.
    pub fn ended(&self, controller: &'static str, result: &'static str, took: Duration) {
        self.ended.get_or_create(&[("controller", controller), ("result", result)]).inc();
        self.took.get_or_create(&[("controller", controller)]).observe(took.as_secs_f64());
    }
}

/// Counts objects at each scrape.
struct Census {
    informers: Weak<Informers>,
    fence: watch::Receiver<Option<Fence>>,
}

impl fmt::Debug for Census {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Census")
    }
}

impl Collector for Census {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let leads = ConstGauge::new(i64::from(self.fence.borrow().is_some()));
        let help = "1 if the controllers of this process hold the leader lock, otherwise 0.";
        leads.encode(encoder.encode_descriptor("raftsman_controllers_leading", help, None, MetricType::Gauge)?)?;
        let Some(informers) = self.informers.upgrade() else { return Ok(()) };
        let pods = count(&Phase::ALL.map(Phase::word), informers.pods.list().iter().map(|pod| pod.phase.word()));
        let help = "Number of Pods in the cluster, by phase.";
        states(&mut encoder, "raftsman_pods", help, "phase", &pods)?;
        let jobs = count(&JOB_STATES, informers.jobs.list().iter().map(|job| job_state(job.state)));
        let help = "Number of Jobs in the cluster, by state: active, suspended, complete or failed.";
        states(&mut encoder, "raftsman_jobs", help, "state", &jobs)?;
        let nodes = count(&READINESS, informers.nodes.list().iter().map(|node| readiness(node)));
        let help = "Number of nodes in the cluster, by Ready condition: true, false or unknown.";
        states(&mut encoder, "raftsman_nodes", help, "ready", &nodes)
    }
}

const JOB_STATES: [&str; 4] = ["active", "suspended", "complete", "failed"];
const READINESS: [&str; 3] = ["true", "false", "unknown"];

fn job_state(state: JobState) -> &'static str {
    match state {
        JobState::Complete => "complete",
        JobState::Failed => "failed",
        JobState::Suspended => "suspended",
        _ => "active",
    }
}

fn readiness(node: &Node) -> &'static str {
    let conditions = node.status.as_ref().map_or(&[][..], |status| &status.conditions);
    match condition::find(conditions, "Ready").map(|ready| ready.status.as_str()) {
        Some("True") => "true",
        Some("False") => "false",
        _ => "unknown",
    }
}

/// How often each name occurs; each of `names` is there, if only with 0.
fn count(names: &[&'static str], found: impl Iterator<Item = &'static str>) -> BTreeMap<&'static str, i64> {
    let mut counts: BTreeMap<&'static str, i64> = names.iter().map(|name| (*name, 0)).collect();
    found.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

fn states(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    label: &str,
    counts: &BTreeMap<&'static str, i64>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (state, count) in counts {
        ConstGauge::new(*count).encode(family.encode_family(&[(label, *state)])?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_without_objects_is_counted_as_none() {
        let counts = count(&READINESS, ["true", "true", "unknown"].into_iter());
        assert_eq!(counts, BTreeMap::from([("true", 2), ("false", 0), ("unknown", 1)]));
    }
}
