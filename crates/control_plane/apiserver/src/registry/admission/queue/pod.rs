//! Queue admission of bare Pods, and the protection of a queued Job's Pods.

use api::field::{Error, Path};
use api::job_state::JOB_TRACKING;
use api::meta::{Object as _, has_finalizer, key_of};
use api::queue::{self, GATE, POD_STATUS, QUEUE_LABEL};
use api::selector::LabelSelector;
use api::status;
use apiserver_core::auth::everything;
use apiserver_core::model::resource::Part;
use proto::batch_v1::{Job, JobQueueStatus};
use proto::core_v1::{Pod, PodSchedulingGate};

use super::{Effects, Request, cache, labels, placement, reserved};
use crate::registry::StatusError;

/// Whether the Job controller creates this Pod. It has the administrator's identity where authentication is off.
fn is_from_job_controller(request: &Request<'_>, pod: &Pod) -> bool {
    everything(&request.ctx.identity)
        && pod.controller().is_some_and(|owner| owner.kind == "Job")
        && has_finalizer(pod.meta(), JOB_TRACKING)
}

/// Gates a new bare Pod that has a queue. This precedes the defaults, which report the gate in the Pod's status.
pub(super) fn admit(request: &Request<'_>, pod: &mut Pod, effects: &mut Effects) -> Result<(), StatusError> {
    if request.old.is_some() || is_from_job_controller(request, pod) {
        return Ok(());
    }
    // Nothing would enforce this deadline, and the scheduler lets Pods that have one into reserved nodes.
    pod.spec.get_or_insert_default().job_deadline = None;
    let is_gated = queue::is_gated(pod);
    let meta = pod.metadata.get_or_insert_default();
    // An administrator may be copying an admitted Pod.
    meta.annotations.retain(|key, _| !reserved::is_reserved(key));
    let Some(name) = placement::choose(request, meta, "metadata", effects) else {
        let is_allowed = !placement::is_required(request);
        return if is_allowed { Ok(()) } else { Err(placement::required(request, &placement::advice())) };
    };
    let spec = pod.spec.get_or_insert_default();
    let mut errors = labels::validate(meta, "metadata");
    if !spec.node_name.is_empty() {
        let detail = format!("may not be set, because the Pod waits in the queue {name}; use spec.nodeSelector");
        errors.push(Error::forbidden(&Path::new("spec.nodeName"), &detail));
    }
    labels::reject(request, &errors)?;
    if !is_gated {
        spec.scheduling_gates.push(PodSchedulingGate { name: GATE.to_owned() });
    }
    let mut place = JobQueueStatus::default();
    placement::enqueue(request, &name, &mut place, effects);
    placement::prioritize(request, (&*meta, Some(&*spec)), &mut place, effects);
    meta.labels.insert(QUEUE_LABEL.to_owned(), name);
    queue::set_on_pod(meta, &place);
    Ok(())
}

pub(super) fn mutate(request: &Request<'_>, pod: &mut Pod, effects: &mut Effects) -> Result<(), StatusError> {
    let Some(old) = request.old.and_then(|old| old.downcast_ref::<Pod>()) else { return Ok(()) };
    match queue::of_pod(old.meta()) {
        Some(stored) => update(request, pod, old, stored, effects),
        None => {
            pod.metadata.get_or_insert_default().annotations.remove(POD_STATUS);
            require_same_job(request, pod, old)
        }
    }
}

/// Any write to a queued bare Pod. Only the queue controller's admission lifts the gate.
fn update(
    request: &Request<'_>,
    pod: &mut Pod,
    old: &Pod,
    stored: JobQueueStatus,
    effects: &mut Effects,
) -> Result<(), StatusError> {
    let (was_gated, is_gated) = (queue::is_gated(old), queue::is_gated(pod));
    if request.part == Part::Binding && was_gated {
        let cause = format!("it waits for quota in the queue {}", stored.name);
        return Err(status::conflict(request.target.resource.info, request.target.name, &cause));
    }
    let (meta, mut place) = (pod.metadata.get_or_insert_default(), stored);
    if request.part == Part::Main {
        // A user's version of the annotation has already been replaced by the stored one.
        let admission = queue::of_pod(meta).and_then(|sent| sent.admission);
        labels::update(request, (&mut *meta, old.meta()), pod.spec.as_ref(), &mut place, effects)?;
        if was_gated && !is_gated {
            if admission.is_none() {
                let detail = format!("{GATE} is removed when the queue {} admits the Pod", place.name);
                return labels::reject(request, &[Error::forbidden(&Path::new("spec.schedulingGates"), &detail)]);
            }
            // The user may have added to the selector since the flavor was chosen.
            let selects =
                |(key, value)| pod.spec.as_ref().and_then(|spec| spec.node_selector.get::<String>(key)) == Some(value);
            if !admission.iter().flat_map(|admission| &admission.node_selector).all(selects) {
                let cause = "its nodeSelector excludes the flavor in which it was admitted";
                return Err(status::conflict(request.target.resource.info, request.target.name, cause));
            }
            place.admission = admission;
        }
    } else {
        labels::keep(meta, old.meta());
    }
    queue::set_on_pod(meta, &place);
    Ok(())
}

/// A queued Job replaces a Pod that it has lost sight of. If that Pod ran on, the two would share one Pod's quota.
fn require_same_job(request: &Request<'_>, pod: &Pod, old: &Pod) -> Result<(), StatusError> {
    let Some(owner) = old.controller().filter(|owner| owner.kind == "Job") else { return Ok(()) };
    let is_charged = old.meta().annotations.keys().any(|key| reserved::is_reserved(key));
    let has_ended = api::pod_phase::has_ended(old);
    if !is_charged || has_ended || everything(&request.ctx.identity) {
        return Ok(());
    }
    let is_selected = || {
        let job = cache::<Job>(request).get(&key_of(old.namespace(), &owner.name));
        let selector = job.and_then(|job| job.decode().downcast::<Job>()?.spec?.selector);
        let selector = selector.and_then(|selector| LabelSelector::from_meta(Some(&selector)).ok());
        selector.is_none_or(|selector| selector.matches(&pod.meta().labels))
    };
    let field = if pod.controller() != Some(owner) {
        "metadata.ownerReferences"
    } else if has_finalizer(old.meta(), JOB_TRACKING) && !has_finalizer(pod.meta(), JOB_TRACKING) {
        "metadata.finalizers"
    } else if pod.meta().labels != old.meta().labels && !is_selected() {
        "metadata.labels"
    } else {
        return Ok(());
    };
    let detail = format!("may not detach the Pod from Job {}, whose quota it uses; delete the Pod instead", owner.name);
    labels::reject(request, &[Error::forbidden(&Path::new(field), &detail)])
}
