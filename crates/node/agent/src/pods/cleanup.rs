//! Removes what a deleted Pod has left on the node.

use std::collections::HashSet;
use std::time::Duration;

use pacing::Complaint;

use crate::log_spool::LogSpool;
use crate::runtime;
use crate::sandbox::{Drain, DrainState};
use crate::shared::Shared;
use crate::worker::ORPHAN_GRACE;

/// Before another attempt to remove what a Pod has left.
const REMOVE_AGAIN: Duration = Duration::from_secs(10);

/// Ends what runs of a Pod that is no more, and removes all that it has left. Nobody else would, so it is tried until it is done.
pub async fn clear_away(shared: &Shared, uid: &str) {
    let (containers, mut complaint) = (&shared.containers, Complaint::default());
    loop {
        spool_logs(shared, uid, LogSpool::collect_pod).await;
        let cleared = match runtime::end(&*containers.runtime, uid, ORPHAN_GRACE).await {
            Ok(()) => {
                spool_logs(shared, uid, LogSpool::release_pod).await;
                drain_orphan(shared, uid).await;
                shared.fitness.disk.responsive().await;
                containers.forget(uid).await
            }
            Err(error) => Err(error.into()),
        };
        let Err(error) = cleared else { return };
        if complaint.is_new(&error) {
            tracing::warn!(%error, "cannot clean up after a deleted Pod; retrying");
        }
        tokio::time::sleep(REMOVE_AGAIN).await;
    }
}

/// Those of an earlier agent's Pods that need no worker if they have finished: nothing runs, is mounted or waits for upload.
pub async fn idle(shared: &Shared, mut uids: Vec<String>) -> HashSet<String> {
    let Ok(sandboxes) = shared.containers.sandboxes.recorded() else { return HashSet::new() };
    uids.retain(|uid| !sandboxes.contains(uid));
    let idle: HashSet<String> =
        shared.logs.spool.unblock(|spool| uids.into_iter().filter(|uid| spool.is_done_with(uid)).collect()).await;
    if !idle.is_empty() {
        tracing::info!(pods = idle.len(), "found exited Pods that need no worker");
    }
    idle
}

/// For a Pod that was deleted while no agent ran. Any other has been drained by its worker.
async fn drain_orphan(shared: &Shared, uid: &str) {
    let containers = &shared.containers;
    if containers.sandboxes.is_attached(uid) {
        let is_fenced = containers.were_fenced(uid).await;
        Drain::run(&containers.sandboxes, uid, || is_fenced.then_some(DrainState::Fenced)).await;
    }
}

async fn spool_logs(shared: &Shared, uid: &str, step: fn(&LogSpool, &str)) {
    if !shared.containers.runtime.is_simulated() {
        let uid = uid.to_owned();
        shared.logs.spool.unblock(move |spool| step(spool, &uid)).await;
    }
}
