//! Confirms that the archive has a Pod's logs, before retirement makes the node delete its copies.
//!
//! An acknowledged upload does not prove that: the log may have been discarded, deleted for lack of space, or lost with its server.
//! A log that cannot be checked counts as missing.

use std::collections::HashSet;
use std::time::Duration;

use api::meta::Object;
use api::retirement::PAUSED;
use api::status::{self, StatusError};
use api::{log_run, time};
use apiserver_core::model::resource::pods;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt, future};
use proto::core_v1::Pod;
use proto::raftsman_v1::{LogRun, PeerLogCheckRequest, PeerLogFetchRequest};
use tokio::time::{Instant, sleep, timeout};

use super::expiry;
use super::list::runs_of;
use super::sources::{LogArchive, NAME};
use super::store::READS_AT_ONCE;
use crate::blobs::holders::{self, Holder};

/// Pods or runs in one request.
const BATCH_MAX: usize = 1000;
/// After this time, a slow directory or bucket yields what it has found so far.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// An unreachable server is skipped for this long, so that it does not delay every batch.
const PEER_PAUSE: Duration = Duration::from_secs(30);

impl LogArchive {
    /// Of the finished Pods with these keys, the UIDs of those whose deletion loses no log.
    pub async fn confirm_pods(&self, keys: &[String]) -> Result<Vec<String>, StatusError> {
        require_batch_size(keys.len())?;
        self.handles.caches.consistent().await?;
        if super::since(&self.handles.caches).is_none() {
            return Err(status::failure(PAUSED as u16, "PreconditionFailed", "the log archive is off"));
        }
        let (cache, now) = (self.handles.caches.kind(pods()), self.handles.now());
        let (mut uids, mut runs) = (Vec::new(), Vec::new());
        for pod in keys.iter().filter_map(|key| cache.get(key)?.decode().downcast::<Pod>()) {
            let Some(namespace_uid) = self.handles.namespace_uid(pod.namespace()) else { continue };
            let select =
                |run| PeerLogFetchRequest { namespace_uid: namespace_uid.clone(), run: Some(run), key: String::new() };
            runs.extend(required_runs(&pod, expiry::age(&self.config), now).into_iter().map(select));
            uids.push(pod.uid().to_owned());
        }
        let checks = future::join_all(runs.chunks(BATCH_MAX).map(|runs| self.check_stored(runs))).await;
        let mut unconfirmed = Vec::new();
        for (runs, stored) in runs.chunks(BATCH_MAX).zip(checks) {
            let missing = (0..).zip(runs).filter(|(position, _)| !stored.contains(position));
            unconfirmed.extend(missing.flat_map(|(_, selected)| &selected.run));
        }
        super::missing::note(&self.handles, &unconfirmed).await?;
        let unconfirmed: HashSet<_> = unconfirmed.iter().map(|run| &run.pod_uid).collect();
        uids.retain(|uid| !unconfirmed.contains(uid));
        Ok(uids)
    }

    /// The positions of the runs that are in this server's own store.
    pub async fn check_own(&self, runs: &[PeerLogFetchRequest]) -> Result<Vec<u32>, StatusError> {
        require_batch_size(runs.len())?;
        let Some(store) = &self.store else { return Ok(Vec::new()) };
        let checks = (0..).zip(runs).map(|(position, selected)| async move {
            let run = selected.run.as_ref()?;
            let job = self.job_prefix(&selected.namespace_uid, &run.job_uid).ok()?;
            store.has(&job, run).await.map_err(|error| self.failed(store, &error)).ok()?.then_some(position)
        });
        let checks = stream::iter(Vec::from_iter(checks)).buffer_unordered(READS_AT_ONCE);
        Ok(checks.take_until(sleep(CHECK_TIMEOUT)).filter_map(future::ready).collect().await)
    }

    /// The same for all directories and buckets. A server that is down is awaited only if the others lack a run.
    async fn check_stored(&self, runs: &[PeerLogFetchRequest]) -> HashSet<u32> {
        let locations = self.other_locations().await;
        let mut checks: FuturesUnordered<_> =
            locations.iter().map(|holders| self.check_other(holders, runs).left_future()).collect();
        checks.push(self.check_own(runs).right_future());
        let mut stored = HashSet::new();
        while stored.len() < runs.len()
            && let Some(found) = checks.next().await
        {
            stored.extend(found.unwrap_or_default());
        }
        stored
    }

    async fn check_other(&self, holders: &[Holder], runs: &[PeerLogFetchRequest]) -> Result<Vec<u32>, StatusError> {
        self.unreachable.lock().retain(|_, at| at.elapsed() < PEER_PAUSE);
        let mut holders = holders.to_vec();
        holders.retain(|holder| !self.unreachable.lock().contains_key(&holder.url));
        holders::ask(&self.config, NAME, &holders, |peers, url| {
            let check = timeout(
                PEER_TIMEOUT,
                peers.check(url, PeerLogCheckRequest { runs: runs.to_vec(), objects: Vec::new() }),
            );
            Box::pin(async move {
                let stored = check.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
                if stored.is_err() {
                    self.unreachable.lock().insert(url.to_owned(), Instant::now());
                }
                stored
            })
        })
        .await
    }
}

pub(super) fn require_batch_size(count: usize) -> Result<(), StatusError> {
    if count > BATCH_MAX {
        return Err(status::bad_request(format!("a request may have at most {BATCH_MAX} Pods or runs")));
    }
    Ok(())
}

/// The runs whose logs the Pod's node has, and that are not yet old. A Pod whose log the archive lacks must not stay for ever.
fn required_runs(pod: &Pod, max_age: Duration, now: time::Instant) -> Vec<LogRun> {
    let mut runs = if log_run::is_simulated_without_log(pod) { Vec::new() } else { runs_of(pod) };
    runs.retain(|run| {
        let latest = [&run.finished_at, &run.started_at, &run.pod_created_at].into_iter().filter_map(time::opt).max();
        latest.and_then(|at| (now - at).to_std().ok()).is_none_or(|age| age <= max_age)
    });
    runs
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The container `c` has exited at seconds 10 and 20, and `unstarted` has never run.
    fn pod(runtime: &str, annotation: &str) -> Pod {
        let id = |run| format!("{runtime}://u/c/{run}");
        let exit = |run: u32| json!({"terminated": {"containerID": id(run), "finishedAt": format!("1970-01-01T00:00:{}0Z", run + 1)}});
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "controller": true});
        let status =
            json!({"name": "c", "containerID": id(1), "restartCount": 1, "state": exit(1), "lastState": exit(0)});
        let pod = json!({
            "metadata": {"ownerReferences": [owner], "annotations": {annotation: ""}},
            "spec": {},
            "status": {"containerStatuses": [status, {"name": "unstarted"}]},
        });
        proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn every_log_on_the_node_is_required_until_it_expires() {
        let required = |pod: Pod, second| {
            let runs = required_runs(&pod, Duration::from_secs(100), time::Instant::from_timestamp(second, 0).unwrap());
            Vec::from_iter(runs.iter().map(|run| run.run))
        };
        for (second, expected) in [(0, &[0, 1][..]), (110, &[0, 1]), (111, &[1]), (121, &[])] {
            assert_eq!(required(pod("process", "other"), second), expected, "{second}");
        }
        assert_eq!(required(pod("simulated", log_run::SIMULATED_LOG), 30), [0, 1]);
        assert_eq!(required(pod("simulated", "other"), 30), [0_u32; 0]);
    }
}
