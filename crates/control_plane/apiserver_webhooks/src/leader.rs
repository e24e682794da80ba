//! Elects the one server that delivers events. Without webhooks there is no election, and nothing touches the store.

use std::sync::Arc;
use std::time::Duration;

use apiserver_core::model::keys;
use apiserver_core::storage::client::members;
use apiserver_core::storage::commit::Condition;
use apiserver_core::storage::election::Elections;
use apiserver_core::storage::handles::Handles;
use proto::member_fault::MemberFault;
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
/// A server that cannot connect to its peers takes the lock only if no other has within this time.
const LAST_RESORT_AFTER: Duration = Duration::from_secs(30);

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
        let is_last_resort = cannot_connect(&handles).await;
        if is_last_resort {
            tokio::time::sleep(LAST_RESORT_AFTER).await;
        }
        let Some(won) = elections.claim(&request).await.ok().filter(|response| response.won) else { continue };
        tracing::info!("this server now delivers webhook events");
        let fence = Condition { key: keys::claim(LOCK), revision: won.epoch };
        let deliver = Dispatcher::run(handles.clone(), metrics.clone(), fence);
        tokio::select! {
            () = deliver.instrument(tracing::info_span!("webhooks")) => {}
            () = renew(&elections, won.epoch) => {}
            () = until_unable_to_connect(&handles), if !is_last_resort => {}
        }
        tracing::info!("this server no longer delivers webhook events");
        // If this fails, the lease expires.
        elections.release(&ReleaseRequest { claim: LOCK.into(), epoch: won.epoch }).await.ok();
    }
}

/// A server that cannot connect to its peers probably reaches no receiver either, although it can renew the lock.
async fn cannot_connect(handles: &Handles) -> bool {
    let fault = members::own_fault(handles.committer.storage()).await;
    matches!(fault, Some(MemberFault::CannotConnect | MemberFault::LargeMessagesLost))
}

async fn until_unable_to_connect(handles: &Handles) {
    while !cannot_connect(handles).await {
        tokio::time::sleep(RENEW_INTERVAL).await;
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
