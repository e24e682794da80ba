//! Forgets the store's history, as every kube-apiserver does: what is older than five minutes.
//!
//! All API servers of a store share one key, `compact_rev_key`, whose version is the turn: who writes turn t+1 first
//! compacts to the revision that was current when turn t was written; the others learn the turn and wait again. So the
//! history kept is between one interval and two, however many API servers there are.
//!
//! The interval ends early when much has been written, or the store is nearly full. Old revisions take memory in the store's
//! index, count towards its quota, and are read at its start.
//!
//! While the store is out of space, history is kept for seconds only, so that deleting objects frees space at once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::etcd;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use tokio::time::Instant;
use tonic::Status;

use crate::storage::client::volume::Volume;
use crate::storage::client::{Storage, health};

/// The longest time between two compactions.
const INTERVAL: Duration = Duration::from_secs(300);
/// The shortest. A watch that resumes after an election, or at another member, must still find its revision.
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// Time between two checks whether a compaction is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two postponements during a load. It must be less than [`INTERVAL_MIN`].
const POSTPONE_INTERVAL: Duration = Duration::from_secs(10);
/// So many puts and deletions end the interval early.
const CHANGES_MAX: u64 = 200_000;
/// From this share of its quota, the store is nearly full.
const NEARLY_FULL_PERCENT: u64 = 70;
/// Time between two checks for the alarm NOSPACE, and between two compactions while it is raised.
const ALARM_INTERVAL: Duration = Duration::from_secs(3);
const KEY: Bytes = Bytes::from_static(b"compact_rev_key");

/// What an API server knows of the turns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Turn {
    /// The key's version.
    version: i64,
    /// The store's revision when it was written or read.
    revision: i64,
}

/// Compacts for ever, once an interval. `quota` returns the store's quota in bytes.
pub async fn run(storage: Arc<Storage>, quota: impl Fn() -> u64) {
    let mut turn = read_turn(&storage).await.unwrap_or_default();
    loop {
        let begun = Instant::now();
        storage.written.reset();
        tokio::time::sleep(INTERVAL_MIN).await;
        while !is_due(begun.elapsed(), storage.written.get(), size(&storage).await, quota()) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        match take_turn(&storage, turn).await {
            Ok(next) => turn = next,
            Err(status) => tracing::warn!(error = %status, "store compaction failed; will retry"),
        }
    }
}

fn is_due(elapsed: Duration, written: Volume, size: u64, quota: u64) -> bool {
    elapsed >= INTERVAL
        || written.changes >= CHANGES_MAX
        || written.bytes >= quota / 8
        || size >= quota / 100 * NEARLY_FULL_PERCENT
}

/// The bytes that count towards the quota; 0 if the store does not report them.
async fn size(storage: &Storage) -> u64 {
    health::space(storage).await.map_or(0, |(used, _)| used)
}

/// Runs `load`, which reads many pages at one revision, and makes all servers lose their turns meanwhile. Otherwise a load
/// that takes longer than two intervals would start over for as long as the cluster is busy.
pub(crate) async fn postponed_during<T>(storage: &Storage, load: impl Future<Output = T>) -> T {
    let postpone = async {
        loop {
            tokio::time::sleep(POSTPONE_INTERVAL).await;
            let unconditional = pb::TxnRequest { compare: Vec::new(), ..request(Turn::default()) };
            if let Err(status) = storage.txn(unconditional.encode_to_vec().into(), true).await {
                tracing::debug!(error = %status, "cannot postpone the store compaction");
            }
        }
    };
    tokio::select! {
        loaded = load => loaded,
        never = postpone => never,
    }
}

/// Compacts often while the alarm NOSPACE is raised, for ever.
pub async fn relieve(storage: Arc<Storage>) {
    let mut compacted = 0;
    loop {
        let mut revision = 0;
        if health::alarms(&storage).await.contains(pb::AlarmType::Nospace.as_str_name())
            && let Ok(response) = storage.range(crate::model::keys::nothing()).await
        {
            revision = response.header.map_or(0, |header| header.revision);
        }
        // The watches of all API servers pass that revision in the meantime.
        tokio::time::sleep(ALARM_INTERVAL).await;
        if revision > compacted {
            match storage.compact(revision).await {
                Err(status) if etcd::Error::of(&status) != Some(etcd::Error::Compacted) => {
                    tracing::warn!(error = %status, "the store is out of space, and compaction failed");
                }
                _ => compacted = revision,
            }
        }
    }
}

async fn read_turn(storage: &Storage) -> Result<Turn, Status> {
    let found = storage.range(pb::RangeRequest { key: KEY, ..Default::default() }).await?;
    let revision = found.header.map_or(0, |header| header.revision);
    Ok(Turn { version: found.kvs.first().map_or(0, |kv| kv.version), revision })
}

async fn take_turn(storage: &Storage, turn: Turn) -> Result<Turn, Status> {
    let answer = storage.txn(request(turn).encode_to_vec().into(), true).await?;
    let revision = answer.header.as_ref().map_or(0, |header| header.revision);
    if !answer.succeeded {
        return Ok(Turn { version: version(&answer), revision });
    }
    if turn.revision > 0 {
        match storage.compact(turn.revision).await {
            Err(status) if etcd::Error::of(&status) != Some(etcd::Error::Compacted) => return Err(status),
            _ => tracing::info!(revision = turn.revision, "compacted the store"),
        }
    }
    Ok(Turn { version: turn.version + 1, revision })
}

fn request(turn: Turn) -> pb::TxnRequest {
    let op = |request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest {
        compare: vec![pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: KEY,
            target_union: Some(TargetUnion::Version(turn.version)),
            ..Default::default()
        }],
        success: vec![op(Request::RequestPut(pb::PutRequest {
            key: KEY,
            value: Bytes::from(turn.revision.to_string()),
            ..Default::default()
        }))],
        failure: vec![op(Request::RequestRange(pb::RangeRequest { key: KEY, ..Default::default() }))],
    }
}

fn version(answer: &pb::TxnResponse) -> i64 {
    match answer.responses.first().and_then(|response| response.response.as_ref()) {
        Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |kv| kv.version),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_volume_and_a_nearly_full_store_each_cause_a_compaction() {
        let due =
            |seconds, changes, bytes, size| is_due(Duration::from_secs(seconds), Volume { changes, bytes }, size, 800);
        assert!(!due(299, 199_999, 99, 559));
        assert!(due(300, 0, 0, 0) && due(15, 200_000, 0, 0) && due(15, 0, 100, 0) && due(15, 0, 0, 560));
    }
}
