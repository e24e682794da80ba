//! Remembers one Pod whose log the archive lacks, so that `raftsman status` can report that at any server.

use api::meta::key_of;
use api::status::StatusError;
use api::time::{self, Instant};
use apiserver_core::model::keys::MISSING_LOG;
use apiserver_core::model::resource::pods;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::{self, Transaction};
use proto::raftsman_v1::LogRun;
use serde::{Deserialize, Serialize};

/// A newer log may still be on its way.
const OVERDUE_SECONDS: i64 = 60;
const RENEW_SECONDS: i64 = 600;
/// Retirement looks for a missing log at least once an hour.
const VALID_SECONDS: i64 = 7200;

#[derive(Serialize, Deserialize)]
pub struct MissingLog {
    pub namespace: String,
    pub job: String,
    pod: String,
    /// The Unix time of the check.
    at: i64,
}

/// An existing Pod whose log was recently found missing.
pub fn example(caches: &Caches, now: Instant) -> Option<MissingLog> {
    noted_since(caches, now.timestamp() - VALID_SECONDS)
}

fn noted_since(caches: &Caches, since: i64) -> Option<MissingLog> {
    let log: MissingLog = records::get(caches, MISSING_LOG).ok()??.value;
    (log.at >= since && caches.kind(pods()).get(&key_of(&log.namespace, &log.pod)).is_some()).then_some(log)
}

/// Notes that the logs of these runs were not found.
pub(super) async fn note(handles: &Handles, runs: &[&LogRun]) -> Result<(), StatusError> {
    let at = handles.now().timestamp();
    let overdue =
        runs.iter().find(|run| time::opt(&run.finished_at).is_none_or(|end| at - end.timestamp() >= OVERDUE_SECONDS));
    if let Some(run) = overdue.filter(|_| noted_since(&handles.caches, at - RENEW_SECONDS).is_none()) {
        let record = MissingLog { namespace: run.namespace.clone(), job: run.job.clone(), pod: run.pod.clone(), at };
        handles.records().commit(Transaction::default().put(MISSING_LOG, &record)).await?;
    }
    Ok(())
}
