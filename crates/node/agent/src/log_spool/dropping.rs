//! Which logs the spool drops when it is full, or when the disk is short.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use images::tree::Size;

use super::bound::bytes;
use super::entry::Entry;
use super::spool::LogSpool;

impl LogSpool {
    /// Drops entries until those that only the spool has are within its bound. Blocking.
    pub(super) fn trim(&self) {
        let weight = |entry: &Entry| self.bound.weight(entry);
        let mut orphans = self.entries();
        orphans.retain(|entry| self.frees_space(entry));
        let mut excess = orphans.iter().map(weight).sum::<u64>().saturating_sub(self.bound.limit());
        if excess > 0 {
            // More of the spares, so that a spool full of them is not sorted every second.
            let spares: u64 = orphans.iter().filter(|entry| entry.is_stored).map(weight).sum();
            excess = excess.max(spares.min(self.bound.limit() / 10));
        }
        let mut dropped = 0;
        for entry in drop_order(orphans, weight) {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(weight(&entry));
            dropped += u64::from(self.remove(&entry) && !entry.is_stored);
        }
        self.count_drops(dropped, &self.metrics.dropped_for_size, "the spool is full; see --log-spool-size");
    }

    /// Under disk pressure: drops entries of this much. Returns what that has freed. The logs of the entries that their Pods
    /// still have can then be reclaimed from there. Blocking.
    pub fn shed(&self, needed: Size) -> Size {
        self.shed_among(self.entries(), needed)
    }

    /// The same, but only logs that a server has. Blocking.
    pub fn shed_stored(&self, needed: Size) -> Size {
        let mut entries = self.entries();
        entries.retain(|entry| entry.is_stored);
        self.shed_among(entries, needed)
    }

    fn shed_among(&self, mut entries: Vec<Entry>, needed: Size) -> Size {
        let weight = |entry: &Entry| if needed.bytes > 0 { bytes(entry) } else { entry.size.files };
        let mut total = Size::default();
        let mut freed = Size::default();
        let mut dropped = 0;
        // The order within each namespace.
        entries.sort_by_cached_key(|entry| (!self.frees_space(entry), !entry.is_success, entry.finished_ns));
        for entry in fair_order(entries, weight) {
            if total.bytes >= needed.bytes && total.files >= needed.files {
                break;
            }
            let plus = |sum: Size| Size { bytes: sum.bytes + entry.size.bytes, files: sum.files + entry.size.files };
            if self.frees_space(&entry) {
                freed = plus(freed);
            }
            total = plus(total);
            dropped += u64::from(self.remove(&entry) && !entry.is_stored);
        }
        self.count_drops(dropped, &self.metrics.dropped_for_disk, "the node is short of disk space");
        freed
    }

    fn frees_space(&self, entry: &Entry) -> bool {
        self.owns(entry) && entry.is_orphan()
    }
}

/// The logs of failed runs are the ones that get read, so they are the last of their namespace.
fn drop_order(mut entries: Vec<Entry>, weight: impl Fn(&Entry) -> u64) -> Vec<Entry> {
    entries.sort_unstable_by_key(|entry| (!entry.is_success, entry.finished_ns));
    fair_order(entries, weight)
}

/// First the logs that a server has, and then always the next one of the namespace that has the most left.
fn fair_order(entries: Vec<Entry>, weight: impl Fn(&Entry) -> u64) -> Vec<Entry> {
    let mut totals = BTreeMap::<String, u64>::new();
    let mut ranked = Vec::new();
    for entry in entries.into_iter().rev() {
        let mut left = u64::MAX;
        if !entry.is_stored {
            let total = totals.entry(entry.run.namespace.clone()).or_default();
            *total += weight(&entry);
            left = *total;
        }
        ranked.push((left, entry));
    }
    ranked.reverse();
    ranked.sort_by_key(|(left, _)| Reverse(*left));
    ranked.into_iter().map(|(_, entry)| entry).collect()
}
