//! What the informer keeps of a Job. A decoded Job takes ten times the memory of its message, so a Job that waits in a queue
//! or has finished stays encoded until a controller reads it.
//!
//! A Job that is linked to others (by dependencies, a retry, a CronJob or its own selector) is always kept decoded, because
//! the indices and the reconciles of those others read it.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use api::job_state::{self, JobState};
use api::kind::Kind;
use api::meta::Object;
use api::proto::batch_v1::Job;
use api::time::Instant;
use api::{dependency, queue, retirement, retry};
use prost::Message;

use crate::cache::object_view::{ObjectView, View};

pub struct JobView {
    object: ObjectView,
    pub state: JobState,
    /// It has `status.queue`.
    pub is_queued: bool,
    pub has_ttl: bool,
    pub has_active_pods: bool,
    pub has_ready_pods: bool,
    /// `status.avoidance` has a node or device on which its own Pods fail.
    pub has_suspects: bool,
    pub has_generated_name: bool,
    /// It and its Pods are exempt from retirement: a user wants that, or another controller may still read them.
    pub is_kept: bool,
    /// `status.createdBy`.
    pub creator: Box<str>,
    pub created: Option<Instant>,
    pub ended: Option<Instant>,
    content: Content,
}

enum Content {
    Decoded(Arc<Job>),
    Encoded(Box<[u8]>),
}

impl JobView {
    /// Drops `metadata.managedFields`, which no controller reads.
    pub fn of(mut job: Job) -> JobView {
        let has_generated_name = retirement::has_generated_name(&job);
        job.metadata.get_or_insert_default().managed_fields = Vec::new();
        let state = JobState::of(&job);
        let is_idle = state.is_finished() || queue::of_job(&job).is_some_and(|queue| queue.admission.is_none());
        let mut nodes = job.status.iter().flat_map(|status| &status.avoidance).flat_map(|memory| &memory.nodes);
        let has_suspects = nodes.any(api::avoidance::is_suspect);
        JobView {
            object: ObjectView::new(Job::INFO, job.meta()),
            state,
            is_queued: queue::of_job(&job).is_some(),
            has_ttl: job.spec.as_ref().is_some_and(|spec| spec.ttl_seconds_after_finished.is_some()),
            has_active_pods: job.status.as_ref().is_some_and(|status| status.active > 0),
            has_ready_pods: job.status.as_ref().is_some_and(|status| status.ready > Some(0)),
            has_suspects,
            has_generated_name,
            is_kept: retirement::is_kept(job.meta()) || job.spec.as_ref().and_then(job_state::other_manager).is_some(),
            creator: job.status.as_ref().map_or("", |status| &status.created_by).into(),
            created: job.created_at(),
            ended: job_state::ended_at(&job),
            content: if is_idle && !is_linked(&job) {
                Content::Encoded(job.encode_to_vec().into())
            } else {
                Content::Decoded(Arc::new(shrunk(job)))
            },
        }
    }

    /// The whole Job. This may decode it, so the result should not be kept.
    pub fn read(&self) -> Arc<Job> {
        match &self.content {
            Content::Decoded(job) => job.clone(),
            Content::Encoded(message) => Arc::new(Job::decode(&**message).expect("this process encoded it")),
        }
    }

    /// The Job, if it is kept decoded. `None` implies that it is not linked to other Jobs.
    pub fn decoded(&self) -> Option<&Job> {
        match &self.content {
            Content::Decoded(job) => Some(job),
            Content::Encoded(_) => None,
        }
    }
}

fn is_linked(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| !spec.depends_on.is_empty() || spec.manual_selector == Some(true))
        || job.annotation(dependency::ANNOTATION).is_some()
        || job.status.as_ref().is_some_and(|status| !status.dependencies.is_empty())
        || api::meta::has_finalizer(job.meta(), dependency::FINALIZER)
        || retry::known_as(job) != job.name()
        || job.controller().is_some_and(|owner| owner.kind == "CronJob")
}

/// Decoding leaves room for four containers, of more than a kilobyte each.
fn shrunk(mut job: Job) -> Job {
    if let Some(pod) = job.spec.as_mut().and_then(|spec| spec.template.as_mut()?.spec.as_mut()) {
        pod.containers.shrink_to_fit();
        pod.init_containers.shrink_to_fit();
        pod.volumes.shrink_to_fit();
        pod.containers.iter_mut().for_each(|container| container.env.shrink_to_fit());
    }
    job
}

impl Deref for JobView {
    type Target = ObjectView;

    fn deref(&self) -> &ObjectView {
        &self.object
    }
}

impl View for JobView {
    fn view(&self) -> Cow<'_, ObjectView> {
        Cow::Borrowed(&self.object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_idle_jobs_without_links_stay_encoded() {
        for (json, is_encoded) in [
            (r#"{"metadata":{"name":"a"},"status":{"queue":{"name":"q"}}}"#, true),
            (r#"{"metadata":{"name":"a"},"status":{"conditions":[{"type":"Complete","status":"True"}]}}"#, true),
            (r#"{"metadata":{"name":"a"}}"#, false),
            (r#"{"metadata":{"name":"a"},"status":{"queue":{"name":"q","admission":{}}}}"#, false),
            (r#"{"metadata":{"name":"a"},"spec":{"dependsOn":[{"name":"b"}]},"status":{"queue":{"name":"q"}}}"#, false),
        ] {
            let job = api::proto::json::decode::<Job>(json.as_bytes()).expect("valid JSON").value;
            let view = JobView::of(job.clone());
            assert_eq!((view.decoded().is_none(), &*view.read()), (is_encoded, &job), "{json}");
        }
    }
}
