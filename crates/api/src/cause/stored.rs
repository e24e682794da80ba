//! Where causes are stored.

use proto::batch_v1::{JobCondition, JobEviction, JobFailure, JobStatus, JobVerdict, JobWaiting};
use proto::core_v1::{ContainerStateTerminated, ContainerStateWaiting, PodCondition, PodStatus};
use proto::meta_v1::{Status, StatusCause};

use super::{BYTES_MAX, Cause, Diagnosis, bounded, legacy};
use crate::status::StatusError;

/// Starts the `reason` of a typed cause among the causes of an API error. Its `field` is the name.
const STATUS_PREFIX: &str = "raftsman.io/";

/// Something with a message that explains a wait or a failure.
pub trait Diagnosed {
    /// The message with its stored causes. Only if there are none are they read from the text.
    fn diagnosis(&self) -> Diagnosis;
}

fn read(message: &str, stored: &[Cause], from_text: impl FnOnce() -> Vec<Cause>) -> Diagnosis {
    let causes = if stored.is_empty() { from_text() } else { bounded(stored, BYTES_MAX) };
    Diagnosis { message: message.to_owned(), causes }
}

macro_rules! diagnosed {
    ($parser:path: $($message:ty),*) => {$(
        impl Diagnosed for $message {
            fn diagnosis(&self) -> Diagnosis {
                read(&self.message, &self.causes, || $parser(&self.reason, &self.message))
            }
        }
    )*};
}
diagnosed!(legacy::wait: PodCondition, ContainerStateWaiting, JobWaiting, JobEviction);
diagnosed!(legacy::failure: PodStatus, ContainerStateTerminated, JobFailure);
diagnosed!(legacy::job_condition: JobCondition);
diagnosed!(legacy::verdict: JobVerdict);

/// Why the API has rejected a write.
impl Diagnosed for Status {
    fn diagnosis(&self) -> Diagnosis {
        let typed = self.details.iter().flat_map(|details| &details.causes).filter_map(|cause| {
            let r#type = cause.reason.strip_prefix(STATUS_PREFIX)?.to_owned();
            Some(Cause { r#type, name: cause.field.clone(), ..Cause::default() })
        });
        read(&self.message, &typed.collect::<Vec<_>>(), || legacy::rejection(&self.message))
    }
}

impl StatusError {
    /// Adds typed causes, for the controllers.
    #[must_use]
    pub fn because(self, causes: impl IntoIterator<Item = Cause>) -> StatusError {
        let mut status = self.into_status();
        status.details.get_or_insert_default().causes.extend(causes.into_iter().map(|cause| StatusCause {
            reason: format!("{STATUS_PREFIX}{}", cause.r#type),
            field: cause.name,
            ..StatusCause::default()
        }));
        status.into()
    }

    /// The Status without typed causes, as Kubernetes would send it.
    pub fn kubernetes_status(&self) -> Status {
        let mut status = self.status().clone();
        status.details.iter_mut().for_each(|it| it.causes.retain(|cause| !cause.reason.starts_with(STATUS_PREFIX)));
        status
    }
}

/// Applies [`bounded`] to the causes of every message, with [`BYTES_MAX`].
pub fn limit_in_job(status: &mut JobStatus) {
    let eviction = status.queue.iter_mut().flat_map(|queue| &mut queue.eviction);
    let all = (status.conditions.iter_mut().map(|it| &mut it.causes))
        .chain(status.failures.iter_mut().chain(&mut status.incidents).map(|it| &mut it.causes))
        .chain(status.waiting.iter_mut().map(|it| &mut it.causes))
        .chain(status.root_cause.iter_mut().map(|it| &mut it.causes))
        .chain(eviction.map(|it| &mut it.causes));
    all.for_each(|causes| *causes = bounded(causes, BYTES_MAX));
}

/// Like [`limit_in_job`].
pub fn limit_in_pod(status: &mut PodStatus) {
    let limit = |causes: &mut Vec<Cause>| *causes = bounded(causes, BYTES_MAX);
    limit(&mut status.causes);
    status.conditions.iter_mut().for_each(|condition| limit(&mut condition.causes));
    let PodStatus { init_container_statuses, container_statuses, ephemeral_container_statuses, .. } = status;
    let containers = [init_container_statuses, container_statuses, ephemeral_container_statuses].into_iter().flatten();
    for state in containers.flat_map(|container| container.state.iter_mut().chain(&mut container.last_state)) {
        state.waiting.iter_mut().for_each(|waiting| limit(&mut waiting.causes));
        state.terminated.iter_mut().for_each(|exit| limit(&mut exit.causes));
    }
}
