//! Metrics of queues, with Kueue's names and labels. Only the leader exports the gauges.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::meta::{Object, split_key};
use api::time::{self, Instant};
use client::SharedRegistry;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use queueing::{Counted, Ground, QueueReport, Subject, Usage, reason};

use super::keys::Key;
use super::reports::Reports;
use crate::cache::informers::Informers;

type Label = (&'static str, String);
type Histograms = Family<Vec<Label>, Histogram, fn() -> Histogram>;

const EVICTION_REASONS: [&str; 3] = [reason::PREEMPTED, reason::CLUSTER_QUEUE_STOPPED, reason::LOCAL_QUEUE_STOPPED];
const IN_QUEUE: &str = "InClusterQueue";
const IN_COHORT: &str = "InCohortReclamation";
const FAIR_SHARING: &str = "InCohortFairSharing";
/// Users can name classes that do not exist, so further names get no label.
const CLASSES_MAX: usize = 32;

pub struct Metrics {
    admitted: Family<Vec<Label>, Counter>,
    rounds: Family<Vec<Label>, Counter>,
    classes: Mutex<BTreeSet<String>>,
    waited_for_quota: Histograms,
    waited: Histograms,
    evicted: Family<Vec<Label>, Counter>,
    preempted: Family<[Label; 2], Counter>,
    attempts: Histograms,
}

/// To Prometheus, an empty label is the same as none.
fn labels(queue: &str, reason: &str, class: &str) -> Vec<Label> {
    let all = [("cluster_queue", queue), ("reason", reason), ("priority_class", class)];
    all.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name, value.to_owned())).collect()
}

fn result_label(has_admitted: bool) -> Vec<Label> {
    vec![("result", if has_admitted { "success" } else { "inadmissible" }.to_owned())]
}

fn preemption_labels(queue: &str, reason: &str) -> [Label; 2] {
    [("preempting_cluster_queue", queue.to_owned()), ("reason", reason.to_owned())]
}

impl Metrics {
    pub fn register(registry: &SharedRegistry, reports: Arc<Reports>) -> Metrics {
        let metrics = Metrics {
            admitted: Family::default(),
            rounds: Family::default(),
            classes: Mutex::default(),
            waited_for_quota: Family::new_with_constructor(|| Histogram::new(exponential_buckets(1.0, 4.0, 10))),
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
        let help = "Preemptions by queues, by reason: InClusterQueue, InCohortReclamation or InCohortFairSharing";
        registry.register("kueue_preempted_workloads", help, metrics.preempted.clone());
        let help =
            "Time of one round of decisions, by result: success if it admitted a workload, otherwise inadmissible";
        registry.register("kueue_admission_attempt_duration_seconds", help, metrics.attempts.clone());
        registry.register(
            "kueue_admission_attempts",
            "Rounds of decisions, by result: success or inadmissible",
            metrics.rounds.clone(),
        );
        let help = "Time from the creation or latest eviction of a Job or bare Pod until it was granted quota";
        registry.register("kueue_quota_reserved_wait_time_seconds", help, metrics.waited_for_quota.clone());
        registry.register_collector(Box::new(Gauges(reports)));
        // A family without series is not exported, and a cluster without queues has no rounds.
        for result in [true, false].map(result_label) {
            drop(metrics.attempts.get_or_create(&result));
            metrics.rounds.get_or_create(&result).inc_by(0);
        }
        metrics
    }

    /// Counts one round of decisions.
    pub fn count(&self, counted: Vec<Counted>, informers: &Informers, now: Instant, took: Duration) {
        let has_admitted = counted.iter().any(|one| matches!(one, Counted::Granted { .. }));
        let result = result_label(has_admitted);
        self.attempts.get_or_create(&result).observe(took.as_secs_f64());
        self.rounds.get_or_create(&result).inc();
        let waited = |since: Instant| (now - since).as_seconds_f64().max(0.0);
        for one in counted {
            match one {
                Counted::Granted { queue, subject, created } => {
                    let (class, evicted) = self.details(subject, informers).unwrap_or_default();
                    let labels = labels(&queue, "", &class);
                    self.admitted.get_or_create(&labels).inc();
                    self.waited.get_or_create(&labels).observe(waited(created));
                    self.waited_for_quota.get_or_create(&labels).observe(waited(evicted.unwrap_or(created)));
                }
                Counted::Evicted { queue, subject, reason } => {
                    let (class, _) = self.details(subject, informers).unwrap_or_default();
                    self.evicted.get_or_create(&labels(&queue, reason, &class)).inc();
                }
                Counted::Preempted { by, ground } => {
                    let reason = match ground {
                        Ground::Reclaim => IN_COHORT,
                        Ground::FairShare => FAIR_SHARING,
                        Ground::InQueue | Ground::PodPriority => IN_QUEUE,
                    };
                    self.preempted.get_or_create(&preemption_labels(&by, reason)).inc();
                }
            }
        }
    }

    /// A Job's priority class, and when it was last evicted.
    fn details(&self, subject: Option<Subject>, informers: &Informers) -> Option<(String, Option<Instant>)> {
        let Subject::Job(key) = subject? else { return None };
        let job = informers.jobs.get_key(&key)?.read();
        let (place, pod) = (api::queue::of_job(&job)?, job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?);
        let class = job.meta().labels.get(api::queue::PRIORITY_LABEL).unwrap_or(&pod.priority_class_name);
        let mut classes = self.classes.lock();
        if place.priority_from_class && classes.len() < CLASSES_MAX {
            classes.insert(class.clone());
        }
        Some((
            classes.get(class).cloned().unwrap_or_default(),
            place.eviction.as_ref().and_then(|it| time::opt(&it.time)),
        ))
    }

    /// Starts the eviction counters of a ClusterQueue at 0, so that `rate` sees the first eviction.
    pub fn introduce(&self, queue: &str) {
        self.evicted.get_or_create(&labels(queue, reason::PREEMPTED, "")).inc_by(0);
        self.preempted.get_or_create(&preemption_labels(queue, IN_QUEUE)).inc_by(0);
    }

    /// Removes the series of a ClusterQueue that is gone.
    pub fn forget(&self, queue: &str) {
        for class in self.classes.lock().iter().map(String::as_str).chain([""]) {
            self.admitted.remove(&labels(queue, "", class));
            self.waited.remove(&labels(queue, "", class));
            self.waited_for_quota.remove(&labels(queue, "", class));
            for reason in EVICTION_REASONS {
                self.evicted.remove(&labels(queue, reason, class));
            }
        }
        for reason in [IN_QUEUE, IN_COHORT, FAIR_SHARING] {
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
