//! Stops the containers of a Pod that has no worker: the Pod is gone, or the agent is shutting down.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use proto::core_v1::Pod;
use proto::meta_v1::ObjectMeta;
use shim::record::{Interruption, SHUTDOWN};
use tokio::time::{Instant, timeout_at};

use super::error::RuntimeError;
use super::interface::Runtime;
use crate::types::{LAST_GRACE, Run, SHUT_DOWN, StartId};

/// Stops what runs of a Pod that no longer exists, and waits for it.
pub async fn end(runtime: &dyn Runtime, pod_uid: &str, grace: Duration) -> Result<(), RuntimeError> {
    stop_in_order(runtime, running(runtime, pod_uid).await?, grace).await;
    runtime.release(pod_uid).await
}

/// Stops a Pod that has not finished, so that the next agent reports it as disrupted, and waits for it.
pub async fn shut_down(runtime: &dyn Runtime, pod_uid: &str, grace: Duration) -> Result<(), RuntimeError> {
    let running = running(runtime, pod_uid).await?;
    let interruption = Interruption { reason: SHUTDOWN.to_owned(), message: SHUT_DOWN.to_owned(), is_disruption: true };
    // All before the first signal, because one container may exit when another does.
    for id in &running {
        runtime.interrupt(id, &interruption).await;
    }
    stop_in_order(runtime, running, grace).await;
    runtime.release(pod_uid).await
}

async fn running(runtime: &dyn Runtime, pod_uid: &str) -> Result<Vec<StartId>, RuntimeError> {
    let metadata = ObjectMeta { uid: pod_uid.to_owned(), ..ObjectMeta::default() };
    let starts = runtime.recover(&Pod { metadata: Some(metadata), ..Pod::default() }).await?;
    Ok(starts.into_iter().filter(|(_, run)| matches!(run, Run::Running { .. })).map(|(id, _)| id).collect())
}

/// Main and init containers first, then the sidecars one by one, the last first. All share the grace period.
async fn stop_in_order(runtime: &dyn Runtime, running: Vec<StartId>, grace: Duration) {
    let deadline = Instant::now() + grace;
    let mut turns: BTreeMap<Option<Reverse<usize>>, Vec<&StartId>> = BTreeMap::new();
    for id in &running {
        turns.entry(runtime.sidecar_index(id).map(Reverse)).or_default().push(id);
    }
    for together in turns.values() {
        let left = deadline.saturating_duration_since(Instant::now()).max(LAST_GRACE.min(grace));
        for id in together {
            runtime.stop(id, left).await;
        }
        for id in together {
            // After the deadline nobody waits for a turn.
            let _ = timeout_at(deadline, runtime.wait(id)).await;
        }
    }
    for id in &running {
        runtime.wait(id).await;
    }
}
