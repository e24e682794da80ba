//! The agent's metrics, under the kubelet's names where it has them.
//!
//! No label holds the name of a Pod, a container or an image, so the number of series is bounded. Each family has its usual
//! series from the start, so that `rate` sees the first event.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::Utc;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use crate::types::{CANNOT_RUN, EVICTION_SIGNALS, Exit, Role, Run};

type Label = (&'static str, &'static str);

/// The kubelet's signals for a Pod that exceeds its own storage limits.
pub const STORAGE_LIMIT: &str = "ephemeralpodfs.limit";
pub const EMPTY_DIR_LIMIT: &str = "emptydirfs.limit";

const START_FAILED: &str = "RunContainerError";
/// Any other reason counts as `Other`.
const REASONS: [&str; 11] = [
    "Completed",
    "Error",
    "OOMKilled",
    CANNOT_RUN,
    "ContainerStatusUnknown",
    "DeadlineExceeded",
    "Evicted",
    "NodeShutdown",
    "NodeUnreachable",
    "Stalled",
    "Unhealthy",
];
/// Seconds, from a container whose image is present to the pull of a very large one.
const START_BUCKETS: [f64; 15] =
    [0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0];
const RENEWAL_BUCKETS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];

pub struct Metrics {
    running_pods: Gauge,
    running_containers: Gauge,
    started_pods: Counter,
    started_containers: Family<[Label; 1], Counter>,
    start_errors: Family<[(&'static str, String); 2], Counter>,
    terminated: Family<[(&'static str, String); 3], Counter>,
    pod_start: Histogram,
    pulls: Family<[Label; 1], Counter>,
    pull_duration: Histogram,
    /// A counter in all but type: the library would append `_total` to the kubelet's name.
    evictions: Family<[Label; 1], Gauge>,
    dropped_rescues: Family<[Label; 1], Counter>,
    renewals: Family<[Label; 1], Counter>,
    renewal_duration: Histogram,
    renewed_at: Gauge,
    pub unhealthy: Gauge,
}

fn add<M: Metric + Clone>(registry: &mut Registry, name: &str, metric: M, help: &str) -> M {
    registry.register(name, help, metric.clone());
    metric
}

impl Metrics {
    pub fn register(registry: &mut Registry, nodes: &[String]) -> Arc<Metrics> {
        let help = "Name of the node; the value is always 1";
        let name = add(registry, "kubelet_node_name", Family::<[(&str, String); 1], Gauge>::default(), help);
        name.get_or_create(&[("node", nodes.first().cloned().unwrap_or_default())]).set(1);
        let help = "Number of running containers";
        let containers = add(registry, "kubelet_running_containers", Family::<[Label; 1], Gauge>::default(), help);
        let help = "Number of Pods with a running container";
        let running_pods = add(registry, "kubelet_running_pods", Gauge::default(), help);
        let help = "Pods whose first container was started";
        let started_pods = add(registry, "kubelet_started_pods", Counter::default(), help);
        let help = "Containers started, including restarts";
        let started_containers = add(registry, "kubelet_started_containers", Family::default(), help);
        let help = "Failed attempts to start a container, excluding image and volume errors";
        let start_errors = add(registry, "kubelet_started_containers_errors", Family::default(), help);
        let help = "Containers that exited while the agent was running. OOM kills have the reason OOMKilled";
        let terminated = add(registry, "kubelet_terminated_containers", Family::default(), help);
        let help =
            "Time from the agent first seeing a Pod to the start of its first main container, including image pulls";
        let pod_start = add(registry, "kubelet_pod_start_duration_seconds", Histogram::new(START_BUCKETS), help);
        let help = "Image pulls, by result: success or error. Pods that share a pull count separately";
        let pulls = add(registry, "raftsman_agent_image_pulls", Family::default(), help);
        let help = "Duration of successful image pulls, including waiting";
        let pull_duration = add(registry, "kubelet_image_pull_duration_seconds", Histogram::new(START_BUCKETS), help);
        let help = "Pods evicted by the node, by signal. The value only increases, so use it like a counter";
        let evictions = add(registry, "kubelet_evictions", Family::default(), help);
        let help =
            "Directories for a rescue and unstored partial results that were deleted early, by reason: disk or count";
        let dropped_rescues = add(registry, "raftsman_agent_dropped_rescues", Family::default(), help);
        let help = "Attempts to renew the node's Lease, by result: success or error";
        let renewals = add(registry, "raftsman_agent_lease_renewals", Family::default(), help);
        let (help, buckets) = ("Duration of attempts to renew the node's Lease", Histogram::new(RENEWAL_BUCKETS));
        let renewal_duration = add(registry, "raftsman_agent_lease_renewal_duration_seconds", buckets, help);
        let help = "Unix time of the last successful renewal of the node's Lease, or 0 before the first";
        let renewed_at = add(registry, "raftsman_agent_lease_renewal_timestamp_seconds", Gauge::default(), help);
        let help = "1 while the node's health check or disk probe fails, otherwise 0";
        let metrics = Metrics {
            unhealthy: add(registry, "raftsman_agent_unhealthy", Gauge::default(), help),
            running_pods,
            running_containers: containers.get_or_create_owned(&[("container_state", "running")]),
            started_pods,
            started_containers,
            start_errors,
            terminated,
            pod_start,
            pulls,
            pull_duration,
            evictions,
            dropped_rescues,
            renewals,
            renewal_duration,
            renewed_at,
        };
        metrics.create_usual_series();
        Arc::new(metrics)
    }

    fn create_usual_series(&self) {
        for role in [Role::Init, Role::Main] {
            self.started_containers.get_or_create_owned(&[("container_type", container_type(role))]);
            self.start_errors(role, START_FAILED);
            for (code, reason) in [(0, "Completed"), (1, "Error"), (137, "OOMKilled")] {
                self.terminated(role, code, reason);
            }
        }
        for is_success in [true, false] {
            self.pulls.get_or_create_owned(&result(is_success));
            self.renewals.get_or_create_owned(&result(is_success));
        }
        for reason in ["disk", "count"] {
            self.dropped_rescues.get_or_create_owned(&[("reason", reason)]);
        }
        for signal in EVICTION_SIGNALS.into_iter().chain([STORAGE_LIMIT, EMPTY_DIR_LIMIT]) {
            self.evictions.get_or_create_owned(&[("eviction_signal", signal)]);
        }
    }

    fn start_errors(&self, role: Role, code: &str) -> Counter {
        self.start_errors.get_or_create_owned(&[("container_type", container_type(role).into()), ("code", code.into())])
    }

    fn terminated(&self, role: Role, code: i32, reason: &str) -> Counter {
        // A simulated Pod can ask for any exit code.
        let code = u8::try_from(code).map_or_else(|_| "Other".to_owned(), |code| code.to_string());
        let reason = if REASONS.contains(&reason) { reason } else { "Other" };
        let labels = [("container_type", container_type(role).into()), ("exit_code", code), ("reason", reason.into())];
        self.terminated.get_or_create_owned(&labels)
    }

    /// `code` is one of the agent's own waiting reasons.
    pub fn start_failed(&self, role: Role, code: &str) {
        self.start_errors(role, code).inc();
    }

    pub fn exited(&self, role: Role, exit: &Exit) {
        self.terminated(role, exit.code, &exit.reason).inc();
    }

    pub fn evicted(&self, signal: &'static str) {
        self.evictions.get_or_create(&[("eviction_signal", signal)]).inc();
    }

    pub fn dropped_rescue(&self, reason: &'static str) {
        self.dropped_rescues.get_or_create(&[("reason", reason)]).inc();
    }

    pub fn lease_renewal(&self, is_success: bool, took: Duration) {
        self.renewals.get_or_create(&result(is_success)).inc();
        self.renewal_duration.observe(took.as_secs_f64());
        if is_success {
            self.renewed_at.set(Utc::now().timestamp());
        }
    }
}

fn container_type(role: Role) -> &'static str {
    match role {
        Role::Main => "container",
        Role::Init | Role::Sidecar => "init_container",
        Role::Ephemeral => "ephemeral_container",
    }
}

fn result(is_success: bool) -> [Label; 1] {
    [("result", if is_success { "success" } else { "error" })]
}

/// One Pod's share of the metrics. Dropping it takes the Pod out of the gauges.
pub struct PodMetrics {
    node: Arc<Metrics>,
    seen_at: Instant,
    running: i64,
    /// When the pull in progress began.
    pulling_since: Arc<Mutex<Option<Instant>>>,
}

impl PodMetrics {
    pub fn new(node: Arc<Metrics>) -> PodMetrics {
        PodMetrics { node, seen_at: Instant::now(), running: 0, pulling_since: Arc::default() }
    }

    /// Sets the number of the Pod's running containers.
    pub fn set_running(&mut self, containers: usize) {
        let running = containers as i64;
        self.node.running_containers.inc_by(running - self.running);
        self.node.running_pods.inc_by(running.signum() - self.running.signum());
        self.running = running;
    }

    /// `earlier` are the roles of the Pod's containers that were started before, also by a previous agent.
    pub fn started(&self, role: Role, run: &Run, earlier: &[Role]) {
        if let Run::Exited(exit) = run {
            self.node.exited(role, exit);
            if exit.reason == CANNOT_RUN {
                return self.node.start_failed(role, START_FAILED);
            }
        }
        self.node.started_containers.get_or_create(&[("container_type", container_type(role))]).inc();
        if earlier.is_empty() {
            self.node.started_pods.inc();
        }
        if role == Role::Main && !earlier.contains(&Role::Main) {
            self.node.pod_start.observe(self.seen_at.elapsed().as_secs_f64());
        }
    }

    /// Returns a function that counts pulls by the reasons of an image's events.
    pub fn pull_observer(&self) -> impl Fn(&str) + Send + Sync + use<> {
        let (node, since) = (self.node.clone(), self.pulling_since.clone());
        move |reason| match reason {
            "Pulling" => *since.lock() = Some(Instant::now()),
            // An image that is already present is `Pulled` too, without `Pulling`.
            "Pulled" | "Failed" => {
                let Some(begun) = since.lock().take() else { return };
                node.pulls.get_or_create(&result(reason == "Pulled")).inc();
                if reason == "Pulled" {
                    node.pull_duration.observe(begun.elapsed().as_secs_f64());
                }
            }
            _ => {}
        }
    }
}

impl Drop for PodMetrics {
    fn drop(&mut self) {
        self.set_running(0);
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::prometheus_text;

    use super::*;

    #[test]
    fn the_gauges_follow_each_pod_until_it_is_dropped() {
        let node = Metrics::register(&mut Registry::default(), &[]);
        let gauges = || (node.running_pods.get(), node.running_containers.get());
        let (mut one, mut other) = (PodMetrics::new(node.clone()), PodMetrics::new(node.clone()));
        one.set_running(3);
        one.set_running(2);
        other.set_running(1);
        assert_eq!(gauges(), (2, 3));
        other.set_running(0);
        assert_eq!(gauges(), (1, 2));
        drop(one);
        assert_eq!(gauges(), (0, 0));
    }

    #[test]
    fn unknown_exit_codes_and_reasons_share_one_series() {
        let mut registry = Registry::default();
        let node = Metrics::register(&mut registry, &[]);
        (256..1256).for_each(|code| _ = node.terminated(Role::Main, code, &format!("reason {code}")).inc());
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry).unwrap();
        assert!(text.contains("exit_code=\"Other\",reason=\"Other\"} 1000\n"), "{text}");
    }
}
