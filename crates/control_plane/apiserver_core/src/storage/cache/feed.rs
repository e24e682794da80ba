//! The feed: one watch of the store that keeps all caches up to date, for ever.
//!
//! ```text
//!  fill (Range all at revision R) --> watch from R+1 --+-- events: decode, apply by revision, publish the revision
//!     ^                                                +-- progress: publish the header's revision
//!     |                                                +-- stream lost: watch again from the revision reached + 1
//!     +------------- compacted ------------------------+
//! ```
//!
//! A member ends the watch when it has lost the quorum, but not during an election. If no other member can take over, the
//! quorum counts as lost until the caches have caught up again.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::side::Side;
use super::{CachedObject, Caches, is_secret, read};
use crate::model::keys;
use crate::model::resource::Resource;
use crate::storage::client::{self, Storage, StoreServer, quorum};
use crate::storage::compactor;
use crate::storage::encryption::DATA_KEYS;

/// The most keys read at a time while the cache is filled.
const PAGE: usize = 500;
/// After a larger page, fewer keys are read. A page is copied several times, and a nearly full server must be able to start.
const PAGE_BYTES: usize = 4 << 20;
/// Pause before a lost watch is taken up again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long another member may take to respond after one has reported "no leader". That one has waited for an election already.
const NO_LEADER_GRACE: Duration = Duration::from_millis(500);
/// The same after any other failure, such as the death of the leader. An election fits in.
const ELECTION_GRACE: Duration = Duration::from_secs(5);

/// Why a watch ended.
enum Ended {
    /// Its past is gone: fill anew.
    Compacted,
    /// The stream broke: go on from where it was.
    Lost(Status),
    /// Calls go to another member now.
    Moved,
}

/// Fills the caches and follows the store until the caches have no other owner or the task is aborted.
pub async fn feed(caches: Arc<Caches>, storage: Arc<Storage>) {
    loop {
        if let Err(status) = compactor::postponed_during(&storage, fill(&caches, &storage)).await {
            tracing::warn!(error = %status, "cannot read from the store; retrying");
            reconnect(&storage, NO_LEADER_GRACE).await;
            continue;
        }
        let (mut server, mut revision) = (storage.server(), caches.revision());
        loop {
            let ended = tokio::select! {
                ended = follow(&caches, &storage, &server) => ended,
                () = quorum::moved_from(&storage, &server) => Ended::Moved,
                status = quorum::cut_off_from(&storage, &server) => Ended::Lost(status),
                never = serve_from(&caches, &storage, revision) => match never {},
            };
            let grace = match ended {
                Ended::Compacted => {
                    tracing::warn!(revision = caches.revision(), "the watch cache fell behind a compaction; relisting");
                    break;
                }
                Ended::Lost(status) => {
                    tracing::warn!(error = %status, revision = caches.revision(), "lost the watch on the store; resuming");
                    storage.move_on(&server);
                    if client::is_no_leader(&status) { NO_LEADER_GRACE } else { ELECTION_GRACE }
                }
                Ended::Moved => ELECTION_GRACE,
            };
            (server, revision) = reconnect(&storage, grace).await;
        }
    }
}

/// Waits for a member with a quorum, and returns it with the store's revision. After `grace`, the quorum counts as lost.
async fn reconnect(storage: &Storage, grace: Duration) -> (StoreServer, i64) {
    let mut found = pin!(async { tokio::join!(quorum::find(storage), tokio::time::sleep(RETRY_PAUSE)).0 });
    if let Ok(found) = tokio::time::timeout(grace, &mut found).await {
        return found;
    }
    storage.quorum.set_lost(true);
    found.await
}

/// Lets requests in again once the caches have `revision`, and so every revocation that they had missed.
async fn serve_from(caches: &Caches, storage: &Storage, revision: i64) -> Infallible {
    while caches.reached(revision).await.is_err() {}
    storage.quorum.set_lost(false);
    std::future::pending().await
}

async fn fill(caches: &Caches, storage: &Storage) -> Result<(), Status> {
    let mut kinds: Vec<BTreeMap<Box<str>, Arc<CachedObject>>> = caches.kinds.iter().map(|_| BTreeMap::new()).collect();
    let mut side = BTreeMap::new();
    // The data keys come first, because the Secrets need them.
    let data_keys = storage.range(pb::RangeRequest { key: DATA_KEYS.into(), ..Default::default() }).await?;
    let revision = data_keys.header.as_ref().map_or(0, |header| header.revision);
    let keyring = caches.encryption.load(data_keys.kvs.first());
    let mut next = Bytes::from_static(keys::ROOT.as_bytes());
    let mut limit = PAGE;
    loop {
        let page = storage
            .range(pb::RangeRequest {
                key: next.clone(),
                range_end: keys::end_of(keys::ROOT),
                limit: limit as i64,
                revision,
                ..Default::default()
            })
            .await?;
        for kv in &page.kvs {
            match entry(kv) {
                Some(Entry::Object(resource, key)) => {
                    if let Some(object) = read(&keyring, resource, &key, kv) {
                        kinds[resource.index].insert(key, object);
                    }
                }
                Some(Entry::Side(key)) => {
                    side.insert(key, side_of(kv));
                }
                None => {}
            }
        }
        let bytes: usize = page.kvs.iter().map(|kv| kv.value.len()).sum();
        limit = (limit * PAGE_BYTES / bytes.max(1)).clamp(1, PAGE);
        match page.kvs.last() {
            Some(last) if page.more => next = [&last.key[..], &[0]].concat().into(),
            _ => break,
        }
    }
    for ((cache, active), objects) in caches.kinds.iter().zip(&caches.active).zip(kinds) {
        active.fill(&objects);
        cache.fill(objects, revision);
    }
    caches.side.fill(side);
    caches.revision.set(revision);
    Ok(())
}

async fn follow(caches: &Caches, storage: &Storage, server: &StoreServer) -> Ended {
    let (requests, outbox) = mpsc::channel(4);
    let create = pb::WatchCreateRequest {
        key: Bytes::from_static(keys::ROOT.as_bytes()),
        range_end: keys::end_of(keys::ROOT),
        start_revision: caches.revision() + 1,
        ..Default::default()
    };
    let request = |union| pb::WatchRequest { request_union: Some(union) };
    if requests.send(request(RequestUnion::CreateRequest(create))).await.is_err() {
        return Ended::Lost(Status::cancelled("the watch request stream is closed"));
    }
    // A member that is cut off from its quorum must end the watch instead of going silent.
    let opening = client::needing_leader(ReceiverStream::new(outbox));
    let mut answers = match client::watcher(server).watch(opening).await {
        Ok(answers) => answers.into_inner(),
        Err(status) => return Ended::Lost(status),
    };
    loop {
        let answer = tokio::select! {
            answer = answers.message() => answer,
            () = caches.revision.progress.notified() => {
                // A full channel has such a request in it already.
                requests.try_send(request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))).ok();
                continue;
            }
        };
        match answer {
            Ok(Some(answer)) if answer.canceled && answer.compact_revision > 0 => return Ended::Compacted,
            Ok(Some(answer)) if answer.canceled => return Ended::Lost(Status::cancelled(answer.cancel_reason)),
            Ok(Some(answer)) => {
                storage.written.add(&answer.events);
                take(caches, answer);
            }
            Ok(None) => return Ended::Lost(Status::unavailable("the store closed the watch")),
            Err(status) => return Ended::Lost(status),
        }
    }
}

/// Applies one answer. Only an answer without events vouches for its header's revision: others may be one of several.
fn take(caches: &Caches, answer: pb::WatchResponse) {
    if answer.events.is_empty() {
        if !answer.created {
            publish(caches, answer.header.map_or(0, |header| header.revision));
        }
        return;
    }
    let mut rest = &answer.events[..];
    while let Some(first) = rest.first() {
        let revision = revision_of(first);
        let length = rest.iter().take_while(|event| revision_of(event) == revision).count();
        let (batch, tail) = rest.split_at(length);
        apply(caches, revision, batch);
        publish(caches, revision);
        rest = tail;
    }
}

fn publish(caches: &Caches, revision: i64) {
    if revision > caches.revision() {
        caches.revision.set(revision);
    }
}

fn apply(caches: &Caches, revision: i64, events: &[Event]) {
    type Changes = Vec<(Box<str>, Option<Arc<CachedObject>>)>;
    let mut kinds: Vec<Changes> = caches.kinds.iter().map(|_| Vec::new()).collect();
    let mut side = Vec::new();
    let mut keyring = caches.encryption.keyring();
    for event in events {
        let Some(kv) = &event.kv else { continue };
        let deleted = event.r#type() == EventType::Delete;
        match entry(kv) {
            Some(Entry::Object(resource, key)) => {
                let after = if deleted {
                    None
                } else {
                    super::stored::read_sharing(&keyring, resource, &key, kv, caches.decoded.0.get())
                };
                if !deleted && is_secret(resource) {
                    keyring.count_write();
                }
                kinds[resource.index].push((key, after));
            }
            Some(Entry::Side(key)) => {
                if key == DATA_KEYS {
                    keyring = caches.encryption.load((!deleted).then_some(kv));
                }
                side.push((key, (!deleted).then(|| side_of(kv))));
            }
            None => {}
        }
    }
    for ((cache, changes), resource) in caches.kinds.iter().zip(kinds).zip(crate::model::strategy::resources()) {
        if !changes.is_empty() {
            caches.metrics.received(resource, changes.len());
            caches.active[resource.index].apply(&changes);
            cache.apply(revision, changes);
        }
    }
    // Last: whoever sees a guard's new revision also sees the Jobs that were written with it.
    side.into_iter().for_each(|(key, state)| caches.side.apply(key, state));
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn side_of(kv: &KeyValue) -> Side {
    Side { revision: kv.mod_revision, value: Bytes::copy_from_slice(&kv.value), lease: kv.lease }
}

enum Entry {
    Object(&'static Resource, Box<str>),
    Side(String),
}

/// What a key of the store stands for; `None` for kinds that are not served.
fn entry(kv: &KeyValue) -> Option<Entry> {
    let key = std::str::from_utf8(&kv.key).ok()?;
    if key.starts_with(keys::SIDE) {
        return Some(Entry::Side(key.to_string()));
    }
    let (resource, key) = crate::model::strategy::of_key(key)?;
    Some(Entry::Object(resource, key.into()))
}
