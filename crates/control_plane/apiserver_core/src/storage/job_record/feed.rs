//! Loads the index and keeps it current with a watch of its own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::mvccpb::event::EventType;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Records;
use super::index::Index;
use super::keys::ROOT;
use crate::model::keys::end_of;
use crate::storage::client::{self, StoreServer, quorum};
use crate::storage::compactor;

/// Keys in one read while the index is loaded.
const PAGE: i64 = 2000;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// An idle watch asks for progress this often, so that it can resume after a compaction.
const IDLE_PROGRESS: Duration = Duration::from_secs(5);

/// Runs until it is aborted. The watch cache's feed reports a store that is away, and moves on to another member.
pub async fn feed(records: Arc<Records>) {
    let mut is_loaded = false;
    loop {
        let server = records.storage.server();
        let result = tokio::select! {
            result = compactor::postponed_during(&records.storage, load(&records)), if !is_loaded => result,
            result = follow(&records, &server), if is_loaded => result,
            () = quorum::moved_from(&records.storage, &server), if is_loaded => continue,
        };
        match result {
            Ok(()) => is_loaded = !is_loaded,
            Err(status) => {
                tracing::debug!(error = %status, "cannot read the Job history from the store; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn load(records: &Records) -> Result<(), Status> {
    let mut index = Index::default();
    let mut request = pb::RangeRequest {
        key: Bytes::from_static(ROOT.as_bytes()),
        range_end: end_of(ROOT),
        limit: PAGE,
        ..Default::default()
    };
    loop {
        let page = records.storage.range(request.clone()).await?;
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
        page.kvs.iter().for_each(|kv| index.apply(kv, false, request.revision));
        match page.kvs.last() {
            Some(last) if page.more => request.key = [&last.key[..], &[0]].concat().into(),
            _ => break,
        }
    }
    // The old index is freed outside the lock.
    std::mem::swap(&mut *records.index.write(), &mut index);
    changed(records, request.revision);
    Ok(())
}

/// Returns `Ok` when the revision to resume from has been compacted.
async fn follow(records: &Records, server: &StoreServer) -> Result<(), Status> {
    let request = |union| pb::WatchRequest { request_union: Some(union) };
    let create = pb::WatchCreateRequest {
        key: Bytes::from_static(ROOT.as_bytes()),
        range_end: end_of(ROOT),
        start_revision: *records.revision.borrow() + 1,
        ..Default::default()
    };
    let (requests, outbox) = mpsc::channel(4);
    requests.try_send(request(RequestUnion::CreateRequest(create))).expect("a new channel has room");
    let mut watcher = client::watcher(server);
    let mut responses = watcher.watch(client::needing_leader(ReceiverStream::new(outbox))).await?.into_inner();
    loop {
        let response = tokio::select! {
            response = responses.message() => response?,
            _ = tokio::time::timeout(IDLE_PROGRESS, records.progress.notified()) => {
                // A full channel already holds such a request.
                requests.try_send(request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))).ok();
                continue;
            }
        };
        match response {
            Some(response) if response.canceled && response.compact_revision > 0 => return Ok(()),
            Some(response) if response.canceled => return Err(Status::cancelled(response.cancel_reason)),
            Some(response) => apply(records, &response),
            None => return Err(Status::unavailable("the store closed the watch")),
        }
    }
}

/// Only a response without events vouches for its header's revision.
fn apply(records: &Records, response: &pb::WatchResponse) {
    let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) else {
        if let Some(header) = response.header.as_ref().filter(|_| !response.created) {
            advance(records, header.revision);
        }
        return;
    };
    records.storage.written.add(&response.events);
    let mut index = records.index.write();
    for event in &response.events {
        if let Some(kv) = &event.kv {
            index.apply(kv, event.r#type() == EventType::Delete, kv.mod_revision);
        }
    }
    drop(index);
    changed(records, last.mod_revision);
}

fn changed(records: &Records, revision: i64) {
    let index = records.index();
    records.metrics.stored(index.records, index.bytes);
    if index.bytes > records.limits().size {
        records.full.notify_one();
    }
    drop(index);
    advance(records, revision);
}

fn advance(records: &Records, revision: i64) {
    records.revision.send_modify(|now| *now = revision.max(*now));
}
