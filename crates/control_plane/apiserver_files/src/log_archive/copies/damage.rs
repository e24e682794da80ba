//! Finds damaged objects, and replaces them with intact copies. One that has no intact copy stays, because a part of it may be readable.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::reconciler::Reconciler;
use bytes::Bytes;
use container_log::packed::UPLOAD_BYTES_MAX;
use object_store::path::Path as Key;
use proto::raftsman_v1::PeerLogFetchRequest;
use tokio::time::Instant;

use crate::blobs::store::cluster_prefix;
use crate::log_archive::sources::{Fetched, LogArchive};
use crate::log_archive::store::Store;
use crate::log_archive::{name, object};

const POLL: Duration = Duration::from_secs(10);
/// The average rate at which the archive is read.
const BYTES_PER_SECOND: u64 = 64 << 10;
const INTERVAL_MIN: Duration = Duration::from_secs(60);
const INTERVAL_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Reads all objects from time to time. Never returns.
pub async fn scrub(archive: &LogArchive, store: &Store) {
    let mut reconciler = Reconciler::periodic("check the archived logs for damage", POLL).quiet();
    let mut last = Instant::now();
    loop {
        reconciler.pass(scrub_if_due(archive, store, &mut last)).await;
    }
}

async fn scrub_if_due(archive: &LogArchive, store: &Store, last: &mut Instant) -> Result<(), StatusError> {
    let interval = Duration::from_secs(store.bytes.load(Ordering::Relaxed) / BYTES_PER_SECOND);
    let is_due = store.directory().is_some() && last.elapsed() >= interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
    if !is_due || !archive.has_upgraded_peers() || archive.other_locations().await.is_empty() {
        return Ok(());
    }
    let outcome = replace_all_damaged(archive, store).await;
    *last = Instant::now();
    // The others may have lost objects that nobody has noticed.
    archive.copier.state.lock().needs_pass = true;
    outcome
}

async fn replace_all_damaged(archive: &LogArchive, store: &Store) -> Result<(), StatusError> {
    let failed = |error| archive.failed(store, &error);
    let mut objects = store.logs(&cluster_prefix(&archive.handles)?).await.map_err(failed)?;
    let mut example = None;
    let mut count = 0_u64;
    while let Some(found) = store.next(&mut objects).await.map_err(failed)? {
        let key = found.location;
        let is_intact = match store.get(&key, UPLOAD_BYTES_MAX as u64).await {
            Ok(Some(data)) => object::is_intact(&[name::last(&key).to_owned()], &data).await,
            Ok(None) => true,
            Err(_) => false,
        };
        if !is_intact && archive.replace_damaged(store, &key).await.is_none() {
            count += 1;
            example = Some(key);
        }
    }
    if let Some(example) = example {
        tracing::warn!(count, %example, "found damaged archived logs of which no other server has given an intact copy");
    }
    Ok(())
}

impl LogArchive {
    /// Returns the intact content, if another server has it.
    pub(in crate::log_archive) async fn replace_damaged(&self, store: &Store, key: &Key) -> Option<Bytes> {
        if !self.has_upgraded_peers() {
            return None;
        }
        let request = PeerLogFetchRequest { key: name::in_cluster(key).to_owned(), ..PeerLogFetchRequest::default() };
        let Fetched::Intact(data) = self.fetch_from_others(&request).await.ok()? else { return None };
        // Unless the retention has deleted it meanwhile.
        let Ok(Some(damaged)) = store.head(key).await else { return Some(data) };
        let written = match store.write(key, data.clone(), Some(damaged.last_modified.into())).await {
            Ok(()) => store.sync(std::slice::from_ref(key)).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(()) => {
                self.metrics.copies("damage").inc();
                tracing::warn!(object = %key, "replaced a damaged archived log with the copy of another server");
            }
            Err(error) => tracing::warn!(object = %key, %error, "cannot replace a damaged archived log"),
        }
        Some(data)
    }
}
