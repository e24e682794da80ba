//! A Pod's status: a Pod that has ended stays so, one that was given up with its node takes no further report, and a disruption
//! once told is not forgotten.

use proto::core_v1::{Pod, PodStatus};

use crate::condition;
use crate::field::{Error, Errors, Path};
use crate::meta::same_content;
use crate::pod_phase::Phase;
use crate::silence::NODE_LOST;

/// The condition of a Pod that has to end for no fault of its own.
const DISRUPTION: &str = "DisruptionTarget";

/// Completes a new status with what its writer does not know.
pub(super) fn prepare(new: &mut Pod, old: &Pod) {
    let (Some(status), Some(before)) = (&mut new.status, &old.status) else { return };
    if status.qos_class.is_empty() {
        status.qos_class = before.qos_class.clone();
    }
    // A node that has not heard of it yet reports without it.
    let disruption = condition::find(&before.conditions, DISRUPTION).filter(|known| known.status == "True");
    if let (Some(disruption), None) = (disruption, condition::find(&status.conditions, DISRUPTION)) {
        status.conditions.push(disruption.clone());
    }
    if status.reason == NODE_LOST {
        *status = given_up(std::mem::take(status), before);
    }
}

/// What is wrong with a new status.
pub(super) fn validate(new: &Pod, old: &Pod, errors: &mut Errors) {
    let (before, after) = (phase(old), phase(new));
    if is_given_up(old) && !same_content(new.status.as_ref(), old.status.as_ref()) {
        let detail = "may not be updated because the Pod was marked as failed when its node became unreachable";
        errors.push(Error::forbidden(&Path::new("status"), detail));
    } else if Phase::of(before).has_ended() && before != after {
        let detail = format!("may not be changed from the terminal phase {before}");
        errors.push(Error::forbidden(&Path::new("status").child("phase"), &detail));
    }
}

pub(super) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().map_or("", |status| &status.phase)
}

/// Failed with its node: whoever replaced it may rely on its status as it is.
fn is_given_up(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.reason == NODE_LOST && Phase::of(&status.phase).has_ended())
}

/// The status of a Pod that is given up: who does so knows nothing of its containers, so what its node reported of them stays.
fn given_up(verdict: PodStatus, before: &PodStatus) -> PodStatus {
    if before.reason == NODE_LOST && Phase::of(&before.phase).has_ended() {
        return before.clone();
    }
    let mut conditions = before.conditions.clone();
    for condition in verdict.conditions {
        match conditions.iter_mut().find(|known| known.r#type == condition.r#type) {
            Some(known) if known.status == condition.status => {}
            Some(known) => *known = condition,
            None => conditions.push(condition),
        }
    }
    PodStatus { phase: verdict.phase, reason: verdict.reason, message: verdict.message, conditions, ..before.clone() }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{ContainerStatus, PodCondition, PodSpec};
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::kind::Kind;

    fn pod(phase: &str, reason: &str) -> Pod {
        let condition = |name: &str, status: &str| PodCondition {
            r#type: name.into(),
            status: status.into(),
            ..PodCondition::default()
        };
        let main = ContainerStatus { name: "main".into(), ready: true, ..ContainerStatus::default() };
        let status = PodStatus {
            phase: phase.into(),
            reason: reason.into(),
            host_ip: "10.0.0.1".into(),
            container_statuses: vec![main],
            conditions: vec![condition("Ready", "True"), condition("PodScheduled", "True")],
            ..PodStatus::default()
        };
        Pod { status: Some(status), ..Pod::default() }
    }

    fn verdict() -> Pod {
        let ready = PodCondition { r#type: "Ready".into(), status: "False".into(), ..PodCondition::default() };
        let disruption =
            PodCondition { r#type: "DisruptionTarget".into(), status: "True".into(), ..PodCondition::default() };
        let status = PodStatus {
            phase: "Failed".into(),
            reason: NODE_LOST.into(),
            conditions: vec![ready, disruption],
            ..PodStatus::default()
        };
        Pod { status: Some(status), ..Pod::default() }
    }

    fn errors(new: &mut Pod, old: &Pod) -> usize {
        prepare(new, old);
        let mut errors = Errors::new();
        validate(new, old, &mut errors);
        errors.len()
    }

    #[test]
    fn a_pod_that_is_given_up_keeps_what_its_node_reported() {
        let (mut new, old) = (verdict(), pod("Running", ""));
        assert_eq!(errors(&mut new, &old), 0);
        let status = new.status.unwrap();
        assert_eq!((status.phase.as_str(), status.host_ip.as_str()), ("Failed", "10.0.0.1"));
        assert_eq!(status.container_statuses[0].name, "main");
        let conditions: Vec<(&str, &str)> =
            status.conditions.iter().map(|condition| (condition.r#type.as_str(), condition.status.as_str())).collect();
        assert_eq!(conditions, [("Ready", "False"), ("PodScheduled", "True"), ("DisruptionTarget", "True")]);
    }

    #[test]
    fn a_report_that_does_not_know_of_a_disruption_does_not_undo_it() {
        let mut old = pod("Running", "");
        old.status.as_mut().unwrap().conditions.extend(verdict().status.unwrap().conditions);
        let mut new = pod("Failed", "");
        assert_eq!(errors(&mut new, &old), 0);
        assert!(condition::is_true(&new.status.unwrap().conditions, DISRUPTION));
    }

    #[test]
    fn a_pod_that_nobody_runs_ends_with_its_deletion() {
        let deleted = |finalizers: &[&str], node: &str| {
            let finalizers = finalizers.iter().map(ToString::to_string).collect();
            let spec = PodSpec { node_name: node.into(), ..PodSpec::default() };
            let metadata = ObjectMeta { finalizers, ..ObjectMeta::default() };
            let mut pod = Pod { metadata: Some(metadata), spec: Some(spec), ..pod("Pending", "") };
            pod.on_delete();
            phase(&pod).to_string()
        };
        assert_eq!(deleted(&["a/b"], ""), "Failed", "whoever holds it may wait for its end");
        assert_eq!((deleted(&["a/b"], "n1"), deleted(&[], "")), ("Pending".to_string(), "Pending".to_string()));
    }

    #[test]
    fn nothing_that_comes_later_is_taken() {
        let mut old = verdict();
        prepare(&mut old, &pod("Running", ""));
        assert_eq!(errors(&mut pod("Running", ""), &old), 1);
        assert_eq!(errors(&mut pod("Failed", ""), &old), 1, "not even the same end with another reason");
        assert_eq!(errors(&mut pod("Succeeded", ""), &old), 1);
        assert_eq!(errors(&mut verdict(), &old), 0, "the verdict itself may be repeated, and changes nothing");
        assert_eq!(errors(&mut verdict(), &pod("Succeeded", "")), 1, "nor is a Pod given up that has ended");
    }
}
