//! What a new Pod tells the scheduler and the queue controller: its gang, its Job's deadline, its flavors and its charge.

use api::meta::Object;
use api::proto::core_v1::Pod;
use api::time::to_time;
use api::{job_gang, names, queue};
use queueing::Charge;

use super::requeue;
use super::turn::Turn;
use crate::cache::pod_view::capped_grace;

const CLUSTER_QUEUE_LABEL: &str = "kueue.x-k8s.io/cluster-queue-name";
const LOCAL_QUEUE_LABEL: &str = "kueue.x-k8s.io/local-queue-name";

/// `together`: how many Pods must start together.
pub(super) fn stamp(turn: &Turn<'_>, pod: &mut Pod, together: i32) {
    let job = &*turn.snapshot.job;
    if !turn.status.created_by.is_empty() {
        pod.status.get_or_insert_default().created_by.clone_from(&turn.status.created_by);
    }
    let (meta, spec) = (pod.metadata.get_or_insert_default(), pod.spec.get_or_insert_default());
    spec.gang = job_gang::of_pod(turn.spec, job.uid(), together);
    spec.job_deadline = requeue::pod_deadline(turn).map(to_time);
    // The API server trusts these keys from a controller, and templates that an older release stored were not checked.
    meta.annotations.retain(|key, _| !key.starts_with(queue::POD_STATUS));
    meta.finalizers.retain(|key| !key.starts_with(queue::POD_STATUS));
    let (Some(admission), Some(status)) = (turn.admission(), &turn.status.queue) else { return };
    let run_seconds = admission.run_seconds.filter(|_| admission.min_count > 0);
    let is_queues_limit = run_seconds.is_some_and(|limit| spec.active_deadline_seconds.is_none_or(|own| own > limit));
    if is_queues_limit && api::files::collected(spec).is_some() {
        meta.annotations.insert(queue::RUN_LIMIT_ANNOTATION.to_owned(), "true".to_owned());
    }
    spec.active_deadline_seconds = spec.active_deadline_seconds.into_iter().chain(run_seconds).min();
    spec.termination_grace_period_seconds = capped_grace(spec, admission).or(spec.termination_grace_period_seconds);
    spec.node_selector.extend(admission.node_selector.clone());
    for toleration in &admission.tolerations {
        if !spec.tolerations.contains(toleration) {
            spec.tolerations.push(toleration.clone());
        }
    }
    for (key, name) in [(CLUSTER_QUEUE_LABEL, &admission.cluster_queue), (LOCAL_QUEUE_LABEL, &status.name)] {
        if names::label_value(name).is_empty() {
            // The Job's selector may use a value from its template.
            meta.labels.entry(key.to_owned()).or_insert_with(|| name.clone());
        }
    }
    Charge::of_job(job, admission).stamp(meta);
}
