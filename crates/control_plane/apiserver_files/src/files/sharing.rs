//! Stores and counts each chunk once in a namespace.
//!
//! Begin estimates `shared` of the new record from the ledger. A recount corrects the records after a deletion, after
//! concurrent uploads of the same chunks, and for the bundles of older releases.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::status::StatusError;
use apiserver_core::model::bundle::{Bundle, State, split_key};
use apiserver_core::storage::records::Record;
use proto::raftsman_v1::BundleIndex;

use super::ledger::{Chunk, SHARED_BYTES_MIN, Tally, shareable};
use super::links::Links;
use super::objects::{INDEX, Objects};
use super::replica::object_name;
use super::service::Files;

/// The bundles from which a new one in a bucket takes links. Each is a condition of its transaction.
const SOURCES_MAX: usize = 32;

/// What a new bundle need not store.
#[derive(Default)]
pub(super) struct Sharing {
    pub bytes: u64,
    pub links: Links,
    /// The records that keep the linked objects alive.
    pub sources: Vec<Record<Bundle>>,
}

/// The records of a task that may have shared chunks with the `erased` ones, charged for as many as they can have.
pub(super) fn heirs(task: &[Record<Bundle>], erased: &[Record<Bundle>]) -> Vec<Record<Bundle>> {
    let mut unassigned: u64 = erased.iter().map(|record| record.value.charged()).sum();
    let mut heirs = Vec::new();
    for record in task.iter().filter(|record| erased.iter().all(|gone| gone.key != record.key)) {
        let inherited = record.value.shared.min(unassigned);
        if inherited > 0 {
            unassigned -= inherited;
            let value = Bundle { shared: record.value.shared - inherited, ..record.value.clone() };
            heirs.push(Record { value, ..record.clone() });
        }
    }
    heirs
}

impl Files {
    /// `None` if the bundle is too small to share anything, or this server lacks its index.
    async fn chunks(&self, record: &Record<Bundle>) -> Result<Option<Arc<[Chunk]>>, StatusError> {
        let bundle = &record.value;
        let can_share = !bundle.lost && bundle.bytes >= u64::from(SHARED_BYTES_MIN);
        let Some(objects) = self.objects.as_ref().filter(|_| can_share) else { return Ok(None) };
        tokio::task::coop::consume_budget().await;
        if let Some(cached) = self.ledger.cached(record) {
            return Ok(Some(cached));
        }
        let index = self.index(bundle, Box::pin(objects.get(&bundle.directory, INDEX))).await?;
        let links = if bundle.has_links { Box::pin(objects.links(&bundle.directory)).await? } else { Arc::default() };
        Ok(index.map(|index| self.ledger.chunks(&index, objects.is_bucket().then_some((&bundle.directory, &links)))))
    }

    /// Offers the chunks of a sealed bundle to later ones. Returns them.
    pub(super) async fn offer(&self, record: &Record<Bundle>) -> Result<Option<Arc<[Chunk]>>, StatusError> {
        let chunks = self.chunks(record).await?;
        if let Some(chunks) = chunks.as_ref().filter(|_| record.value.is_readable()) {
            // Merging files needs a stable source. In a bucket, the newest keeps the number of sources small.
            self.ledger.add(record, chunks, self.objects.as_ref().is_some_and(Objects::is_bucket));
        }
        Ok(chunks)
    }

    /// The bundles that have chunks of `index`, with their object names. The one with the most comes first.
    pub(super) fn sources(&self, namespace_uid: &str, index: &BundleIndex) -> Vec<(Record<Bundle>, BTreeSet<String>)> {
        let known = self.ledger.sources(namespace_uid, index).into_iter();
        let live = known.filter_map(|(source, names)| Some((self.current(&source.key, &source.directory)?, names)));
        let mut sources = Vec::from_iter(live.filter(|(record, _)| record.value.is_readable()));
        sources.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
        sources
    }

    pub(super) async fn sharing(&self, namespace_uid: &str, index: &BundleIndex) -> Result<Sharing, StatusError> {
        let (objects, mut sharing, mut present) = (self.own_objects()?, Sharing::default(), BTreeSet::new());
        for (source, names) in self.sources(namespace_uid, index) {
            if !objects.is_bucket() {
                present.extend(names);
            } else if sharing.sources.len() < SOURCES_MAX {
                let found = Box::pin(objects.locate(&source.value.directory)).await?;
                sharing.links.extend(found.into_iter().filter(|(name, _)| names.contains(name)));
                sharing.sources.push(source);
            }
        }
        present.extend(sharing.links.keys().cloned());
        sharing.bytes =
            shareable(index).filter(|it| !present.insert(object_name(it))).map(|it| u64::from(it.size)).sum();
        Ok(sharing)
    }

    /// Offers the chunks of a bundle that this server has whole, and merges those that it has stored twice.
    pub(super) async fn deduplicate(&self, objects: &Objects, record: &Record<Bundle>) -> Result<(), StatusError> {
        let directory = &record.value.directory;
        if self.offer(record).await?.is_some()
            && let Some(index) = self.index(&record.value, objects.get(directory, INDEX)).await?
        {
            for (source, names) in self.sources(split_key(&record.key).0, &index) {
                objects.merge(&source.value.directory, directory, names).await?;
            }
        }
        Ok(())
    }

    /// Charges each chunk to the oldest bundle that has it. If that fails, the mirror repeats it.
    pub(super) async fn recount(&self, namespace_uid: &str) -> Result<(), StatusError> {
        /// Also covers a request that is cancelled.
        struct Unfinished<'a>(&'a Files, Option<&'a str>);
        impl Drop for Unfinished<'_> {
            fn drop(&mut self) {
                self.1.into_iter().for_each(|namespace_uid| self.0.ledger.request_recount(namespace_uid));
            }
        }

        let mut unfinished = Unfinished(self, Some(namespace_uid));
        let mut records = self.records(namespace_uid, "");
        self.ledger.retain(namespace_uid, &records);
        records.sort_by_key(|record| (record.value.state == State::Open, record.value.created));
        let (mut tally, mut changed) = (Tally::default(), Vec::new());
        for mut record in records {
            let Some(chunks) = self.offer(&record).await? else { continue };
            let shared = tally.shared(&chunks, record.value.is_readable());
            if std::mem::replace(&mut record.value.shared, shared) != shared {
                changed.push(record);
            }
        }
        if self.rewrite_all(&changed).await? {
            unfinished.1.take();
        }
        Ok(())
    }

    /// The bytes that each of a namespace's `victims` frees, if they are deleted in this order and `new` is stored.
    pub(super) async fn freed(
        &self,
        namespace_uid: &str,
        victims: &[Record<Bundle>],
        new: &BundleIndex,
    ) -> Result<Vec<u64>, StatusError> {
        let mut freed = Vec::from_iter(victims.iter().map(|victim| victim.value.charged()));
        if victims.is_empty() {
            return Ok(freed);
        }
        let keys = BTreeSet::from_iter(victims.iter().map(|victim| &victim.key));
        let mut tally = Tally::exempting(&self.ledger.chunks(new, None));
        for kept in self.records(namespace_uid, "") {
            if !keys.contains(&kept.key) {
                tally.shared(&self.chunks(&kept).await?.unwrap_or_default(), true);
            }
        }
        // A chunk is freed with the last victim that has it.
        for (victim, freed) in victims.iter().zip(&mut freed).rev() {
            if victim.value.is_readable()
                && let Some(chunks) = self.chunks(victim).await?
            {
                *freed = victim.value.bytes - tally.shared(&chunks, true);
            }
        }
        Ok(freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_stay_charged_when_the_oldest_checkpoint_that_has_them_goes() {
        let record = |(key, shared): (&str, u64)| {
            let value = Bundle { bytes: 5, shared, ..Bundle::default() };
            Record { key: key.to_owned(), value, revision: 1 }
        };
        let task = [("a", 0), ("b", 4), ("c", 0), ("d", 4), ("e", 4)].map(record);
        assert_eq!(heirs(&task, &task[..1]), [("b", 0), ("d", 3)].map(record));
        assert_eq!(heirs(&task, &[]), []);
    }
}
