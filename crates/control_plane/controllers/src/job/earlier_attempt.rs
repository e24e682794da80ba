//! Keeps a retry or a backfilled run from starting while an earlier attempt of the same name still runs.

use api::meta::{self, Object};
use api::proto::batch_v1::Job;
use api::time::{self, Instant};
use api::{cron_slot, retry};

use crate::cache::informers::Informers;
use crate::cache::job_indices::{PODS_BY_JOB, RETRIES, known_key};
use crate::cache::pod_view::PodView;

/// How long after its grace period a Pod may still be stopping. After that its node is taken for lost.
const STOP_SECONDS: i64 = 60;
/// The same for a Pod that may be storing its checkpoint or results.
const STORE_SECONDS: i64 = 3600;

/// The name of the attempt that `job` has to wait for.
pub(super) fn running(informers: &Informers, job: &Job, now: Instant) -> Option<String> {
    if !retry::is_idle(job) || (retry::known_as(job) == job.name() && cron_slot::needed_from(job).is_none()) {
        return None;
    }
    let (jobs, key) = (&informers.jobs, known_key(job));
    let attempts = Vec::from_iter(jobs.get_key(&key).into_iter().chain(jobs.by_index(RETRIES, &key)));
    let mut unfinished = attempts.iter().filter(|other| !other.state.is_finished() && other.deletion.is_none());
    if let Some(earlier) = unfinished.find(|other| retry::order(&other.read()) < retry::order(job)) {
        return Some(earlier.name.clone());
    }
    // The Pods of a deleted attempt outlive it.
    let is_stopping = |pod: &PodView| {
        let exists = |uid: &str| attempts.iter().any(|other| other.uid == uid && other.deletion.is_none());
        let seconds = if pod.is_storing || api::checkpoint::id(job).is_some() { STORE_SECONDS } else { STOP_SECONDS };
        let since = pod.deletion.or(job.created_at()).unwrap_or_default();
        !pod.is_terminal()
            && !pod.node.is_empty()
            && pod.controller().is_some_and(|owner| !exists(&owner.uid))
            && now < time::later(since, seconds)
    };
    retry::earlier_names(job).find(|name| {
        informers.pods.by_index(PODS_BY_JOB, &meta::key_of(job.namespace(), name)).iter().any(|pod| is_stopping(pod))
    })
}
