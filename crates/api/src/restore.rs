//! The pause that `snapshot restore` puts on Jobs, CronJobs and Pods without a Job.
//!
//! A restore can run finished work again, so it may set `spec.suspend` and the annotation [`PAUSED`]. Unlike an ordinary
//! suspension, this pause keeps a Job's running Pods. The API server removes the annotation when the object is resumed.
//! A Pod without a Job gets a scheduling gate of the same name.

use proto::core_v1::{NodeSelectorRequirement, NodeSelectorTerm, Pod, PodCondition, PodSchedulingGate};
use proto::meta_v1::ObjectMeta;

use crate::time::{self, Instant};
use crate::why::reason::SCHEDULING_GATED;

/// The annotation of an object that a restore has suspended. Its value is `true`.
pub const PAUSED: &str = "raftsman.io/paused-by-restore";

/// Whether an object with this metadata and `spec.suspend` is paused by a restore.
pub fn is_paused(meta: &ObjectMeta, suspend: Option<bool>) -> bool {
    suspend == Some(true) && meta.annotations.get(PAUSED).is_some_and(|value| value == "true")
}

/// Removes the annotation from an object that is not suspended, so that its next suspension is an ordinary one.
pub(crate) fn clear_if_resumed(meta: &mut Option<ObjectMeta>, suspend: Option<bool>) {
    if let Some(meta) = meta.as_mut().filter(|_| suspend != Some(true)) {
        meta.annotations.remove(PAUSED);
    }
}

/// Keeps a Pod that has not started from doing so, until [`resume_pod`].
///
/// A node would start a Pod that is bound to it, so the binding becomes an affinity to that node.
pub fn pause_pod(pod: &mut Pod, now: Instant) {
    let spec = pod.spec.get_or_insert_default();
    if spec.scheduling_gates.iter().all(|gate| gate.name != PAUSED) {
        spec.scheduling_gates.push(PodSchedulingGate { name: PAUSED.to_owned() });
    }
    let node = std::mem::take(&mut spec.node_name);
    if !node.is_empty() {
        let is_node =
            NodeSelectorRequirement { key: "metadata.name".into(), operator: "In".into(), values: vec![node] };
        let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        let required = affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default();
        required.node_selector_terms = vec![NodeSelectorTerm { match_fields: vec![is_node], ..Default::default() }];
    }
    let status = pod.status.get_or_insert_default();
    status.start_time = None;
    status.nominated_node_name.clear();
    status.init_container_statuses.clear();
    status.container_statuses.clear();
    status.conditions = vec![PodCondition {
        r#type: "PodScheduled".into(),
        status: "False".into(),
        last_transition_time: Some(time::to_time(now)),
        reason: SCHEDULING_GATED.into(),
        message: "Paused by a snapshot restore; `raftsman job resume --restored` resumes it".into(),
        ..PodCondition::default()
    }];
}

/// Returns whether a restore had paused the Pod.
pub fn resume_pod(pod: &mut Pod) -> bool {
    let Some(spec) = &mut pod.spec else { return false };
    spec.scheduling_gates.extract_if(.., |gate| gate.name == PAUSED).count() > 0
}

#[cfg(test)]
mod tests {
    use proto::core_v1::PodSpec;

    use super::*;

    #[test]
    fn a_resumed_pod_keeps_its_node_and_its_other_gates() {
        let other = vec![PodSchedulingGate { name: "example.com/other".into() }];
        let spec = PodSpec { node_name: "n1".into(), scheduling_gates: other.clone(), ..Default::default() };
        let mut pod = Pod { spec: Some(spec), ..Default::default() };
        // The second is the restore of a paused cluster.
        pause_pod(&mut pod, Instant::UNIX_EPOCH);
        pause_pod(&mut pod, Instant::UNIX_EPOCH);
        assert_eq!([resume_pod(&mut pod), resume_pod(&mut pod)], [true, false]);
        let spec = pod.spec.unwrap();
        assert_eq!((spec.node_name.as_str(), &spec.scheduling_gates), ("", &other));
        let required =
            spec.affinity.unwrap().node_affinity.unwrap().required_during_scheduling_ignored_during_execution;
        assert_eq!(required.unwrap().node_selector_terms[0].match_fields[0].values, ["n1"]);
    }
}
