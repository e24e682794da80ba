//! Gives records back to the bundles that were stored after a restored snapshot.
//!
//! A task keeps only its latest checkpoints, so those that the snapshot knows may be gone. The directory of each checkpoint
//! therefore has a copy of its record, and a server reads those of unknown directories after a restore. Other bundles
//! become [orphans](super::orphans).

use std::collections::BTreeSet;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, PREFIX, State};
use apiserver_core::storage::records::{self, Record, Transaction};
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::objects::{INDEX, Objects, REQUESTS_AT_ONCE};
use super::orphans;
use super::replica::Copied;
use super::service::{Files, namespaces};
use crate::blobs::restored::Search;
use crate::blobs::store::IDENTIFYING_NAMESPACE;

const DESCRIPTION: &str = "record";
/// How long a request waits for the recovery, before its caller has to try again.
const WAIT: Duration = Duration::from_secs(10);
/// No store has a revision as high as this before its first restore.
const RESTORED_REVISION_MIN: i64 = 1 << 40;

#[derive(Serialize, Deserialize)]
pub(super) struct Description {
    pub key: String,
    pub bundle: Bundle,
    /// It was made up for a directory that has none.
    #[serde(skip)]
    pub is_anonymous: bool,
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

    async fn description(&self, directory: &str, now: i64) -> Result<Option<Description>, StatusError> {
        let data = self.get_own(directory, DESCRIPTION).await?;
        let found = data.and_then(|data| serde_json::from_slice::<Description>(&data).ok());
        if let Some(found) = found.filter(|description| description.bundle.directory == directory) {
            return Ok(Some(found));
        }
        Ok(self.get_own(directory, INDEX).await?.and_then(|index| orphans::describe(directory, &index, now)))
    }

    async fn put_description(&self, record: &Record<Bundle>) -> Result<(), StatusError> {
        let Record { key, value, .. } = record;
        if value.checkpoint.is_none() || self.get_own(&value.directory, DESCRIPTION).await?.is_some() {
            return Ok(());
        }
        let description = Description { key: key.clone(), bundle: value.clone(), is_anonymous: false };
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

    pub(super) async fn recover_forgotten(&self, objects: &Objects) -> Result<(), StatusError> {
        let caches = &self.handles.caches;
        caches.consistent().await?;
        if let Some(search) = Search::due(&self.handles, "files", &objects.tag().await?) {
            let directories = objects.directories().await?;
            let records = threads::in_place(|| records::list::<Bundle>(caches, PREFIX));
            let sealed = records.iter().filter(|record| record.value.state != State::Open);
            let known = BTreeSet::from_iter(sealed.map(|record| &record.value.directory));
            let begun: BTreeSet<&String> = records.iter().map(|record| &record.value.directory).collect();
            let unknown: Vec<String> = directories.into_iter().filter(|directory| !known.contains(directory)).collect();
            let read = |directory: String| async move { objects.description(&directory, self.now()).await };
            let found: Vec<_> =
                stream::iter(unknown).map(read).buffer_unordered(REQUESTS_AT_ONCE).try_collect().await?;
            let mut found: Vec<Description> = found.into_iter().flatten().collect();
            found.retain(|found| match found.is_anonymous {
                true => !begun.contains(&found.bundle.directory),
                false => found.key.starts_with(PREFIX) && is_restored_since(&found.bundle, caches.revision()),
            });
            found.sort_by_key(|description| stored_order(&description.bundle));
            let (checkpoints, others): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|description| description.bundle.checkpoint.is_some());
            let mut recovered = Vec::new();
            for description in checkpoints {
                recovered.extend(self.recover(objects, description).await?);
            }
            // Tasks do not wait for the rest.
            self.is_recovered.send_replace(true);
            let adoptions = stream::iter(others).map(|description| self.recover(objects, description));
            adoptions.buffer_unordered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await?;
            // Only now, because a bundle in a bucket may link the chunks of a checkpoint that is replaced.
            for key in recovered {
                self.erase_surplus(&key).await?;
            }
            search.finish(&self.handles).await?;
        }
        self.is_recovered.send_replace(true);
        Ok(())
    }

    /// Returns the key of the new record.
    async fn recover(&self, objects: &Objects, description: Description) -> Result<Option<String>, StatusError> {
        let fallback = self.namespace(IDENTIFYING_NAMESPACE)?;
        let (key, value) = orphans::adopt(description, &namespaces(&self.handles), &fallback);
        let old = records::get::<Bundle>(&self.handles.caches, &key)?;
        if old.as_ref().is_some_and(|old| old.value.is_readable()) {
            return Ok(None);
        }
        let value = Bundle { has_links: !objects.links(&value.directory).await?.is_empty(), ..value };
        let record = Record { key, value, revision: old.map_or(0, |old| old.revision) };
        // A server that cannot be asked must not hold up the others. It finds its own copy when it starts.
        match self.copy(objects, &record, None, None).await {
            Ok(Copied::Complete) => {}
            Err(error) if objects.is_bucket() => return Err(error),
            _ => return Ok(None),
        }
        let write = Transaction::default().require(&record.key, record.revision).put(&record.key, &record.value);
        self.handles.records().commit(write).await?;
        let what = if record.value.checkpoint.is_some() { "a checkpoint" } else { "files" };
        tracing::info!(job = record.value.name, pod = record.value.pod, "found {what} that a restore had forgotten");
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
