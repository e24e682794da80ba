//! The stored usage records. They are outside the watch cache, and outlive their namespaces.
//!
//! ```text
//!  /raftsman.io/usage/cursor                                     a UsageCursor; every write compares and replaces it
//!  /raftsman.io/usage/days/YYYY-MM-DD/NAMESPACE/NAMESPACE_UID    a UsageRecord
//! ```

use api::accounting::{self, BATCH_MAX, RETENTION_DAYS};
use api::status::{self, StatusError};
use api::time;
use chrono::{NaiveDate, TimeDelta};
use prost::Message;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;
use proto::raftsman_v1::{UsageAddRequest, UsageCursor, UsageRecord};

use super::client::unavailable;
use super::commit::{Change, Committer, Condition, Outcome, PreparedGroup};
use crate::model::keys;

const CURSOR: &str = "/raftsman.io/usage/cursor";
const DAYS: &str = "/raftsman.io/usage/days/";
const PAGE: i64 = 200;

async fn range(store: &Committer, request: RangeRequest) -> Result<RangeResponse, StatusError> {
    store.storage().range(request).await.map_err(|error| unavailable(&error))
}

fn decode<M: Message + Default>(kv: &KeyValue) -> Result<M, StatusError> {
    M::decode(&kv.value[..])
        .map_err(|error| status::internal_error(format!("cannot decode {}: {error}", String::from_utf8_lossy(&kv.key))))
}

fn put(key: String, value: &impl Message) -> Change {
    Change::Put { key, value: value.encode_to_vec().into(), lease: 0 }
}

/// The cursor, and the condition that it is unchanged.
pub async fn cursor(store: &Committer) -> Result<(UsageCursor, Condition), StatusError> {
    let found = range(store, RangeRequest { key: CURSOR.into(), ..Default::default() }).await?;
    let kv = found.kvs.into_iter().next().unwrap_or_default();
    let cursor = UsageCursor { revision: found.header.map_or(0, |header| header.revision), ..decode(&kv)? };
    Ok((cursor, Condition { key: CURSOR.to_owned(), revision: kv.mod_revision }))
}

/// Visits the records of these days, inclusive, as of one revision.
pub async fn scan(
    store: &Committer,
    (from, to): (NaiveDate, NaiveDate),
    revision: i64,
    mut visit: impl FnMut(UsageRecord) -> Result<(), StatusError>,
) -> Result<(), StatusError> {
    let (key, range_end) = (format!("{DAYS}{from}/").into(), keys::end_of(&format!("{DAYS}{to}/")));
    let mut request = RangeRequest { key, range_end, revision, limit: PAGE, ..Default::default() };
    loop {
        let page = range(store, request.clone()).await?;
        page.kvs.iter().try_for_each(|kv| visit(decode(kv)?))?;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
        request.key = [&last.key[..], &[0]].concat().into();
    }
}

/// Applies a request at most once.
pub async fn add(store: &Committer, request: UsageAddRequest) -> Result<(), StatusError> {
    let UsageAddRequest { fence, sequence, watermark, records } = request;
    let Some(fence) = fence.filter(|fence| fence.epoch > 0 && records.len() <= BATCH_MAX) else {
        return Err(status::bad_request(format!("expected a fence, and at most {BATCH_MAX} records")));
    };
    let (before, unchanged) = cursor(store).await?;
    if before.epoch == fence.epoch && before.sequence >= sequence {
        return Ok(());
    }
    let after = UsageCursor { epoch: fence.epoch, sequence, watermark, revision: 0 };
    let mut changes = futures::future::try_join_all(records.into_iter().map(|record| merged(store, record))).await?;
    let day = |cursor: &UsageCursor| Some(time::from_micro_time(cursor.watermark.as_ref()?)?.date_naive());
    if let Some(today) = day(&after).filter(|today| day(&before) < Some(*today))
        && let Some(prefix) = expired_day(store, today).await?
    {
        changes.retain(|change| !change.key().starts_with(&prefix));
        changes.push(Change::DeleteUnder { prefix });
    }
    changes.push(put(CURSOR.to_owned(), &after));
    let conditions = vec![unchanged, Condition { key: keys::claim(&fence.claim), revision: fence.epoch }];
    match store.commit(&[PreparedGroup { conditions, changes }]).await.map_err(|error| unavailable(&error))?.pop() {
        Some(Outcome::Done { .. }) => Ok(()),
        _ => Err(status::failure(409, "Conflict", "the leader lock was lost, or another request added usage first")),
    }
}

async fn merged(store: &Committer, mut record: UsageRecord) -> Result<Change, StatusError> {
    let key = format!("{DAYS}{}/{}/{}", record.day, record.namespace, record.namespace_uid);
    let found = range(store, RangeRequest { key: key.clone().into(), ..Default::default() }).await?;
    let stored: UsageRecord = found.kvs.first().map(decode).transpose()?.unwrap_or_default();
    for row in std::mem::replace(&mut record.rows, stored.rows) {
        accounting::merge(&mut record, row);
    }
    Ok(put(key, &record))
}

/// The prefix of the oldest day, if it has expired. Each new day deletes only one, so a wrong clock cannot erase them all.
async fn expired_day(store: &Committer, today: NaiveDate) -> Result<Option<String>, StatusError> {
    let kept = today.checked_sub_signed(TimeDelta::days(RETENTION_DAYS)).unwrap_or_default();
    let range_end = format!("{DAYS}{kept}").into();
    let found = range(store, RangeRequest { key: DAYS.into(), range_end, limit: 1, ..Default::default() }).await?;
    Ok(found.kvs.first().map(decode::<UsageRecord>).transpose()?.map(|oldest| format!("{DAYS}{}/", oldest.day)))
}
