//! Supervises Pods without a checkpoint until the node is registered. An earlier release started them, or the checkpoint is
//! damaged. Their time limits are unknown, but the containers' records suffice to stop sidecars and to reset fenced connections.

use std::fs;
use std::time::Duration;

use prost::Message;
use proto::core_v1::Pod;
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::LogRun;
use shim::clock::boot_ns;
use tokio_util::sync::CancellationToken;

use crate::runtime::listing::names;
use crate::runtime::{self, LOG_RUN, LOG_RUN_DONE, Runtime};
use crate::sandbox::{Drain, DrainState};
use crate::shared::Shared;
use crate::types::Run;

const INTERVAL: Duration = Duration::from_secs(2);
/// Kubernetes' default, because the Pod's own is unknown.
const GRACE: Duration = Duration::from_secs(30);

pub async fn supervise(shared: &Shared, uid: &str, registered: &CancellationToken) {
    let sidecars = registered.run_until_cancelled(stop_sidecars(&*shared.containers.runtime, uid));
    tokio::join!(sidecars, reset_when_fenced(shared, uid, registered));
}

async fn reset_when_fenced(shared: &Shared, uid: &str, registered: &CancellationToken) {
    let (containers, sandboxes) = (&shared.containers, &shared.containers.sandboxes);
    // A copied directory has the attachments, but not the node's network.
    if !sandboxes.is_attached(uid) || sandboxes.network_state().borrow().node.is_none() {
        return;
    }
    let (after, standing) = (Drain::open(sandboxes, uid).fenced_after(), shared.renewals.standing());
    // A reset is not cancel-safe, so only the wait ends with the registration.
    while registered.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let has_expired = after.and_then(|after| standing.left(after, boot_ns())) == Some(Duration::ZERO);
        if has_expired || registered.run_until_cancelled(containers.were_fenced(uid)).await == Some(true) {
            return Drain::run(sandboxes, uid, || Some(DrainState::Fenced)).await;
        }
    }
}

/// If the Pod turns out to have more to do, its worker restarts the sidecars.
async fn stop_sidecars(runtime: &dyn Runtime, uid: &str) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !has_shim(runtime, uid) {
            return;
        }
        if has_finished(runtime, uid).await == Some(true)
            && let Err(error) = runtime::end(runtime, uid, GRACE).await
        {
            return tracing::warn!(pod = uid, %error, "cannot stop the sidecars of a finished Pod");
        }
    }
}

/// False in a copied directory, where recovering a container would kill the original.
fn has_shim(runtime: &dyn Runtime, uid: &str) -> bool {
    let containers = runtime.directory(uid).and_then(|directory| names(&directory).ok()).unwrap_or_default();
    containers.iter().filter_map(|name| runtime.running(uid, name)).any(|run| matches!(shim::try_lock(&run), Ok(None)))
}

/// Whether a Job's Pod has only sidecars left, after its main containers have exited or another container has failed. Only the
/// description of a log tells main containers from init containers.
async fn has_finished(runtime: &dyn Runtime, uid: &str) -> Option<bool> {
    let metadata = Some(ObjectMeta { uid: uid.to_owned(), ..ObjectMeta::default() });
    let runs = runtime.recover(&Pod { metadata, ..Pod::default() }).await.ok()?;
    let mut is_over = false;
    for (id, run) in runs.iter().filter(|(id, _)| runtime.latest(uid, &id.container) == Some(id.number)) {
        let directory = runtime.output(id)?;
        let description = [LOG_RUN, LOG_RUN_DONE].iter().find_map(|name| fs::read(directory.join(name)).ok())?;
        let is_main = !LogRun::decode(&*description).ok().filter(|log| log.pod_uid == uid)?.init;
        match run {
            Run::Running { .. } if runtime.sidecar_index(id).is_some() => {}
            Run::Exited(exit) => is_over |= is_main || !exit.is_success(),
            _ => return Some(false),
        }
    }
    Some(is_over)
}
