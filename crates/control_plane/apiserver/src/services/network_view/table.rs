//! The encoded items of the view, and the order in which they last changed.
//!
//! A reader keeps only a sequence number. What it has missed is the items with a higher one, so changes to one item coalesce,
//! and a slow reader costs no memory.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::raftsman_v1::network_view_item::Value;
use proto::raftsman_v1::{NetworkViewItem, NetworkViewUpdate, PolicyPod, ResolvedPolicy};
use sha2::{Digest, Sha256};

/// Removals that are remembered. A reader that has missed an older one gets a snapshot.
const TOMBSTONES_MAX: usize = 16_384;
/// Earlier views from which a new stream can continue.
const DIGESTS_MAX: usize = 4096;
/// Bytes of items in one message, unless a single item is larger.
const MESSAGE_BYTES: usize = 512 << 10;

/// An item's type and key.
type Id = (std::mem::Discriminant<Value>, Arc<str>);

struct Entry {
    id: Id,
    /// A `NetworkViewUpdate` with only this item. Concatenated messages merge.
    encoded: Bytes,
    removed: bool,
}

impl Entry {
    /// Its term in the table's digest.
    fn hash(&self) -> u128 {
        if self.removed {
            return 0;
        }
        u128::from_le_bytes(*Sha256::digest(&self.encoded).first_chunk().expect("SHA-256 has 32 bytes"))
    }
}

/// The current view.
#[derive(Default)]
pub(crate) struct Table {
    /// By the sequence number of their last change.
    entries: BTreeMap<u64, Entry>,
    sequences: HashMap<Id, u64>,
    tombstones: VecDeque<u64>,
    sequence: u64,
    /// Readers below this sequence number need a snapshot.
    floor: u64,
    /// The sum of the items' hashes, which does not depend on the order of the changes.
    digest: u128,
    /// The digest at each of the latest sequence numbers.
    digests: VecDeque<(u128, u64)>,
    /// The items that the running rebuild has not set yet.
    unconfirmed: HashSet<Id>,
    /// An empty value of each type, which a removal carries.
    empty: HashMap<std::mem::Discriminant<Value>, Value>,
    /// The items include every write up to this store revision; 0 before the first pass.
    pub(super) revision: i64,
}

/// What a reader has been sent. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    sequence: Option<u64>,
    revision: i64,
}

impl Table {
    pub(crate) fn set_policy(&mut self, key: &str, policy: Option<ResolvedPolicy>) {
        self.set(key, Value::Policy, policy);
    }

    pub(crate) fn set_policy_pod(&mut self, key: &str, pod: Option<PolicyPod>) {
        self.set(key, Value::PolicyPod, pod);
    }

    /// Adds, replaces or removes an item, and does nothing if it is unchanged. Returns whether it existed.
    pub(super) fn set<T: Default>(&mut self, key: &str, variant: fn(T) -> Value, value: Option<T>) -> bool {
        let removed = value.is_none();
        let value = variant(value.unwrap_or_default());
        self.empty.entry(std::mem::discriminant(&value)).or_insert_with(|| variant(T::default()));
        self.put(key, value, removed)
    }

    fn put(&mut self, key: &str, value: Value, removed: bool) -> bool {
        let id: Id = (std::mem::discriminant(&value), key.into());
        self.unconfirmed.remove(&id);
        let old = self.sequences.get(&id).and_then(|sequence| self.entries.get(sequence));
        let existed = old.is_some_and(|old| !old.removed);
        if removed && !existed {
            return false;
        }
        let items = vec![NetworkViewItem { key: key.to_owned(), removed, value: Some(value) }];
        let encoded = Bytes::from(NetworkViewUpdate { items, ..NetworkViewUpdate::default() }.encode_to_vec());
        if old.is_some_and(|old| old.encoded == encoded) {
            return true;
        }
        let entry = Entry { id: id.clone(), encoded, removed };
        self.digest = self.digest.wrapping_sub(old.map_or(0, Entry::hash)).wrapping_add(entry.hash());
        self.sequence += 1;
        self.digests.truncate(DIGESTS_MAX - 1);
        self.digests.push_front((self.digest, self.sequence));
        if let Some(previous) = self.sequences.insert(id, self.sequence) {
            self.entries.remove(&previous);
        }
        self.entries.insert(self.sequence, entry);
        if removed {
            self.tombstones.push_back(self.sequence);
            self.forget_old_tombstone();
        }
        existed
    }

    fn forget_old_tombstone(&mut self) {
        if self.tombstones.len() <= TOMBSTONES_MAX {
            return;
        }
        // It has no entry if the item was added again.
        let oldest = self.tombstones.pop_front().and_then(|sequence| self.entries.remove_entry(&sequence));
        if let Some((sequence, entry)) = oldest {
            self.sequences.remove(&entry.id);
            self.floor = sequence;
        }
    }

    /// Every item must be set again before [`Table::end_rebuild`]. Readers get only the differences.
    pub(super) fn begin_rebuild(&mut self) {
        self.unconfirmed = self.sequences.keys().cloned().collect();
    }

    /// Removes the items that a rebuild has not set.
    pub(super) fn end_rebuild(&mut self) {
        for (variant, key) in std::mem::take(&mut self.unconfirmed) {
            self.put(&key, self.empty[&variant].clone(), true);
        }
    }

    /// The cursor of a reader that has the view with this digest. If that is unknown, the reader gets a snapshot.
    pub(super) fn cursor_at(&self, digest: &[u8]) -> Cursor {
        let known = self.digests.iter().find(|(known, _)| known.to_le_bytes() == digest);
        Cursor { sequence: known.map(|(_, sequence)| *sequence), revision: 0 }
    }

    /// Grows with each change.
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// What `cursor` has missed; the cursor is advanced. `None` if that is nothing, or only a revision.
    pub(super) fn read(&self, cursor: &mut Cursor, wants_revision: bool) -> Option<Update> {
        let known = cursor.sequence.filter(|sequence| *sequence >= self.floor);
        if known == Some(self.sequence) && !(wants_revision && self.revision > cursor.revision) {
            return None;
        }
        let missed = self.entries.range(known.unwrap_or_default() + 1..).map(|(_, entry)| entry);
        let items = missed.filter(|entry| known.is_some() || !entry.removed).map(|entry| entry.encoded.clone());
        *cursor = Cursor { sequence: Some(self.sequence), revision: self.revision };
        let (revision, digest) = (self.revision, self.digest);
        Some(Update { revision, digest, snapshot: known.is_none(), items: items.collect(), is_sent: false })
    }
}

/// One update, as an iterator over its encoded messages.
pub(super) struct Update {
    revision: i64,
    digest: u128,
    snapshot: bool,
    items: VecDeque<Bytes>,
    is_sent: bool,
}

impl Iterator for Update {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.is_sent {
            return None;
        }
        let mut message = Vec::new();
        while let Some(item) = self.items.front() {
            if !message.is_empty() && message.len() + item.len() > MESSAGE_BYTES {
                break;
            }
            message.extend_from_slice(item);
            self.items.pop_front();
        }
        self.is_sent = self.items.is_empty();
        let snapshot = std::mem::take(&mut self.snapshot);
        let digest = if self.is_sent { self.digest.to_le_bytes().to_vec() } else { Vec::new() };
        let head =
            NetworkViewUpdate { revision: self.revision, snapshot, partial: !self.is_sent, items: Vec::new(), digest };
        message.extend(head.encode_to_vec());
        Some(message.into())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn pod(uid: &str) -> Option<PolicyPod> {
        Some(PolicyPod { uid: uid.to_owned(), ..PolicyPod::default() })
    }

    fn read(table: &Table, cursor: &mut Cursor) -> Vec<NetworkViewUpdate> {
        let messages = table.read(cursor, false).into_iter().flatten();
        messages.map(|message| NetworkViewUpdate::decode(message).unwrap()).collect()
    }

    #[test]
    fn readers_of_any_speed_reach_the_same_view() {
        let mut random = StdRng::seed_from_u64(1);
        let (mut table, mut model) = (Table::default(), BTreeMap::new());
        let mut readers = [1, 50, 70_000].map(|every| (every, Cursor::default(), BTreeMap::new(), 0));
        for step in 0..=140_000 {
            // A window of keys that moves on, as the Pods of a Job do.
            let key = (step / 2 + random.random_range(0..8)).to_string();
            let value = pod(&step.to_string()).filter(|_| !model.contains_key(&key) || step % 5 == 0);
            table.set_policy_pod(&key, value.clone());
            match value {
                Some(value) => model.insert(key, Value::PolicyPod(value)),
                None => model.remove(&key),
            };
            for (_, cursor, view, snapshots) in readers.iter_mut().filter(|(every, ..)| step % every == 0) {
                for update in read(&table, cursor) {
                    if update.snapshot {
                        view.clear();
                        *snapshots += 1;
                    }
                    for item in update.items {
                        match item.value.filter(|_| !item.removed) {
                            Some(value) => view.insert(item.key, value),
                            None => view.remove(&item.key),
                        };
                    }
                }
            }
        }
        assert!(readers.iter().all(|(_, _, view, _)| *view == model));
        assert_eq!(readers.map(|(.., snapshots)| snapshots), [1, 1, 3], "only the slowest misses a removal");
        assert!(table.entries.len() <= model.len() + TOMBSTONES_MAX);
    }

    #[test]
    fn a_large_update_is_split_and_no_change_sends_nothing() {
        let (mut table, mut cursor) = (Table::default(), Cursor::default());
        (0..3).for_each(|key| table.set_policy_pod(&key.to_string(), pod(&"x".repeat(200 << 10))));
        let shape = |updates: Vec<NetworkViewUpdate>| -> Vec<_> {
            updates.iter().map(|update| (update.snapshot, update.partial, update.items.len())).collect()
        };
        assert_eq!(shape(read(&table, &mut cursor)), [(true, true, 2), (false, false, 1)]);
        table.set_policy_pod("0", pod(&"x".repeat(200 << 10)));
        table.set_policy("0", None);
        table.revision = 7;
        assert!(read(&table, &mut cursor).is_empty());
        assert!(table.read(&mut cursor, true).is_some() && table.read(&mut cursor, true).is_none());
    }

    fn set_all(table: &mut Table, pods: &[(&str, &str)]) {
        table.begin_rebuild();
        for (key, uid) in pods {
            table.set_policy_pod(key, pod(uid));
        }
        table.end_rebuild();
        table.revision += 1;
    }

    fn summary(table: &Table, mut cursor: Cursor) -> (bool, String) {
        let update = NetworkViewUpdate::decode(table.read(&mut cursor, true).unwrap().next().unwrap()).unwrap();
        let items = update.items.iter().flat_map(|item| [if item.removed { "-" } else { "+" }, &item.key]);
        (update.snapshot, items.collect())
    }

    #[test]
    fn a_rebuild_sends_only_its_differences() {
        let (mut table, mut cursor) = (Table::default(), Cursor::default());
        set_all(&mut table, &[("same", "1"), ("changed", "1"), ("gone", "1")]);
        read(&table, &mut cursor);
        set_all(&mut table, &[("same", "1"), ("changed", "2"), ("new", "1")]);
        assert_eq!(summary(&table, cursor), (false, "+changed+new-gone".into()));
    }

    #[test]
    fn a_reader_continues_on_another_server_that_has_had_the_same_view() {
        let (mut first, mut second) = (Table::default(), Table::default());
        set_all(&mut first, &[("a", "0"), ("gone", "1")]);
        let unknown = read(&first, &mut Cursor::default()).remove(0).digest;
        set_all(&mut first, &[("a", "1"), ("b", "1")]);
        let digest = read(&first, &mut Cursor::default()).remove(0).digest;
        set_all(&mut second, &[("b", "1"), ("a", "1")]);
        assert_eq!(summary(&second, second.cursor_at(&digest)), (false, String::new()));
        set_all(&mut second, &[("b", "1"), ("c", "1")]);
        assert_eq!(summary(&second, second.cursor_at(&digest)), (false, "+c-a".into()));
        for digest in [unknown, Vec::new()] {
            assert_eq!(summary(&second, second.cursor_at(&digest)), (true, "+b+c".into()));
        }
    }
}
