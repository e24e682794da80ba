//! The second copies of uploads. They travel in one request for the batch, before the agent gets its response.

use std::collections::HashSet;

use api::status::{self, StatusError};
use bytes::Bytes;
use futures::{StreamExt, stream};
use object_store::path::Path as Key;
use proto::raftsman_v1::{PeerLogCopy, PeerLogCopyRequest};
use tokio::time::timeout;

use super::state::SENDING_BYTES_MAX;
use super::transfer::{Partner, UPLOAD_TIMEOUT};
use crate::log_archive::name;
use crate::log_archive::sources::LogArchive;
use crate::log_archive::store::{Object, Store, WRITES_AT_ONCE};

/// Queues the objects if the upload is cancelled while their copies are on their way.
struct Sending<'a> {
    archive: &'a LogArchive,
    keys: Option<HashSet<Key>>,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        if let Some(keys) = &self.keys {
            self.archive.enqueue(keys);
        }
    }
}

impl LogArchive {
    /// Copies objects that this server has just stored, and returns the keys of those that still need a copy. `None`: the
    /// archive keeps one copy, because it is a bucket, there is no other, or the others are not upgraded.
    pub(in crate::log_archive) async fn copy_uploads(&self, store: &Store, objects: &[Object]) -> Option<HashSet<Key>> {
        let mut partners = self.partners().await;
        // The first pass after an upgrade copies what has arrived before.
        if store.directory().is_none() || partners.is_empty() || !self.has_upgraded_peers() {
            return None;
        }
        let all = objects.iter().map(|object| object.key.clone());
        let mut uncopied: HashSet<Key> = all.collect();
        let mut sending = Sending { archive: self, keys: Some(uncopied.clone()) };
        let left = self.send_uploads(&mut partners, objects).await;
        sending.keys = None;
        if let Some(left) = left {
            let left: HashSet<String> = left.into_iter().map(|log| log.key).collect();
            uncopied.retain(|key| left.contains(name::in_cluster(key)));
        }
        if !uncopied.is_empty() && self.enqueue(&uncopied) {
            // Readers must not do without this server now. If the store does not respond, the repair publishes it.
            let _ = timeout(UPLOAD_TIMEOUT, self.publish_ledger(store)).await;
        }
        Some(uncopied)
    }

    /// Returns those that no partner has taken. `None`: none was sent.
    async fn send_uploads(&self, partners: &mut [Partner], objects: &[Object]) -> Option<Vec<PeerLogCopy>> {
        let bytes = objects.iter().map(|object| object.data.len()).sum::<usize>().min(SENDING_BYTES_MAX);
        let _sending = timeout(UPLOAD_TIMEOUT, self.copier.sending.acquire_many(bytes as u32)).await.ok()?.ok()?;
        for partner in partners.iter_mut() {
            partner.is_silent = self.copier.is_paused(partner.location());
        }
        let logs: Vec<PeerLogCopy> = objects.iter().map(with_data).collect();
        Some(self.spread(partners, PeerLogCopyRequest { source: String::new(), logs, is_upload: true }).await)
    }

    /// Returns whether all logs had their copies before.
    fn enqueue(&self, keys: &HashSet<Key>) -> bool {
        let mut state = self.copier.state.lock();
        let was_covered = state.single == 0 && state.queue.is_empty();
        keys.iter().cloned().for_each(|key| state.enqueue(key));
        was_covered
    }

    /// The receiving side. It has the limits of an upload, so older logs give way.
    pub(in crate::log_archive) async fn write_uploaded_copies(
        &self,
        store: &Store,
        logs: Vec<PeerLogCopy>,
    ) -> Vec<Result<Key, StatusError>> {
        let writes: Vec<_> = logs.into_iter().map(|log| self.write_uploaded_copy(store, log)).collect();
        stream::iter(writes).buffered(WRITES_AT_ONCE).collect().await
    }

    async fn write_uploaded_copy(&self, store: &Store, log: PeerLogCopy) -> Result<Key, StatusError> {
        if log.data.len() as u64 != log.bytes {
            return Err(status::bad_request("the data of a log does not have its stated size"));
        }
        let key = self.object_key(&log.key)?;
        self.require_room(store, log.bytes)?;
        self.write_new(store, &Object { key: key.clone(), data: Bytes::from(log.data) }).await?;
        Ok(key)
    }
}

fn with_data(object: &Object) -> PeerLogCopy {
    PeerLogCopy {
        key: name::in_cluster(&object.key).to_owned(),
        bytes: object.data.len() as u64,
        data: object.data.to_vec(),
        ..PeerLogCopy::default()
    }
}
