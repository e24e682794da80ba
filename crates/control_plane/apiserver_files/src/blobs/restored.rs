//! What a restore has left without an owner.
//!
//! ```text
//!  /registry/raftsman.io/orphaned-logs/NAMESPACE_UID/JOB_UID     the archive has logs of a Job that the snapshot lacked
//! ```

use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records::{self, Record};
use serde::{Deserialize, Serialize};

pub const ORPHANED_LOGS: &str = "/registry/raftsman.io/orphaned-logs/";
/// With the Job's UID, it is the ID under which the files of a namespace list its orphaned logs.
pub const LOGS_ID_PREFIX: &str = "orphan-logs-";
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

/// A restore forgets newer Jobs, and a newer snapshot may yet bring them back. It raises the revision to the time in
/// microseconds. `now` is in Unix milliseconds.
pub fn is_recent(revision: i64, now: i64) -> bool {
    now - revision / 1000 < RECENT_MILLIS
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
