//! Checks whether the client of a manual run has dropped Raftsman's fields from the CronJob's template, as `kubectl create job --from`
//! does. The Job could otherwise succeed without its uploads, results or parameters.

use api::advice::Command;
use api::meta::Object as _;
use api::{cron_run, cron_slot, status};
use apiserver_core::model::object::Object;
use apiserver_core::model::omissions;
use apiserver_core::model::resource::{Target, resource_of};
use proto::batch_v1::{CronJob, Job};

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

/// Without these a run loses data, so it is rejected. The others only cause a warning, because scripts rely on such runs.
const ESSENTIAL: [&str; 3] = [".files", ".stdinUpload", ".envUpload"];

pub(super) struct CopiedTemplate;

impl Plugin for CopiedTemplate {
    /// Before the defaults, which give a volume without a source an `emptyDir`.
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let Request { registry, target, old: None, .. } = request else { return Ok(()) };
        let Some(job) = object.downcast_ref::<Job>().filter(|job| is_copied(job)) else { return Ok(()) };
        let Some(owner) = job.meta().owner_references.iter().find(|it| it.kind == "CronJob") else { return Ok(()) };
        effects.needs_fresh = true;
        let name = &owner.name;
        let cached = registry.cached(Target { resource: resource_of::<CronJob>(), name, ..*target });
        let cron_job = cached.and_then(|it| it.decode().downcast::<CronJob>());
        let Some(cron_job) = cron_job.filter(|it| it.uid() == owner.uid) else { return Ok(()) };
        let dropped = omissions::dropped(&cron_run::unnamed(&cron_job), job);
        let Some(paths) = omissions::listed(&dropped) else { return Ok(()) };
        let message = format!(
            "the client has dropped {paths} from the CronJob's template; use {}",
            Command::on("raftsman cron run", name, target.namespace)
        );
        if dropped.iter().any(|path| ESSENTIAL.iter().any(|field| path.ends_with(field))) {
            return Err(status::forbidden(target.resource.info, target.name, &message));
        }
        effects.warnings.push(message);
        Ok(())
    }
}

/// Raftsman's own runs wait for a slot or have a scheduled time. Their changes, or an older template, may lack any field.
fn is_copied(job: &Job) -> bool {
    cron_run::is_manual(job) && job.annotation(cron_slot::WAIT).is_none() && cron_run::scheduled_time(job).is_none()
}
