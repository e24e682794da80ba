//! Which bundle of a namespace has which chunk. Each server derives this from the indexes, and keeps it in memory.
//!
//! It only guides linking and accounting. Objects are named by their SHA-256, so a wrong entry cannot corrupt a bundle.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use apiserver_core::model::bundle::{Bundle, split_key};
use apiserver_core::storage::records::Record;
use parking_lot::Mutex;
use proto::raftsman_v1::{BundleChunk, BundleIndex};

use super::links::Links;
use super::replica::object_name;

/// Smaller chunks count in every bundle, so that the limit on bytes also bounds the entries here.
pub(super) const SHARED_BYTES_MIN: u32 = 64 << 10;
/// 64 MiB. The indexes of further bundles are read again when they are needed.
const CHUNKS_CACHED: usize = 4 << 20;
/// The bits of a fingerprint that hold the chunk's size. The others are a keyed hash.
const SIZE_MASK: u64 = 2 * bundle::chunk::CHUNK_BYTES_MAX as u64 - 1;

/// The fingerprints of a chunk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk {
    content: u64,
    /// A bucket can have the same content in several objects.
    object: u64,
}

/// A bundle from which a chunk can be linked.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub key: String,
    pub directory: String,
}

#[derive(Default)]
struct Pool {
    /// By directory. `None` if the cache was full.
    bundles: HashMap<String, Option<Arc<[Chunk]>>>,
    cached: usize,
    sources: HashMap<u64, Arc<Source>>,
    needs_recount: bool,
}

#[derive(Default)]
pub(super) struct Ledger {
    hasher: RandomState,
    /// By namespace UID.
    pools: Mutex<BTreeMap<String, Pool>>,
}

pub(super) fn shareable(index: &BundleIndex) -> impl Iterator<Item = &BundleChunk> {
    index.chunks.iter().filter(|chunk| chunk.size >= SHARED_BYTES_MIN)
}

impl Ledger {
    fn content(&self, chunk: &BundleChunk) -> u64 {
        (self.hasher.hash_one(&chunk.sha256) & !SIZE_MASK) | u64::from(chunk.size)
    }

    /// `in_bucket`: the bundle's directory and links.
    pub fn chunks(&self, index: &BundleIndex, in_bucket: Option<(&String, &Links)>) -> Arc<[Chunk]> {
        let describe = |chunk| {
            let content = self.content(chunk);
            let directory = in_bucket.map(|(own, links)| links.get(&object_name(chunk)).unwrap_or(own));
            Chunk { content, object: directory.map_or(content, |it| self.hasher.hash_one((content, it))) }
        };
        shareable(index).map(describe).collect()
    }

    pub fn cached(&self, record: &Record<Bundle>) -> Option<Arc<[Chunk]>> {
        self.pools.lock().get(split_key(&record.key).0)?.bundles.get(&record.value.directory)?.clone()
    }

    /// Makes a sealed bundle the source of the chunks that have none, or with `replaces` of all its chunks.
    pub fn add(&self, record: &Record<Bundle>, chunks: &Arc<[Chunk]>, replaces: bool) {
        let source = Arc::new(Source { key: record.key.clone(), directory: record.value.directory.clone() });
        let mut pools = self.pools.lock();
        let has_room = pools.values().map(|pool| pool.cached).sum::<usize>() < CHUNKS_CACHED;
        let (pool, mut shared) = (pools.entry(split_key(&record.key).0.to_owned()).or_default(), 0);
        for chunk in chunks.iter() {
            let is_known = pool.sources.contains_key(&chunk.content);
            shared += if is_known { chunk.content & SIZE_MASK } else { 0 };
            if replaces || !is_known {
                pool.sources.insert(chunk.content, source.clone());
            }
        }
        if !pool.bundles.contains_key(&source.directory) {
            pool.bundles.insert(source.directory.clone(), has_room.then(|| chunks.clone()));
            pool.cached += if has_room { chunks.len() } else { 0 };
            pool.needs_recount |= shared != record.value.shared;
        }
    }

    /// The object names of the chunks that the namespace has, by source.
    pub fn sources(&self, namespace_uid: &str, index: &BundleIndex) -> BTreeMap<Arc<Source>, BTreeSet<String>> {
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        if let Some(pool) = self.pools.lock().get(namespace_uid) {
            for chunk in shareable(index) {
                if let Some(source) = pool.sources.get(&self.content(chunk)) {
                    found.entry(source.clone()).or_default().insert(object_name(chunk));
                }
            }
        }
        found
    }

    /// Forgets the bundles that are lost or not among the namespace's `records`. Returns whether it needs a recount, which
    /// the caller must make or [request again](Self::request_recount).
    pub fn retain(&self, namespace_uid: &str, records: &[Record<Bundle>]) -> bool {
        let live: HashSet<&String> = records.iter().filter(|it| !it.value.lost).map(|it| &it.value.directory).collect();
        let mut pools = self.pools.lock();
        let Some(pool) = pools.get_mut(namespace_uid) else { return false };
        let has_shrunk = pool.bundles.extract_if(|directory, _| !live.contains(directory)).count() > 0;
        if has_shrunk {
            pool.sources.retain(|_, source| live.contains(&source.directory));
            pool.cached = pool.bundles.values().flatten().map(|chunks| chunks.len()).sum();
        }
        let needs_recount = std::mem::take(&mut pool.needs_recount) || has_shrunk;
        if pool.bundles.is_empty() {
            pools.remove(namespace_uid);
        }
        needs_recount
    }

    pub fn request_recount(&self, namespace_uid: &str) {
        self.pools.lock().entry(namespace_uid.to_owned()).or_default().needs_recount = true;
    }

    pub fn namespaces(&self) -> Vec<String> {
        self.pools.lock().keys().cloned().collect()
    }
}

/// Walks over bundles, and charges each object to the first that has it.
#[derive(Default)]
pub(super) struct Tally {
    seen: HashSet<u64>,
    /// Content of which one object is charged to nobody.
    exempt: HashSet<u64>,
}

impl Tally {
    pub fn exempting(chunks: &[Chunk]) -> Tally {
        Tally { seen: HashSet::new(), exempt: chunks.iter().map(|chunk| chunk.content).collect() }
    }

    /// The bytes for which the next bundle is not charged. An unsealed one may lack its data, so it covers no later one.
    pub fn shared(&mut self, chunks: &[Chunk], is_sealed: bool) -> u64 {
        let (mut own, mut shared) = (HashSet::new(), 0);
        for chunk in chunks {
            if self.seen.contains(&chunk.object) || !own.insert(chunk.object) || self.exempt.remove(&chunk.content) {
                shared += chunk.content & SIZE_MASK;
            }
        }
        if is_sealed {
            self.seen.extend(own);
        }
        shared
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::key;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn index(contents: impl IntoIterator<Item = u32>) -> BundleIndex {
        let chunk = |content: u32| BundleChunk { sha256: content.to_be_bytes().into(), size: 1 << 20 };
        BundleIndex { chunks: contents.into_iter().map(chunk).collect() }
    }

    #[test]
    fn a_thousand_edits_are_charged_for_the_edited_chunks() {
        let (ledger, mut tally) = (Ledger::default(), Tally::default());
        let versions = (1000..2000).map(|edit| ledger.chunks(&index((1..300).chain([edit])), None));
        assert_eq!(versions.map(|chunks| 300 * MIB - tally.shared(&chunks, true)).sum::<u64>(), 1299 * MIB);
    }

    #[test]
    fn only_a_sealed_object_covers_another() {
        let (ledger, mut tally, index) = (Ledger::default(), Tally::default(), index([1, 1, 2]));
        let mut shared = |directory: &str, links: &Links, is_sealed| {
            tally.shared(&ledger.chunks(&index, Some((&directory.to_owned(), links))), is_sealed) / MIB
        };
        let (none, to_a) = (Links::new(), Links::from([(object_name(&index.chunks[2]), "a".to_owned())]));
        assert_eq!([shared("a", &none, false), shared("a", &none, true)], [1, 1]);
        assert_eq!([shared("copy", &none, true), shared("linked", &to_a, true)], [1, 2]);
    }

    #[test]
    fn a_deletion_or_an_unexpected_charge_needs_a_recount() {
        let (ledger, index) = (Ledger::default(), index([1]));
        let add = |name: &str, shared| {
            let value = Bundle { directory: name.to_owned(), shared, ..Bundle::default() };
            let record = Record { key: key("ns", name), value, revision: 1 };
            ledger.add(&record, &ledger.chunks(&index, None), false);
            record
        };
        let mut records = vec![add("first", 0), add("edit", MIB)];
        assert!(!ledger.retain("ns", &records));
        assert!(ledger.sources("other", &index).is_empty());
        records.push(add("from an older release", 0));
        assert!(ledger.retain("ns", &records) && !ledger.retain("ns", &records));
        assert!(ledger.retain("ns", &records[1..]));
    }
}
