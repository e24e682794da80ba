//! Elects the one server that delivers events. Without webhooks there is no election, and nothing touches the store.

use std::sync::Arc;
use std::time::Duration;

use apiserver_core::model::keys;
use apiserver_core::storage::commit::Condition;
use apiserver_core::storage::election::Elections;
use apiserver_core::storage::handles::Handles;
use proto::raftsman_v1::{ClaimRequest, ReleaseRequest, RenewRequest};
use tracing::Instrument;

use super::dispatch::Dispatcher;
use super::metrics::Metrics;
use crate::webhook_event::has_webhooks;

const LOCK: &str = "webhooks";
const LEASE_SECONDS: i32 = 8;
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// A server that cannot renew for this long stops sending, because another may be about to take over.
const RENEW_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs for ever.
pub async fn run(handles: Arc<Handles>, metrics: Metrics) {
    let caches = &handles.caches;
    let elections = Elections::new(caches.clone(), handles.committer.clone());
    let holder = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    let holder = format!("{holder}_{}", std::process::id());
    let request = ClaimRequest { claim: LOCK.into(), holder, lease_seconds: LEASE_SECONDS, ..Default::default() };
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if !caches.ready() || !has_webhooks(caches) || caches.side.get(&keys::claim(LOCK)).is_some() {
            continue;
        }
        let Some(won) = elections.claim(&request).await.ok().filter(|response| response.won) else { continue };
        tracing::info!("this server now delivers webhook events");
        let fence = Condition { key: keys::claim(LOCK), revision: won.epoch };
        let deliver = Dispatcher::run(handles.clone(), metrics.clone(), fence);
        tokio::select! {
            () = deliver.instrument(tracing::info_span!("webhooks")) => {}
            () = renew(&elections, won.epoch) => {}
        }
        tracing::info!("this server no longer delivers webhook events");
        // If this fails, the lease expires.
        elections.release(&ReleaseRequest { claim: LOCK.into(), epoch: won.epoch }).await.ok();
    }
}

/// Returns when the lock may be lost.
async fn renew(elections: &Elections, epoch: i64) {
    let request = RenewRequest { claim: LOCK.into(), epoch };
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;
        if !matches!(tokio::time::timeout(RENEW_TIMEOUT, elections.renew(&request)).await, Ok(Ok(_))) {
            return;
        }
    }
}
