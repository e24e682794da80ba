//! Failures that an unhealthy node explains although the Pod's status does not say so: those of a container that restarts in
//! place, of a rank whose peer is on that node, and those that an older agent reports.

use api::proto::batch_v1::JobSpec;
use api::proto::core_v1::PodCondition;
use api::{job_gang, node_health, requeue, taint, time};

use super::Snapshot;
use crate::cache::pod_view::{Phase, PodView};

/// The node failure to which the Pod's failure is attributed.
pub(super) fn cause(snapshot: &Snapshot, spec: &JobSpec, pod: &PodView) -> Option<PodCondition> {
    let failure = pod.failure.as_deref().filter(|_| !snapshot.unhealthy_nodes.is_empty())?;
    let template = spec.template.as_ref()?.spec.as_ref()?;
    let counts = match pod.phase {
        Phase::Failed => true,
        Phase::Succeeded => false,
        _ => template.restart_policy == "OnFailure",
    };
    let would_return = !template.node_name.is_empty()
        || taint::first_untolerated(&[node_health::taint()], &template.tolerations).is_none();
    if !counts || would_return || pod.interrupted || requeue::is_independent_of_node(&failure.cause) {
        return None;
    }
    let exited = time::opt(&failure.cause.last_time)?;
    // A rank can exit before the check has run on the node of the peer that it has lost.
    let has_lost_peer = pod.phase == Phase::Failed && job_gang::is_preempted_whole(spec);
    let (node, problem) = snapshot.unhealthy_nodes.iter().find(|(node, problem)| {
        has_lost_peer || (**node == pod.node && time::opt(&problem.last_transition_time) <= Some(exited))
    })?;
    Some(requeue::unhealthy(node, &problem.message))
}
