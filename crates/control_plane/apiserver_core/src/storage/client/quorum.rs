//! Whether this server reaches a quorum of the store, and through which member.
//!
//! A member proves that it is part of a quorum with a linearizable read. After a failure all members are asked at once,
//! because the next one in the list may be the one that is down, and would cost a timeout.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use proto::member_fault::MemberFault;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use transport::Line;

use super::{READ_TIMEOUT, RETRY_PAUSE, Storage, StoreServer, kv, needing_leader};

/// The member in use is asked this much earlier than the others, so that it is kept if it works.
const HEAD_START: Duration = Duration::from_millis(50);
const MOVE_CHECK: Duration = Duration::from_millis(500);

/// Whether the quorum is lost. The watch cache's feed decides that. Clones share the state.
#[derive(Clone, Default)]
pub struct Quorum(watch::Sender<bool>);

impl Quorum {
    pub fn is_lost(&self) -> bool {
        *self.0.borrow()
    }

    pub fn set_lost(&self, is_lost: bool) {
        if !self.0.send_if_modified(|was_lost| std::mem::replace(was_lost, is_lost) != is_lost) {
            return;
        }
        if is_lost {
            tracing::warn!("this server has lost the quorum; ending its streams and refusing requests");
        } else {
            tracing::info!("this server has a quorum again; accepting requests");
        }
    }

    /// Returns once the quorum is lost.
    pub async fn lost(&self) {
        self.0.subscribe().wait_for(|is_lost| *is_lost).await.expect("self holds the sender");
    }

    /// Returns once the quorum is not lost.
    pub async fn present(&self) {
        self.0.subscribe().wait_for(|is_lost| !is_lost).await.expect("self holds the sender");
    }
}

/// Looks for a working member after each failed call, until it is aborted.
pub async fn run(storage: Arc<Storage>) {
    loop {
        storage.failed.notified().await;
        find(&storage).await;
    }
}

/// Waits until a member is part of a quorum, and sends later calls there. Returns it, and the store's revision.
pub async fn find(storage: &Storage) -> (StoreServer, i64) {
    loop {
        while loses_large_messages(storage).await {
            sleep(MOVE_CHECK).await;
        }
        let current = storage.server().url;
        let probes = storage.endpoints.all().into_iter().map(|server| Box::pin(probe(server.url == current, server)));
        if let Ok(((server, revision), ..)) = timeout(READ_TIMEOUT, select_all(probes)).await {
            storage.endpoints.select(&server);
            return (server, revision);
        }
    }
}

/// Whether the member in this process has found that this host loses large messages. Other members would then pass the probe and
/// stall afterwards, and so would this server for its own clients, unless it refuses them.
async fn loses_large_messages(storage: &Storage) -> bool {
    super::members::own_fault(storage).await == Some(MemberFault::LargeMessagesLost)
}

async fn probe(is_current: bool, server: StoreServer) -> (StoreServer, i64) {
    if !is_current {
        sleep(HEAD_START).await;
    }
    loop {
        match kv(server.line.clone()).range(needing_leader(crate::model::keys::nothing())).await {
            Ok(response) => return (server, response.into_inner().header.map_or(0, |header| header.revision)),
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Returns when a watch on `server` can no longer be relied on. A member in this process ends it by itself.
pub(crate) async fn cut_off_from(storage: &Storage, server: &StoreServer) -> Status {
    if matches!(server.line, Line::Here(_)) {
        return std::future::pending().await;
    }
    while !loses_large_messages(storage).await {
        sleep(MOVE_CHECK).await;
    }
    Status::unavailable(proto::etcd::NO_LEADER)
}

/// Returns when a watch on `server` should follow the calls to another member. A member in this process ends it by itself.
pub(crate) async fn moved_from(storage: &Storage, server: &StoreServer) {
    if matches!(server.line, Line::Here(_)) {
        return std::future::pending().await;
    }
    while storage.server().url == server.url {
        sleep(MOVE_CHECK).await;
    }
}
