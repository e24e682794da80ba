//! The delivering server's keys in the store, and their copy in memory.
//!
//! ```text
//!  /raftsman.io/webhooks/outbox/HASH                   an event, and the webhooks that still need it
//!  /raftsman.io/webhooks/status/WEBHOOK_UID            counters and the last error
//!  /raftsman.io/webhooks/late/CRONJOB_UID/WEBHOOK_UID  which runs have been reported as late
//!  /raftsman.io/webhooks/causes/WEBHOOK_UID/...        which root causes have been reported
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::status::StatusError;
use apiserver_core::model::keys;
use apiserver_core::storage::client::unavailable;
use apiserver_core::storage::commit::{Change, Condition, Outcome, PreparedGroup};
use apiserver_core::storage::handles::Handles;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::KeyValue;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::queue::Stored;
use crate::webhook_event::{Entry, OUTBOX};

pub(super) const STATUS: &str = "/raftsman.io/webhooks/status/";
pub(super) const CAUSES: &str = "/raftsman.io/webhooks/causes/";
pub(super) const LATE: &str = "/raftsman.io/webhooks/late/";
/// Changes per transaction. It is below etcd's limit, and even, so that a pair of changes stays together.
const BATCH: usize = 100;
const PAGE: i64 = 2_000;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("this server no longer holds the leader lock")]
    Deposed,
    #[error("{}", .0.message())]
    Store(StatusError),
}

impl From<StatusError> for Error {
    fn from(error: StatusError) -> Error {
        Error::Store(error)
    }
}

/// The keys under `prefix` that were written after revision `since`, and the revision up to which that list is complete.
async fn read(handles: &Handles, prefix: &str, since: i64) -> Result<(Vec<KeyValue>, i64), StatusError> {
    let mut request = RangeRequest {
        key: prefix.to_owned().into(),
        range_end: keys::end_of(prefix),
        min_mod_revision: since + 1,
        limit: PAGE,
        ..Default::default()
    };
    let mut found = Vec::new();
    loop {
        let page = handles.committer.storage().range(request.clone()).await.map_err(|error| unavailable(&error))?;
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
        found.extend(page.kvs);
        match found.last().filter(|_| page.more) {
            Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
            None => return Ok((found, request.revision)),
        }
    }
}

/// The values under `prefix`, by the rest of their keys. An invalid value counts as the default.
pub(super) async fn read_all<T: DeserializeOwned + Default>(
    handles: &Handles,
    prefix: &str,
) -> Result<BTreeMap<String, T>, StatusError> {
    let decode = |kv: &KeyValue| {
        (
            String::from_utf8_lossy(&kv.key[prefix.len()..]).into_owned(),
            serde_json::from_slice(&kv.value).unwrap_or_default(),
        )
    };
    Ok(read(handles, prefix, 0).await?.0.iter().map(decode).collect())
}

/// Stores the value, or deletes the key if there is none.
pub(super) fn change<T: Serialize>(key: String, value: Option<&T>) -> Change {
    match value.map(|value| serde_json::to_vec(value).expect("all keys are strings")) {
        Some(value) => Change::Put { key, value: value.into(), lease: 0 },
        None => Change::Delete { key },
    }
}

/// Writes in batches, each conditional on the leader lock. After an error, all of them can be written again.
pub(super) async fn write(handles: &Handles, fence: &Condition, changes: &[Change]) -> Result<(), Error> {
    for batch in changes.chunks(BATCH) {
        let group = PreparedGroup { conditions: vec![fence.clone()], changes: batch.to_vec() };
        let outcome = handles.committer.commit(&[group]).await.map_err(|error| unavailable(&error))?.pop();
        if !matches!(outcome, Some(Outcome::Done { .. })) {
            return Err(Error::Deposed);
        }
    }
    Ok(())
}

/// The undelivered events. Other servers only add keys, so the copy stays right by reading what is new.
#[derive(Default)]
pub(super) struct Outbox {
    entries: HashMap<String, Entry<Arc<Stored>>>,
    /// The keys whose stored value is outdated.
    dirty: BTreeSet<String>,
    /// The store revision that has been read.
    revision: i64,
}

impl Outbox {
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Reads the new events, oldest first. The watch cache then has every webhook that they name.
    pub async fn read_new(&mut self, handles: &Handles) -> Result<Vec<Entry<Arc<Stored>>>, StatusError> {
        let (mut found, revision) = read(handles, OUTBOX, self.revision).await?;
        if !found.is_empty() {
            handles.caches.consistent().await?;
        }
        found.sort_by_key(|kv| kv.create_revision);
        let mut new = Vec::new();
        for kv in found {
            let key = String::from_utf8_lossy(&kv.key).into_owned();
            if self.entries.contains_key(&key) || self.dirty.contains(&key) {
                continue;
            }
            let Ok(Entry { receivers, event }) = serde_json::from_slice::<Entry>(&kv.value) else {
                tracing::warn!(key, "deleting an invalid webhook event");
                self.dirty.insert(key);
                continue;
            };
            let event = Arc::new(Stored { key: key.clone(), event, bytes: key.len() + kv.value.len() });
            self.entries.insert(key, Entry { receivers: receivers.clone(), event: event.clone() });
            new.push(Entry { receivers, event });
        }
        self.revision = revision;
        Ok(new)
    }

    /// This webhook no longer needs the event.
    pub fn release(&mut self, key: &str, webhook_uid: &str) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let Some(index) = entry.receivers.iter().position(|uid| uid == webhook_uid) else { return };
        entry.receivers.remove(index);
        if entry.receivers.is_empty() {
            self.entries.remove(key);
        }
        self.dirty.insert(key.to_owned());
    }

    pub fn release_all(&mut self, webhook_uid: &str) {
        let keys: Vec<String> = self.entries.keys().cloned().collect();
        keys.iter().for_each(|key| self.release(key, webhook_uid));
    }

    /// The writes that bring the store up to date. Call [`Outbox::mark_written`] once they have succeeded.
    pub fn changes(&self) -> Vec<Change> {
        let change = |key: &String| match self.entries.get(key) {
            Some(entry) => Entry { receivers: entry.receivers.clone(), event: &entry.event.event }.put(key),
            None => Change::Delete { key: key.clone() },
        };
        self.dirty.iter().map(change).collect()
    }

    pub fn mark_written(&mut self) {
        self.dirty.clear();
    }
}
