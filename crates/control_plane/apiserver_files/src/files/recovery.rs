//! Gives records back to the checkpoints that were stored after a restored snapshot.
//!
//! A task keeps only its latest checkpoints, so those that the snapshot knows may be gone. The directory of each checkpoint
//! therefore has a copy of its record, and a server reads those of unknown directories when it starts.

use std::collections::BTreeSet;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, PREFIX, State, split_key};
use apiserver_core::storage::records::{self, Record, Transaction};
use serde::{Deserialize, Serialize};

use super::objects::Objects;
use super::replica::Copied;
use super::service::{Files, namespaces};

const DESCRIPTION: &str = "record";
/// How long a request waits for the recovery, before its caller has to try again.
const WAIT: Duration = Duration::from_secs(10);
/// No store has a revision as high as this before its first restore.
const RESTORED_REVISION_MIN: i64 = 1 << 40;

#[derive(Serialize, Deserialize)]
struct Description {
    key: String,
    bundle: Bundle,
}

/// Whether the store has been restored since the bundle was sealed. A restore raises the revision to the time in microseconds,
/// which no cluster reaches otherwise. Any other directory without a record was deleted while its server was down.
fn is_restored_since(bundle: &Bundle, revision: i64) -> bool {
    revision / 1000 >= bundle.time
}

/// The order in which a task has stored its bundles. In any other, the expiry could run in between and delete collected files
/// whose checkpoint is not known yet, or a link that seems to be cut off.
fn stored_order(bundle: &Bundle) -> Option<(u32, bool)> {
    bundle.checkpoint.as_ref().map(|checkpoint| (checkpoint.sequence, checkpoint.is_collected))
}

impl Objects {
    /// Copies the record of a sealed checkpoint into its directory, once. After a failure, the next scan tries again.
    pub async fn describe(&self, record: &Record<Bundle>) {
        if let Err(error) = self.put_description(record).await {
            tracing::warn!(key = record.key, %error, "cannot prepare a checkpoint for a restore");
        }
    }

    async fn description(&self, directory: &str) -> Result<Option<Description>, StatusError> {
        let data = self.get_own(directory, DESCRIPTION).await?;
        let found = data.and_then(|data| serde_json::from_slice::<Description>(&data).ok());
        Ok(found.filter(|description| description.bundle.directory == directory))
    }

    async fn put_description(&self, record: &Record<Bundle>) -> Result<(), StatusError> {
        let Record { key, value, .. } = record;
        if value.checkpoint.is_none() || self.get_own(&value.directory, DESCRIPTION).await?.is_some() {
            return Ok(());
        }
        let description = Description { key: key.clone(), bundle: value.clone() };
        self.put(&value.directory, DESCRIPTION, serde_json::to_vec(&description).map_err(status::internal_error)?).await
    }
}

impl Files {
    /// Keeps a task from starting with an older checkpoint than this server is about to find.
    pub(super) async fn require_recovered(&self) -> Result<(), StatusError> {
        let mut recovered = self.is_recovered.subscribe();
        let is_restored = self.handles.caches.revision() >= RESTORED_REVISION_MIN;
        if self.objects.is_none()
            || !is_restored
            || tokio::time::timeout(WAIT, recovered.wait_for(|done| *done)).await.is_ok()
        {
            return Ok(());
        }
        Err(status::service_unavailable("this server is still looking for checkpoints after a restore; try again"))
    }

    pub(super) async fn recover_checkpoints(&self, objects: &Objects) -> Result<(), StatusError> {
        let caches = &self.handles.caches;
        caches.consistent().await?;
        if caches.revision() >= RESTORED_REVISION_MIN {
            let directories = objects.directories().await?;
            let records = threads::in_place(|| records::list::<Bundle>(caches, PREFIX));
            let sealed = records.iter().filter(|record| record.value.state != State::Open);
            let known = BTreeSet::from_iter(sealed.map(|record| &record.value.directory));
            let (mut found, mut recovered) = (Vec::new(), Vec::new());
            for directory in directories.iter().filter(|directory| !known.contains(directory)) {
                found.extend(objects.description(directory).await?);
            }
            found.sort_by_key(|description| stored_order(&description.bundle));
            for description in found {
                recovered.extend(self.recover(objects, description).await?);
            }
            // Only now, because a checkpoint in a bucket may link the chunks of one that it replaces.
            for key in recovered {
                self.erase_surplus(&key).await?;
            }
        }
        self.is_recovered.send_replace(true);
        Ok(())
    }

    /// Returns the key of the new record.
    async fn recover(&self, objects: &Objects, description: Description) -> Result<Option<String>, StatusError> {
        let Description { key, bundle } = description;
        let old = records::get::<Bundle>(&self.handles.caches, &key)?;
        let is_forgotten = is_restored_since(&bundle, self.handles.caches.revision())
            && old.as_ref().is_none_or(|old| old.value.state == State::Open)
            && namespaces(&self.handles).iter().any(|namespace| namespace.uid == split_key(&key).0);
        if !is_forgotten || bundle.checkpoint.is_none() || !key.starts_with(PREFIX) {
            return Ok(None);
        }
        let value = Bundle { copies: Vec::new(), ..bundle };
        let record = Record { key, value, revision: old.map_or(0, |old| old.revision) };
        // A server that cannot be asked must not hold up the others. It finds its own copy when it starts.
        match self.copy(objects, &record, None, None).await {
            Ok(Copied::Complete) => {}
            Err(error) if objects.is_bucket() => return Err(error),
            _ => return Ok(None),
        }
        let write = Transaction::default().require(&record.key, record.revision).put(&record.key, &record.value);
        self.handles.records().commit(write).await?;
        tracing::info!(
            job = record.value.name,
            pod = record.value.pod,
            "found a checkpoint that a restore had forgotten"
        );
        Ok(Some(record.key))
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::{Checkpoint, key};

    use super::*;
    use crate::files::retention::expire;
    use crate::files::uses::Uses;

    #[test]
    fn the_expiry_deletes_nothing_at_any_moment_of_a_recovery() {
        let links = [("c.collected", 3, "b"), ("a", 1, ""), ("b.collected", 2, "a"), ("c", 3, "b"), ("b", 2, "a")];
        let mut found = links.map(|(name, sequence, parent)| {
            let (parent, is_collected) = (format!("job/0/{parent}"), name.len() > 1);
            let checkpoint = Some(Checkpoint { sequence, parent, is_collected, ..Checkpoint::default() });
            let value = Bundle { state: State::Sealed, checkpoint, ..Bundle::default() };
            Record { key: key("ns", &format!("job/0/{name}")), value, revision: 1 }
        });
        let is_safe = |found: &[Record<Bundle>]| {
            (1..=found.len()).all(|count| expire(&found[..count], &Uses::default(), Some(1), 0).is_empty())
        };
        assert!(!is_safe(&found));
        found.sort_by_key(|record| stored_order(&record.value));
        assert!(is_safe(&found));
    }
}
