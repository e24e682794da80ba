//! What a restore changes in the stored objects before any controller sees them.

use api::job_state::{JOB_TRACKING, JobState};
use api::kind::Kind;
use api::meta::{self, Object};
use api::storage::{self, DEFAULT_PREFIX, EnvelopeError};
use api::time::{self, Instant};
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{ContainerStatus, Pod};
use proto::meta_v1::ObjectMeta;
use store::backup::Edit;

/// A stored object that cannot be paused.
#[derive(Debug, thiserror::Error)]
pub enum Undecodable {
    #[error("cannot pause the object: {0}; --no-pause restores it as it is")]
    Envelope(#[from] EnvelopeError),
    #[error("cannot pause the object: {0}; --no-pause restores it as it is")]
    Message(#[from] prost::DecodeError),
}

/// Decides about each key, and counts what it suspends.
pub struct Rewriter {
    paused: bool,
    now: Instant,
    pub jobs: usize,
    pub cron_jobs: usize,
    /// Those without a Job.
    pub pods: usize,
}

impl Rewriter {
    pub fn new(paused: bool, now: Instant) -> Self {
        Self { paused, now, jobs: 0, cron_jobs: 0, pods: 0 }
    }

    pub fn edit(&mut self, key: &[u8], value: &[u8]) -> Result<Edit, Undecodable> {
        // A leader that outlived the old cluster must not act on its caches. It has to win a new, higher epoch.
        if key.starts_with(storage::CLAIMS.as_bytes()) {
            return Ok(Edit::Delete);
        }
        // These describe the old servers and their snapshots.
        if [apiserver::ENDPOINTS, server::backup::STORE_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()))
        {
            return Ok(Edit::Delete);
        }
        if !self.paused {
            return Ok(Edit::Keep);
        }
        if let Some(mut job) = decode::<Job>(key, value)? {
            let is_open = !JobState::of(&job).is_finished();
            if is_open && suspend(&mut job.spec.get_or_insert_default().suspend, &mut job.metadata) {
                self.jobs += 1;
                return Ok(put(&job));
            }
        } else if let Some(mut cron_job) = decode::<CronJob>(key, value)? {
            if suspend(&mut cron_job.spec.get_or_insert_default().suspend, &mut cron_job.metadata) {
                self.cron_jobs += 1;
                return Ok(put(&cron_job));
            }
        } else if let Some(mut pod) = decode::<Pod>(key, value)? {
            if is_of_job(&pod) || has_started(&pod) || is_over(&pod) {
                return Ok(hold(pod, self.now));
            }
            // Nothing would replace it.
            api::restore::pause_pod(&mut pod, self.now);
            self.pods += 1;
            return Ok(put(&pod));
        }
        Ok(Edit::Keep)
    }
}

/// `None` if the key belongs to another kind.
pub fn decode<K: Kind>(key: &[u8], value: &[u8]) -> Result<Option<K>, Undecodable> {
    if !key.starts_with(storage::range_prefix(DEFAULT_PREFIX, K::INFO, "").as_bytes()) {
        return Ok(None);
    }
    Ok(Some(K::decode(storage::unwrap(value)?.raw)?))
}

fn put<K: Kind>(object: &K) -> Edit {
    Edit::Put(storage::wrap(&K::INFO.api_version(), K::INFO.kind, &object.encode_to_vec()))
}

/// Returns false if the object was suspended already.
fn suspend(suspend: &mut Option<bool>, metadata: &mut Option<ObjectMeta>) -> bool {
    if suspend.replace(true) == Some(true) {
        return false;
    }
    let metadata = metadata.get_or_insert_default();
    metadata.generation += 1;
    metadata.annotations.insert(api::restore::PAUSED.to_owned(), "true".to_owned());
    true
}

fn is_of_job(pod: &Pod) -> bool {
    pod.controller().is_some_and(|owner| owner.kind == Job::INFO.kind)
}

fn is_over(pod: &Pod) -> bool {
    pod.is_deleting() || api::pod_phase::has_ended(pod)
}

/// Keeps a Job's Pod, or one that has started, from starting work that may have finished after the snapshot.
fn hold(mut pod: Pod, now: Instant) -> Edit {
    if is_over(&pod) {
        return Edit::Keep;
    }
    if has_started(&pod) {
        // If the Pod has since finished and left its node, the agent takes its containers for lost and would restart them.
        if let Some(spec) = pod.spec.as_mut().filter(|spec| spec.restart_policy == "OnFailure") {
            "Never".clone_into(&mut spec.restart_policy);
        }
        // Its node may never return, which must not fail its Job.
        pod.metadata.get_or_insert_default().annotations.insert(api::restore::PAUSED.to_owned(), "true".to_owned());
        return put(&pod);
    }
    let metadata = pod.metadata.get_or_insert_default();
    meta::remove_finalizer(metadata, JOB_TRACKING);
    if metadata.finalizers.is_empty() {
        return Edit::Delete;
    }
    // The owners of the other finalizers must see the deletion.
    metadata.deletion_timestamp = Some(time::to_time(now));
    metadata.deletion_grace_period_seconds = Some(0);
    "Failed".clone_into(&mut pod.status.get_or_insert_default().phase);
    put(&pod)
}

fn has_started(pod: &Pod) -> bool {
    let ran = |container: &ContainerStatus| {
        let state = container.state.as_ref();
        container.restart_count > 0 || state.is_some_and(|state| state.running.is_some() || state.terminated.is_some())
    };
    pod.status.as_ref().is_some_and(|status| {
        status.phase == "Running" || status.init_container_statuses.iter().chain(&status.container_statuses).any(ran)
    })
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{PodSpec, PodStatus};

    use super::*;

    #[test]
    fn an_unstarted_pod_with_a_foreign_finalizer_ends_uncounted() {
        let metadata = ObjectMeta {
            owner_references: vec![meta::controller_reference(&Job::default())],
            finalizers: vec![JOB_TRACKING.into(), "example.com/audit".into()],
            ..Default::default()
        };
        let status = PodStatus { phase: "Pending".into(), ..Default::default() };
        let pod = Pod { metadata: Some(metadata), status: Some(status), spec: None };
        let Edit::Put(value) = hold(pod, Instant::UNIX_EPOCH) else { panic!("the finalizer was ignored") };
        let pod: Pod = decode(b"/registry/pods/a/b", &value).unwrap().unwrap();
        assert!(pod.is_deleting());
        assert_eq!(pod.meta().finalizers, ["example.com/audit"]);
    }

    #[test]
    fn a_pod_without_a_job_neither_starts_nor_restarts() {
        let restored = |phase: &str| {
            let spec = PodSpec { node_name: "n1".into(), restart_policy: "OnFailure".into(), ..Default::default() };
            let status = PodStatus { phase: phase.into(), ..Default::default() };
            let pod = Pod { metadata: Some(ObjectMeta::default()), spec: Some(spec), status: Some(status) };
            let key = b"/registry/pods/a/b";
            let Edit::Put(stored) = put(&pod) else { panic!("it has no value") };
            match Rewriter::new(true, Instant::UNIX_EPOCH).edit(key, &stored).unwrap() {
                Edit::Put(value) => decode::<Pod>(key, &value).unwrap().unwrap().spec,
                _ => None,
            }
        };
        let waiting = restored("Pending").unwrap();
        assert_eq!((&*waiting.scheduling_gates[0].name, &*waiting.node_name), (api::restore::PAUSED, ""));
        let running = restored("Running").unwrap();
        assert_eq!((&*running.restart_policy, &*running.node_name), ("Never", "n1"));
        assert_eq!(restored("Succeeded"), None);
    }

    #[test]
    fn only_a_paused_restore_needs_to_decode_jobs() {
        let edit = |paused| Rewriter::new(paused, Instant::UNIX_EPOCH).edit(b"/registry/jobs/a/b", b"text");
        assert_eq!(edit(false).unwrap(), Edit::Keep);
        assert!(edit(true).is_err());
    }
}
