//! Queue admission of Jobs.

use api::field::{Error, Path};
use api::job_state::{JobState, other_manager};
use api::kind::Kind;
use api::meta::Object as _;
use api::queue::{self, CREATED_SUSPENDED, MIN_PARALLELISM, QUEUE_LABEL};
use api::{job_demand, restore};
use apiserver_core::auth::everything;
use apiserver_core::model::managed;
use apiserver_core::model::resource::Part;
use proto::batch_v1::{Job, JobQueueStatus, JobSpec};
use proto::core_v1::PodSpec;

use super::{Effects, Request, labels, placement, reserved};
use crate::registry::StatusError;

/// The field managers that apply a whole manifest without server-side apply.
const CLIENT_SIDE_APPLIERS: [&str; 2] = ["kubectl-client-side-apply", "helm"];

fn is_suspended(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true))
}

fn pod_spec(spec: Option<&JobSpec>) -> Option<&PodSpec> {
    spec?.template.as_ref()?.spec.as_ref()
}

/// Keeps a Job running when the manifest that created it with `suspend: true` is applied again. Any other writer pauses it.
pub(super) fn ignore_reapplied_suspend(request: &Request<'_>, job: &mut Job, effects: &mut Effects) {
    let Some(old) = request.old.and_then(|old| old.downcast_ref::<Job>()) else { return };
    let suspends = request.part == Part::Main && is_suspended(job) && !is_suspended(old);
    if !suspends || old.annotation(CREATED_SUSPENDED).is_none() || queue::of_job(old).is_none() {
        return;
    }
    // A writer without a name leaves the entries as they are. Any other has just become the field's owner.
    let entries = &job.meta().managed_fields;
    let is_applied = *entries != old.meta().managed_fields
        && managed::owners(entries, "suspend")
            .any(|owner| owner.operation == "Apply" || CLIENT_SIDE_APPLIERS.contains(&owner.manager.as_str()));
    if is_applied {
        unsuspend(job);
        effects.warnings.push(
            "spec.suspend: ignored, because in this Job's manifest it means \"wait in the queue\"; pause the Job with \
             `raftsman job suspend` or `kubectl patch`"
                .to_owned(),
        );
    }
}

fn unsuspend(job: &mut Job) {
    job.spec.get_or_insert_default().suspend = Some(false);
    let meta = job.metadata.get_or_insert_default();
    meta.annotations.insert(CREATED_SUSPENDED.to_owned(), "true".to_owned());
    managed::disown(&mut meta.managed_fields, "suspend");
}

pub(super) fn mutate(request: &Request<'_>, job: &mut Job, effects: &mut Effects) -> Result<(), StatusError> {
    let Some(old) = request.old.and_then(|old| old.downcast_ref::<Job>()) else { return create(request, job, effects) };
    match (request.part, queue::of_job(old)) {
        // A finished Job may get other labels for its retry.
        (Part::Main, _) if JobState::of(old).is_finished() => Ok(()),
        (Part::Main, Some(place)) => update(request, job, old, place.clone(), effects),
        (Part::Main, None) => update_unqueued(request, job, old, effects),
        (_, place) => {
            keep_place(request, job, old, place, effects);
            Ok(())
        }
    }
}

fn create(request: &Request<'_>, job: &mut Job, effects: &mut Effects) -> Result<(), StatusError> {
    reject_reserved_template(request, job)?;
    // Kueue used to require `suspend: true` beside the label. Without the label, the user means a pause.
    let asks_to_wait =
        is_suspended(job) && placement::label(job.meta()).is_some() && !restore::is_paused(job.meta(), Some(true));
    if enter(request, job, effects)? && asks_to_wait {
        unsuspend(job);
    }
    Ok(())
}

/// Queues the Job if it has a queue, and returns whether it has.
fn enter(request: &Request<'_>, job: &mut Job, effects: &mut Effects) -> Result<bool, StatusError> {
    if let Some(manager) = job.spec.as_ref().and_then(other_manager) {
        if placement::is_required(request) {
            return Err(placement::required(request, ", and a Job with spec.managedBy cannot be queued"));
        }
        if placement::label(job.meta()).is_some() {
            let warning = format!("metadata.labels[{QUEUE_LABEL}]: has no effect, because {manager} manages the Job");
            effects.warnings.push(warning);
        }
        return Ok(false);
    }
    let Some(name) = placement::choose(request, job.meta(), "metadata", effects) else {
        let is_allowed = !placement::is_required(request);
        return if is_allowed { Ok(false) } else { Err(placement::required(request, &placement::advice())) };
    };
    let mut errors = labels::validate(job.meta(), "metadata");
    errors.extend(labels::validate_min_parallelism(job.meta(), job.spec.as_ref(), "metadata"));
    labels::reject(request, &errors)?;
    let mut place = JobQueueStatus::default();
    placement::enqueue(request, &name, &mut place, effects);
    placement::prioritize(request, (job.meta(), pod_spec(job.spec.as_ref())), &mut place, effects);
    // A Job without labels gets those of its Pods, which the queue label would prevent.
    job.complete();
    job.metadata.get_or_insert_default().labels.insert(QUEUE_LABEL.to_owned(), name);
    let status = job.status.get_or_insert_default();
    (status.queue, status.restarts) = (Some(place), None);
    Ok(true)
}

fn update(
    request: &Request<'_>,
    job: &mut Job,
    old: &Job,
    mut place: JobQueueStatus,
    effects: &mut Effects,
) -> Result<(), StatusError> {
    reject_reserved_template(request, job)?;
    if job.annotation(MIN_PARALLELISM) != old.annotation(MIN_PARALLELISM) {
        let error = labels::validate_min_parallelism(job.meta(), job.spec.as_ref(), "metadata");
        labels::reject(request, &Vec::from_iter(error))?;
    }
    let metas = (job.metadata.get_or_insert_default(), old.meta());
    labels::update(request, metas, pod_spec(job.spec.as_ref()), &mut place, effects)?;
    let status = job.status.get_or_insert_default();
    if job_demand::parked(old).is_some() && queue::of_job(old).is_some_and(|before| before.name != place.name) {
        // The other queue may have other flavors, so the Job asks again at once.
        status.conditions.retain(|condition| condition.r#type != api::condition::QUOTA_RESERVED);
        status.waiting = None;
    }
    status.queue = Some(place);
    Ok(())
}

/// A Job that was created without a queue is treated as a new one when it is resumed or labelled while it has no Pods.
fn update_unqueued(request: &Request<'_>, job: &mut Job, old: &Job, effects: &mut Effects) -> Result<(), StatusError> {
    reject_reserved_template(request, job)?;
    let is_labelled = placement::label(job.meta()).is_some_and(|name| Some(name) != placement::label(old.meta()));
    let is_idle = is_suspended(old) && old.status.as_ref().is_none_or(|status| status.active == 0);
    if is_idle && (is_labelled || !is_suspended(job)) {
        // An update does not compare the namespace's revision, as a create does.
        effects.needs_fresh = true;
        return enter(request, job, effects).map(drop);
    }
    if is_labelled && placement::choose(request, job.meta(), "metadata", effects).is_some() {
        let detail = "may be set only while the Job is suspended and has no Pods";
        return labels::reject(request, &[Error::forbidden(&Path::new("metadata.labels").key(QUEUE_LABEL), detail)]);
    }
    let parallelism = |job: &Job| job.spec.as_ref().and_then(|spec| spec.parallelism);
    if !is_idle && parallelism(job) > parallelism(old) {
        effects.needs_fresh = true;
        if placement::is_required(request) {
            return Err(placement::required(request, ", so the parallelism of a Job without one may not be raised"));
        }
    }
    Ok(())
}

/// The Job controller writes the admission and the evictions. Nobody else does, and no status write changes the rest,
/// except that a continuation moves the Job to the back.
fn keep_place(request: &Request<'_>, job: &mut Job, old: &Job, stored: Option<&JobQueueStatus>, effects: &mut Effects) {
    let sent = job.status.as_mut().and_then(|status| status.queue.take());
    let Some(stored) = stored else { return };
    labels::keep(job.metadata.get_or_insert_default(), old.meta());
    if !everything(&request.ctx.identity) {
        // They extend the queue's run time limit.
        job.status.get_or_insert_default().restarts = old.status.as_ref().and_then(|status| status.restarts.clone());
    }
    let continuations =
        |job: &Job| job.status.as_ref().and_then(|it| it.restarts.as_ref()).map_or(0, |it| it.continuations);
    let is_continued = continuations(job) > continuations(old);
    let place = match sent.filter(|_| everything(&request.ctx.identity)) {
        Some(sent) => JobQueueStatus {
            name: stored.name.clone(),
            sequence: if is_continued { placement::next_sequence(request, effects) } else { stored.sequence },
            priority: stored.priority,
            priority_from_class: stored.priority_from_class,
            ..sent
        },
        None => stored.clone(),
    };
    job.status.get_or_insert_default().queue = Some(place);
}

/// The Job controller would copy a reserved annotation or finalizer to the Pods with its own authority.
fn reject_reserved_template(request: &Request<'_>, job: &Job) -> Result<(), StatusError> {
    let found = |job: &Job| {
        let meta = job.spec.as_ref()?.template.as_ref()?.metadata.as_ref()?;
        meta.annotations.keys().chain(&meta.finalizers).find(|key| reserved::is_reserved(key)).cloned()
    };
    let before = || request.old.and_then(|old| old.downcast_ref::<Job>()).and_then(found);
    let error = found(job).filter(|key| Some(key) != before().as_ref()).map(|key| {
        Error::forbidden(&Path::new("spec.template.metadata"), &format!("{key} is reserved for the queue controller"))
    });
    labels::reject(request, &Vec::from_iter(error))
}
