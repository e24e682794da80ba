//! What accounting keeps of a bound Pod.

use std::sync::Arc;

use api::meta::Object;
use api::proto::core_v1::{ContainerStatus, Pod};
use api::proto::meta_v1::Time;
use api::{accounting, condition, queue, resources};
use queueing::Charge;

/// Who is charged, and for how much. The Pods of a Job share one.
#[derive(Debug, Default, PartialEq)]
pub struct Rate {
    pub user: String,
    pub queue: String,
    pub cpus: f64,
    pub memory_bytes: f64,
    pub gpus: f64,
}

/// The times are Unix seconds, rounded inwards so that no interval is too long. They are 0 if unknown.
#[derive(Clone, Debug, PartialEq)]
pub struct PodUsage {
    pub rate: Arc<Rate>,
    pub bound: u32,
    /// The first start among the containers' latest runs.
    pub started: u32,
    /// The last exit that its node has seen.
    pub finished: u32,
}

impl PodUsage {
    /// `None` until the Pod is bound.
    pub fn of(pod: &Pod, share: impl FnOnce(Rate) -> Arc<Rate>) -> Option<PodUsage> {
        let (spec, status) = (pod.spec.as_ref().filter(|spec| !spec.node_name.is_empty())?, pod.status.as_ref()?);
        let place = Charge::of_pod(pod.meta()).map_or_else(|| queue::of_pod(pod.meta()), |charge| charge.status());
        let queue = place.and_then(|place| place.admission).map(|it| it.cluster_queue).unwrap_or_default();
        let mut rate = Rate { user: status.created_by.clone(), queue, ..Rate::default() };
        for (resource, amount) in resources::pod_requests(spec) {
            match resource.as_str() {
                "cpu" => rate.cpus = amount.millis() as f64 / 1000.0,
                "memory" => rate.memory_bytes = amount.value() as f64,
                other if accounting::is_gpu(other) => rate.gpus += amount.value() as f64,
                _ => {}
            }
        }
        let scheduled = condition::find(&status.conditions, "PodScheduled").and_then(|it| it.last_transition_time);
        let runs = || status.init_container_statuses.iter().chain(&status.container_statuses).filter_map(run);
        Some(PodUsage {
            rate: share(rate),
            bound: seconds(scheduled.or(pod.meta().creation_timestamp))?.saturating_add(1),
            started: runs().map(|run| run.0.saturating_add(1)).min().unwrap_or(0),
            finished: runs().map(|run| run.1).max().unwrap_or(0),
        })
    }
}

fn run(container: &ContainerStatus) -> Option<(u32, u32)> {
    let state = container.state.as_ref()?;
    match state.terminated.as_ref().filter(|ended| ended.reason != "ContainerStatusUnknown") {
        Some(ended) => seconds(ended.started_at).zip(seconds(ended.finished_at)),
        None => Some((seconds(state.running.as_ref()?.started_at)?, 0)),
    }
}

fn seconds(time: Option<Time>) -> Option<u32> {
    u32::try_from(time?.seconds?).ok().filter(|seconds| *seconds > 0)
}
