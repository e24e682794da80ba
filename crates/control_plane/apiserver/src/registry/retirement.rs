//! The API server's part of retirement: it refuses a deletion that would lose something, and keeps the names of retired Jobs free.

use api::kinds::job::generated;
use api::meta::Object as _;
use api::retirement::{self, KEEP, PAUSED};
use api::{status, time};
use apiserver_core::auth::CONTROL_PLANE;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Target;
use apiserver_core::storage::job_record::write::{Attachment, NotRetired};
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::ask::Effect;
use super::metadata::Proposed;
use super::prepare::Prepared;
use super::{Registry, StatusError};

/// Names that are generated for one Job. The history holds a few percent of a prefix's names at most.
const NAMES_MAX: usize = 8;

impl Registry {
    /// Turns the `prepared` deletion of `old` into its retirement.
    ///
    /// # Errors
    /// 403 if this object must stay, and [`PAUSED`] if all of its kind must.
    pub(super) fn retire(
        &self,
        ctx: &RequestContext,
        old: &AnyObject,
        prepared: &mut Prepared,
    ) -> Result<(), StatusError> {
        let refuse = |why: &str| status::forbidden(old.kind(), &old.metadata().name, why);
        let pause = |why: &str| status::failure(PAUSED as u16, "PreconditionFailed", why);
        if !ctx.identity.in_group(CONTROL_PLANE) || prepared.effect != Effect::Removed {
            return Err(refuse("only the control plane retires objects, and only finished ones without finalizers"));
        }
        if let Some(pod) = old.downcast_ref::<Pod>() {
            let since =
                apiserver_files::log_archive::since(&self.caches).ok_or_else(|| pause("the log archive is off"))?;
            if exit_times(pod).any(|exit| exit.timestamp() < since) {
                return Err(refuse("it ran while the log archive was off"));
            }
        }
        if let Some(job) = old.downcast_ref::<Job>() {
            let namespace = self.namespace_uid(job.namespace()).ok_or_else(|| refuse("it has no namespace"))?;
            // A retry from the record inherits the mark, so it is retired in its turn.
            let mut job = job.clone();
            generated::mark(&mut job);
            let record = self.history.retirement(&namespace, &job, ctx.now).map_err(|error| match error {
                NotRetired::Full => pause("the Job history is full"),
                NotRetired::TooLarge => refuse("it is too large for the Job history"),
            })?;
            // Unlike an attachment, this record must be written with the deletion or prevent it.
            prepared.attachment = Attachment::default();
            prepared.conditions.extend(record.conditions);
            prepared.changes.extend(record.changes);
        }
        Ok(())
    }

    /// Keeps a new Job's generated name from hiding a Job in the history.
    ///
    /// # Errors
    /// 409 AlreadyExists.
    pub(super) fn settle_generated_name(
        &self,
        ctx: &RequestContext,
        target: Target<'_>,
        new: &mut AnyObject,
        sent: &Proposed,
    ) -> Result<(), StatusError> {
        let Some(job) = new.downcast_mut::<Job>().filter(|job| retirement::has_generated_name(job)) else {
            return Ok(());
        };
        let (is_marked, meta) = (generated::is_marked(job), job.metadata.get_or_insert_default());
        let was_stored = !sent.uid.is_empty() || sent.has_creation_time;
        if sent.has_name && (was_stored || !is_marked) {
            // This is a saved copy of a Job. Whoever submits it may do so again when it is gone.
            meta.annotations.entry(KEEP.to_owned()).or_insert_with(|| "true".to_owned());
            return Ok(());
        }
        let namespace = self.namespace_uid(target.namespace).unwrap_or_default();
        for _ in 0..NAMES_MAX {
            if self.history.entry(&namespace, &meta.name, "", ctx.now).is_none() {
                return Ok(());
            }
            if !sent.has_name {
                meta.name = api::meta::generate_name(&meta.generate_name, rand::random());
            }
        }
        Err(status::already_exists(target.resource.info, &meta.name))
    }
}

/// The ends of the container runs whose logs the Pod's node has.
fn exit_times(pod: &Pod) -> impl Iterator<Item = time::Instant> {
    let containers = pod.status.iter().flat_map(|it| it.init_container_statuses.iter().chain(&it.container_statuses));
    let states = containers.flat_map(|container| container.state.iter().chain(&container.last_state));
    states.filter_map(|state| time::opt(&state.terminated.as_ref()?.finished_at))
}
