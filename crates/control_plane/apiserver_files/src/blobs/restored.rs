//! What a restore has left without an owner.
//!
//! ```text
//!  /registry/raftsman.io/orphaned-logs/NAMESPACE_UID/JOB_UID     the archive has logs of a Job that the snapshot lacked
//!  /registry/raftsman.io/snapshots/searched/CONTENT/LOCATION     this directory or bucket has been searched for such data
//! ```

use api::status::StatusError;
use api::time::{self, Instant};
use apiserver_core::model::strategy;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::{self, Record, Transaction};
use serde::{Deserialize, Serialize};

use super::store::IDENTIFYING_NAMESPACE;

pub const ORPHANED_LOGS: &str = "/registry/raftsman.io/orphaned-logs/";
/// With the Job's UID, it is the ID under which the files of a namespace list its orphaned logs.
pub const LOGS_ID_PREFIX: &str = "orphan-logs-";
/// A restore deletes all keys under `snapshots/`.
const SEARCHED: &str = "/registry/raftsman.io/snapshots/searched/";
const RECENT_MILLIS: i64 = 30 * 86_400_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OrphanedLogs {
    pub job: String,
    /// Compressed, on the server that has found them.
    pub bytes: u64,
    /// When the latest was archived, in Unix milliseconds.
    pub time: i64,
}

pub fn logs_key(namespace_uid: &str, job_uid: &str) -> String {
    format!("{ORPHANED_LOGS}{namespace_uid}/{job_uid}")
}

/// The namespace UID and the Job UID in such a key.
pub fn split_logs_key(key: &str) -> (&str, &str) {
    key.strip_prefix(ORPHANED_LOGS).and_then(|rest| rest.split_once('/')).unwrap_or_default()
}

pub fn orphaned_logs(caches: &Caches, namespace_uid: &str) -> Vec<Record<OrphanedLogs>> {
    records::list(caches, &logs_key(namespace_uid, ""))
}

/// One search of a directory or bucket for what a restore has forgotten. A second one would find what was deleted meanwhile.
pub struct Search(String);

impl Search {
    /// `None` if there is nothing to search for. The cache must be current.
    pub fn due(handles: &Handles, content: &str, location: &str) -> Option<Search> {
        let key = format!("{SEARCHED}{content}/{location}");
        let is_recent = is_recent(handles.caches.revision(), handles.now().timestamp_millis());
        (is_recent && handles.caches.side.get(&key).is_none()).then_some(Search(key))
    }

    pub async fn finish(self, handles: &Handles) -> Result<(), StatusError> {
        handles.records().commit(Transaction::default().put(&self.0, &true)).await.map(drop)
    }
}

/// A restore forgets newer Jobs, and a newer snapshot may yet bring them back. It raises the revision to the time in
/// microseconds. `now` is in Unix milliseconds.
pub fn is_recent(revision: i64, now: i64) -> bool {
    now - revision / 1000 < RECENT_MILLIS
}

/// Whether a recent restore may have forgotten an object that was `created` then.
pub fn may_have_forgotten(handles: &Handles, created: Option<Instant>) -> bool {
    let revision = handles.caches.revision();
    is_recent(revision, handles.now().timestamp_millis())
        && created.is_some_and(|created| created.timestamp_millis() <= revision / 1000)
}

/// After a recent restore, the namespace whose users get what a forgotten Job of `namespace` has left on a node. Nodes know only
/// the name, which may have another owner unless the snapshot had it.
pub fn heir<'a>(handles: &Handles, namespace: &'a str) -> Option<&'a str> {
    let cached = handles.caches.kind(strategy::namespaces()).get(namespace);
    let created = cached.and_then(|cached| time::opt(&cached.decode().metadata().creation_timestamp));
    is_recent(handles.caches.revision(), handles.now().timestamp_millis())
        .then(|| if may_have_forgotten(handles, created) { namespace } else { IDENTIFYING_NAMESPACE })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_recent_for_a_month() {
        let now = 1_800_000_000_000;
        let revisions = [5_000_000, (now - 1000) * 1000, (now - RECENT_MILLIS) * 1000];
        assert_eq!(revisions.map(|revision| is_recent(revision, now)), [false, true, false]);
    }
}
