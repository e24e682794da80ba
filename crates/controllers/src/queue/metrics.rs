//! Metrics of queues, with Kueue's names and labels. Only the leader exports the gauges.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::meta::split_key;
use client::SharedRegistry;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use queueing::{QueueReport, Usage, reason};

use super::keys::Key;
use super::ledger::Counted;
use super::reports::Reports;

type Label = (&'static str, String);
type Histograms = Family<[Label; 1], Histogram, fn() -> Histogram>;

const EVICTION_REASONS: [&str; 3] = [reason::PREEMPTED, reason::CLUSTER_QUEUE_STOPPED, reason::LOCAL_QUEUE_STOPPED];
const IN_QUEUE: &str = "InClusterQueue";
const IN_COHORT: &str = "InCohortReclamation";

pub struct Metrics {
    admitted: Family<[Label; 1], Counter>,
    waited: Histograms,
    evicted: Family<[Label; 2], Counter>,
    preempted: Family<[Label; 2], Counter>,
    attempts: Histograms,
}

fn queue_label(name: &str) -> Label {
    ("cluster_queue", name.to_owned())
}

fn eviction_labels(queue: &str, reason: &str) -> [Label; 2] {
    [queue_label(queue), ("reason", reason.to_owned())]
}

fn preemption_labels(queue: &str, reason: &str) -> [Label; 2] {
    [("preempting_cluster_queue", queue.to_owned()), ("reason", reason.to_owned())]
}

impl Metrics {
    pub fn register(registry: &SharedRegistry, reports: Arc<Reports>) -> Metrics {
        let metrics = Metrics {
            admitted: Family::default(),
            waited: Family::new_with_constructor(|| Histogram::new(exponential_buckets(1.0, 4.0, 10))),
            evicted: Family::default(),
            preempted: Family::default(),
            attempts: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.0001, 4.0, 9))),
        };
        let mut registry = registry.lock();
        registry.register(
            "kueue_admitted_workloads",
            "Jobs and bare Pods that were admitted",
            metrics.admitted.clone(),
        );
        let help = "Jobs and bare Pods that were granted quota, which is the same as being admitted";
        registry.register("kueue_quota_reserved_workloads", help, metrics.admitted.clone());
        let help = "Time from the creation of a Job or bare Pod to its admission";
        registry.register("kueue_admission_wait_time_seconds", help, metrics.waited.clone());
        let help = "Evictions by queues, by reason: Preempted, ClusterQueueStopped or LocalQueueStopped";
        registry.register("kueue_evicted_workloads", help, metrics.evicted.clone());
        let help = "Preemptions by queues, by reason: InClusterQueue or InCohortReclamation";
        registry.register("kueue_preempted_workloads", help, metrics.preempted.clone());
        let help =
            "Time of one round of decisions, by result: success if it admitted a workload, otherwise inadmissible";
        registry.register("kueue_admission_attempt_duration_seconds", help, metrics.attempts.clone());
        registry.register_collector(Box::new(Gauges(reports)));
        metrics
    }

    /// Counts one round of decisions.
    pub fn count(&self, counted: Vec<Counted>, took: Duration) {
        let has_admitted = counted.iter().any(|one| matches!(one, Counted::Granted { .. }));
        let result = if has_admitted { "success" } else { "inadmissible" };
        self.attempts.get_or_create(&[("result", result.to_owned())]).observe(took.as_secs_f64());
        for one in counted {
            match one {
                Counted::Granted { queue, waited_seconds } => {
                    self.admitted.get_or_create(&[queue_label(&queue)]).inc();
                    self.waited.get_or_create(&[queue_label(&queue)]).observe(waited_seconds);
                }
                Counted::Evicted { queue, reason, preemptor } => {
                    self.evicted.get_or_create(&eviction_labels(&queue, reason)).inc();
                    if let Some(preemptor) = preemptor {
                        let reason = if preemptor == queue { IN_QUEUE } else { IN_COHORT };
                        self.preempted.get_or_create(&preemption_labels(&preemptor, reason)).inc();
                    }
                }
            }
        }
    }

    /// Starts the eviction counters of a ClusterQueue at 0, so that `rate` sees the first eviction.
    pub fn introduce(&self, queue: &str) {
        self.evicted.get_or_create(&eviction_labels(queue, reason::PREEMPTED)).inc_by(0);
        self.preempted.get_or_create(&preemption_labels(queue, IN_QUEUE)).inc_by(0);
    }

    /// Removes the series of a ClusterQueue that is gone.
    pub fn forget(&self, queue: &str) {
        self.admitted.remove(&[queue_label(queue)]);
        self.waited.remove(&[queue_label(queue)]);
        for reason in EVICTION_REASONS {
            self.evicted.remove(&eviction_labels(queue, reason));
        }
        for reason in [IN_QUEUE, IN_COHORT] {
            self.preempted.remove(&preemption_labels(queue, reason));
        }
    }
}

/// The labels besides those that name the queue, and the value.
type Samples<'a> = Vec<(Vec<(&'static str, &'a str)>, f64)>;
/// A name, its help text, and its samples for one queue.
type Gauge = (&'static str, &'static str, for<'a> fn(&'a QueueReport) -> Samples<'a>);

const CLUSTER_QUEUE_GAUGES: &[Gauge] = &[
    (
        "kueue_pending_workloads",
        "Workloads that wait, by status: active, or inadmissible until a queue changes.",
        pending,
    ),
    ("kueue_admitted_active_workloads", "Admitted workloads that have not finished.", admitted),
    ("kueue_reserving_active_workloads", "Workloads that hold quota.", admitted),
    ("kueue_cluster_queue_status", "1 for the ClusterQueue's status: pending, active or terminating.", status),
    (
        "kueue_cluster_queue_weighted_share",
        "The largest borrowed fraction of a resource, in thousandths, over the weight.",
        share,
    ),
    ("kueue_cluster_queue_resource_usage", "Quota in use.", |it| resources(it, |usage| Some(usage.used))),
    ("kueue_cluster_queue_resource_reservation", "Quota that is granted.", |it| {
        resources(it, |usage| Some(usage.used))
    }),
    ("kueue_cluster_queue_nominal_quota", "The nominal quota.", |it| resources(it, |usage| Some(usage.nominal))),
    ("kueue_cluster_queue_borrowing_limit", "The borrowing limit.", |it| resources(it, |usage| usage.borrowing_limit)),
    ("kueue_cluster_queue_lending_limit", "The lending limit.", |it| resources(it, |usage| usage.lending_limit)),
];

const LOCAL_QUEUE_GAUGES: &[Gauge] = &[
    ("kueue_local_queue_pending_workloads", "Workloads that wait in a LocalQueue, by status.", pending),
    (
        "kueue_local_queue_admitted_active_workloads",
        "Admitted workloads of a LocalQueue that have not finished.",
        admitted,
    ),
];

fn pending(report: &QueueReport) -> Samples<'_> {
    let counts = [("active", report.pending - report.inadmissible), ("inadmissible", report.inadmissible)];
    counts.into_iter().map(|(status, count)| (vec![("status", status)], count as f64)).collect()
}

fn admitted(report: &QueueReport) -> Samples<'_> {
    vec![(Vec::new(), report.admitted as f64)]
}

fn status(report: &QueueReport) -> Samples<'_> {
    let inactive = report.inactive.as_ref().map(|notice| notice.reason);
    let current = inactive.map_or("active", |it| if it == reason::TERMINATING { "terminating" } else { "pending" });
    let sample = |status| (vec![("status", status)], f64::from(status == current));
    ["pending", "active", "terminating"].into_iter().map(sample).collect()
}

fn share(report: &QueueReport) -> Samples<'_> {
    report.cohort.iter().map(|cohort| (vec![("cohort", cohort.as_str())], report.weighted_share as f64)).collect()
}

/// In CPUs, bytes or units.
fn resources(report: &QueueReport, amount: fn(&Usage) -> Option<i128>) -> Samples<'_> {
    let cohort = report.cohort.as_deref().unwrap_or_default();
    let samples = report.usage.iter().filter_map(|usage| {
        let labels = vec![("cohort", cohort), ("flavor", usage.flavor.as_str()), ("resource", usage.resource.as_str())];
        Some((labels, amount(usage)? as f64 / if usage.resource == "cpu" { 1000.0 } else { 1.0 }))
    });
    samples.collect()
}

#[derive(Debug)]
struct Gauges(Arc<Reports>);

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (reports, mut cluster_queues, mut local_queues) = (self.0.all(), Vec::new(), Vec::new());
        for (key, report) in &reports {
            match Key::parse(key) {
                Some(Key::ClusterQueue(name)) => cluster_queues.push((vec![("cluster_queue", name)], report)),
                Some(Key::LocalQueue(key)) => {
                    let (namespace, name) = split_key(key);
                    local_queues.push((vec![("namespace", namespace), ("name", name)], report));
                }
                _ => {}
            }
        }
        for (gauges, queues) in [(CLUSTER_QUEUE_GAUGES, &cluster_queues), (LOCAL_QUEUE_GAUGES, &local_queues)] {
            for (name, help, samples) in gauges {
                let mut series = Vec::new();
                for (identity, report) in queues {
                    let samples = samples(report).into_iter();
                    series.extend(samples.map(|(labels, value)| ([&identity[..], &labels[..]].concat(), value)));
                }
                if series.is_empty() {
                    continue;
                }
                let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                for (labels, value) in series {
                    ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}
