//! The record of a Job's admission that its Pods carry. With it, a leader that has never seen a deleted Job still charges the
//! Job's remaining Pods to their queue.

use api::meta::Object;
use api::proto::batch_v1::{Job, JobAdmission, JobQueueStatus};
use api::proto::json;
use api::proto::meta_v1::ObjectMeta;

/// The Job's UID, a space, and its `status.queue` as JSON. Only the control plane can write it.
pub const ANNOTATION: &str = "raftsman.io/queue-charge";

/// A value of [`ANNOTATION`].
#[derive(Clone, Debug, PartialEq)]
pub struct Charge(Box<str>);

impl Charge {
    pub fn of_job(job: &Job, admission: &JobAdmission) -> Charge {
        let JobAdmission { cluster_queue, time, requests, flavors, .. } = admission.clone();
        let admission = Some(JobAdmission { cluster_queue, time, requests, flavors, ..Default::default() });
        let JobQueueStatus { name, sequence, priority, priority_from_class, .. } =
            api::queue::of_job(job).cloned().unwrap_or_default();
        let status = JobQueueStatus { name, sequence, priority, priority_from_class, admission, ..Default::default() };
        Charge(format!("{} {}", job.uid(), json::to_string(&status)).into())
    }

    pub fn of_pod(meta: &ObjectMeta) -> Option<Charge> {
        meta.annotations.get(ANNOTATION).map(|text| Charge(text.as_str().into()))
    }

    pub fn stamp(&self, meta: &mut ObjectMeta) {
        meta.annotations.insert(ANNOTATION.to_owned(), self.0.to_string());
    }

    pub fn job_uid(&self) -> &str {
        self.0.split_once(' ').map_or(&self.0, |(uid, _)| uid)
    }

    pub fn status(&self) -> Option<JobQueueStatus> {
        let (_, status) = self.0.split_once(' ')?;
        json::decode(status.as_bytes()).ok().map(|decoded| decoded.value)
    }
}
