//! Carries out directives for Pods that no Job controls: bare Pods, and those that a deleted Job has left.

use api::meta::Object;
use api::proto::batch_v1::JobAdmission;
use api::proto::core_v1::Pod;
use api::proto::meta_v1::DeleteOptions;
use api::queue;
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
                Some(Write::update(admitted(waiting, admission)?)),
                EventDraft::normal(pod.reference(), "Admitted", message),
            )
        }
        (Directive::Wait(notice), Some(_)) => {
            (None, EventDraft::normal(pod.reference(), notice.reason, &notice.message))
        }
        (Directive::Evict(notice), None) if pod.deletion.is_none() => {
            let delete = pod.delete(DeleteOptions::default()).because(notice.reason, &notice.message);
            (Some(delete), EventDraft::normal(pod.reference(), notice.reason, &notice.message))
        }
        _ => return None,
    };
    Some(Plan {
        writes: Vec::from_iter(write),
        events: vec![event],
        ..Plan::nothing("following the queue's directive")
    })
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
    spec.active_deadline_seconds = limits.min();
    Some(pod)
}
