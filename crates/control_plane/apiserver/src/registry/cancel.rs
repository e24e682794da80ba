//! `jobs/cancel`: makes a Job fail. Unlike a write to `jobs/status`, it cannot set counters or make a Job succeed.

use api::meta::Object as _;
use api::{job_state, status};
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Part;
use proto::batch_v1::Job;

use super::{Registry, StatusError, WriteOptions, Written};

impl Registry {
    /// Cancels the permit's Job, unless its result is already decided. An empty `uid` matches any.
    ///
    /// # Errors
    /// 404; 409 for another UID, or for a Job that another controller manages.
    pub(crate) async fn cancel(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        options: &WriteOptions,
    ) -> Result<Written, StatusError> {
        let modify = |current: &AnyObject| -> Result<AnyObject, StatusError> {
            let mut job = current.downcast_ref::<Job>().cloned().ok_or_else(status::method_not_allowed)?;
            if !uid.is_empty() && uid != job.uid() {
                return Err(status::precondition_failed(current.kind(), job.name(), "UID", uid, job.uid()));
            }
            if let Some(manager) = job.spec.as_ref().and_then(job_state::other_manager) {
                return Err(status::conflict(current.kind(), job.name(), &format!("it is managed by {manager}")));
            }
            job_state::cancel(&mut job, ctx.now);
            Ok(Box::new(job))
        };
        self.update(ctx, permit, Part::Status, Box::new(modify), options).await
    }
}
