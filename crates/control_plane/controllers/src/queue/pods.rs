//! Carries out directives for Pods that no Job controls: bare Pods, and those that a deleted Job has left.

use std::time::Duration;

use api::meta::Object;
use api::proto::batch_v1::JobAdmission;
use api::proto::core_v1::Pod;
use api::proto::meta_v1::DeleteOptions;
use api::time::{self, Instant};
use api::why::reason::{DEADLINE_EXCEEDED, PODS_READY_TIMEOUT};
use api::{job_demand, queue};
use client::{EventDraft, Write};

use crate::cache::pod_queue::PodQueue;
use crate::cache::pod_view::PodView;
use crate::directives::Directive;
use crate::runtime::plan::Plan;

/// `None` if there is nothing to do.
pub fn decide(pod: &PodView, directive: &Directive) -> Option<Plan> {
    let waiting = match pod.queue.as_deref()? {
        PodQueue::Bare(bare) => bare.waiting.as_deref(),
        PodQueue::Charged(_) => None,
    };
    let (write, event) = match (directive, waiting) {
        (Directive::Grant(admission), Some(waiting)) => {
            let message = format!("Admitted by ClusterQueue {}", admission.cluster_queue);
            (
                Some(Write::update(admitted(waiting, &job_demand::storable(admission))?)),
                EventDraft::normal(pod.reference(), "Admitted", message),
            )
        }
        (Directive::Wait(notice), Some(_)) => {
            (None, EventDraft::normal(pod.reference(), notice.reason, &notice.why.message))
        }
        (Directive::Evict(notice), None) if pod.deletion.is_none() => {
            let delete = delete(pod).because(notice.reason, &notice.why.message);
            (Some(delete), EventDraft::normal(pod.reference(), notice.reason, &notice.why.message))
        }
        _ => return None,
    };
    Some(Plan {
        writes: Vec::from_iter(write),
        events: vec![event],
        ..Plan::nothing("following the queue's directive")
    })
}

/// Deletes an admitted bare Pod that has not started in time. It cannot wait again, because its gate cannot be put back.
pub fn end_unstarted(pod: &PodView, stalled_for: Option<Duration>, now: Instant) -> Option<Plan> {
    let (admission, wait) = (pod.admission.as_deref()?, pod.stall().filter(|_| pod.deletion.is_none())?);
    let seconds = job_demand::requeue_after(admission)?;
    let due = time::later(pod.stalled_since(stalled_for, now).max(time::opt(&admission.time)?), seconds);
    let (reason, cause) = (&wait.reason, &wait.why);
    let cause = format!("it did not start in {seconds}s: {reason}: {cause}");
    Some(delete_at(pod, due, now, PODS_READY_TIMEOUT, &cause))
}

/// The time limit of a Pod that holds quota, and has no Job left to enforce that limit.
pub fn orphan_deadline(pod: &PodView) -> Option<Instant> {
    let is_running = matches!(pod.queue.as_deref()?, PodQueue::Charged(_)) && pod.deletion.is_none();
    pod.job_deadline.filter(|_| is_running && pod.job_key().is_none())
}

/// Reservations rely on the time limit, and deleting a Job must not lift its queue's maximum.
pub fn end_orphan(pod: &PodView, now: Instant) -> Option<Plan> {
    Some(delete_at(pod, orphan_deadline(pod)?, now, DEADLINE_EXCEEDED, "it reached the time limit of its former Job"))
}

fn delete_at(pod: &PodView, due: Instant, now: Instant, reason: &str, cause: &str) -> Plan {
    let mut plan = Plan::nothing("enforcing a time limit of the Pod");
    if due > now {
        plan.requeue_after = (due - now).to_std().ok();
    } else {
        let message = format!("Deleted to return its quota, because {cause}");
        plan.writes.push(delete(pod).because(reason, &message));
        plan.events.push(EventDraft::warning(pod.reference(), reason, message));
    }
    plan
}

fn delete(pod: &PodView) -> Write {
    let grace_period_seconds = pod.admission.as_ref().and_then(|admission| admission.max_grace_seconds);
    pod.delete(DeleteOptions { grace_period_seconds, ..DeleteOptions::default() })
}

/// The Pod without its gate, and with what its flavors and its time limit add.
fn admitted(waiting: &Pod, admission: &JobAdmission) -> Option<Pod> {
    let (mut pod, mut status) = (waiting.clone(), queue::of_pod(waiting.meta())?);
    status.admission = Some(admission.clone());
    queue::set_on_pod(pod.metadata.as_mut()?, &status);
    let spec = pod.spec.as_mut()?;
    spec.scheduling_gates.retain(|gate| gate.name != queue::GATE);
    for (key, value) in &admission.node_selector {
        spec.node_selector.entry(key.clone()).or_insert_with(|| value.clone());
    }
    for toleration in &admission.tolerations {
        if !spec.tolerations.contains(toleration) {
            spec.tolerations.push(toleration.clone());
        }
    }
    let limits = spec.active_deadline_seconds.into_iter().chain(queue::max_exec_seconds(waiting.meta()));
    spec.active_deadline_seconds = limits.chain(admission.run_seconds).min();
    Some(pod)
}

#[cfg(test)]
mod tests {
    use api::proto::batch_v1::JobQueueStatus;

    use super::*;

    #[test]
    fn a_bare_pod_gets_the_limits_of_its_queue() {
        let json = br#"{"metadata":{"creationTimestamp":"2026-01-01T00:00:00Z"},"spec":{"activeDeadlineSeconds":900}}"#;
        let mut waiting = api::proto::json::decode::<Pod>(json).unwrap().value;
        queue::set_on_pod(waiting.metadata.as_mut().unwrap(), &JobQueueStatus::default());
        let at = |seconds| time::later(waiting.created_at().unwrap(), seconds);
        for (most, expected) in [(5, Some(5)), (60, None)] {
            let (time, max_grace_seconds) = (Some(time::to_time(at(1000))), Some(most));
            let grant = JobAdmission { time, run_seconds: Some(600), max_grace_seconds, ..Default::default() };
            let pod = admitted(&waiting, &grant).unwrap();
            assert_eq!(pod.spec.as_ref().unwrap().active_deadline_seconds, Some(600));
            let pod = PodView::of(pod);
            assert_eq!(
                delete(&pod),
                pod.delete(DeleteOptions { grace_period_seconds: expected, ..Default::default() })
            );
            let [early, late] = [1299, 1300].map(|now| end_unstarted(&pod, None, at(now)).unwrap());
            assert_eq!((early.writes.len(), early.requeue_after), (0, Some(Duration::from_secs(1))));
            assert_eq!((late.writes.len(), late.events.len()), (1, 1));
        }
    }
}
