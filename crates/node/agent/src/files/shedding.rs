//! Decides which entries of the spool are dropped while their Job still has a record. Pure.
//!
//! Each is the only copy of some work. So the namespace that has most gives way first, and within it what ran shortest.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::path::PathBuf;

use images::tree::Size;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Small partial results that are not stored yet.
    Archive,
    /// Larger ones, in their volume.
    Volume,
    /// A directory for a rescue.
    Kept,
}

impl Content {
    pub const ALL: [Content; 3] = [Content::Archive, Content::Volume, Content::Kept];

    /// An entry stays until the node has this many newer ones with such content.
    pub fn limit(self) -> usize {
        if self == Content::Archive { 10_000 } else { 1_000 }
    }
}

/// The Pod of an entry. It is empty if a power cut has damaged the entry.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub namespace: String,
    pub job: String,
    pub job_uid: String,
    pub pod: String,
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub path: PathBuf,
    pub content: Content,
    pub origin: Origin,
    pub size: Size,
    /// When its Pod ended, in Unix seconds.
    pub time: i64,
    /// For how long that had run, which is what making the files again would cost.
    pub seconds: i64,
}

/// Why an entry was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    Disk,
    Count,
}

impl Shortage {
    pub fn label(self) -> &'static str {
        match self {
            Shortage::Disk => "disk",
            Shortage::Count => "count",
        }
    }
}

#[derive(Debug)]
pub struct Dropped {
    pub origin: Origin,
    pub shortage: Shortage,
}

/// The order in which entries give way. `weight` measures what a namespace has.
fn in_order(mut entries: Vec<&Entry>, weight: fn(&Entry) -> u64) -> Vec<&Entry> {
    entries.sort_by_key(|entry| Reverse((entry.content == Content::Kept, entry.seconds, entry.time)));
    let mut held = HashMap::<&str, u64>::new();
    let mut ranked = Vec::new();
    for entry in entries {
        let sum = held.entry(entry.origin.namespace.as_str()).or_default();
        *sum += weight(entry);
        ranked.push((*sum, entry));
    }
    ranked.sort_by_key(|(sum, _)| *sum);
    ranked.into_iter().rev().map(|(_, entry)| entry).collect()
}

/// The entries that are too many. The newest `limit` stay. So do up to `limit` older ones, unless their own Job has that many newer
/// ones, so that one array or one busy namespace does not push out everything else.
pub fn excess(mut entries: Vec<&Entry>, limit: usize) -> Vec<&Entry> {
    if entries.len() <= limit {
        return Vec::new();
    }
    entries.sort_by_key(|entry| Reverse(entry.time));
    let mut of_job = HashMap::<&str, usize>::new();
    let mut due = Vec::new();
    let mut older = Vec::new();
    for (newer, entry) in entries.into_iter().enumerate() {
        let count = of_job.entry(entry.origin.job_uid.as_str()).or_default();
        *count += 1;
        if *count > limit {
            due.push(entry);
        } else if newer >= limit {
            older.push(entry);
        }
    }
    let surplus = older.len().saturating_sub(limit);
    due.extend(in_order(older, |_| 1).into_iter().take(surplus));
    due
}

/// The entries that free `needed` of what `weight` measures, or all if they do not have that much.
pub fn to_free(entries: Vec<&Entry>, needed: u64, weight: fn(&Entry) -> u64) -> Vec<&Entry> {
    let mut due = Vec::new();
    let mut freed = 0;
    for entry in in_order(entries, weight) {
        if freed >= needed {
            break;
        }
        freed += weight(entry);
        due.push(entry);
    }
    // A large entry may have made smaller ones before it unnecessary.
    due.reverse();
    due.retain(|entry| {
        let is_necessary = freed - weight(entry) < needed;
        if !is_necessary {
            freed -= weight(entry);
        }
        is_necessary
    });
    due
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Oldest first. Each has its namespace and Job as two letters, the seconds that it ran, and as many bytes.
    fn entries(all: &[(&str, u32)]) -> Vec<Entry> {
        let entry = |(time, &(name, seconds)): (i64, &(&str, u32))| Entry {
            path: PathBuf::new(),
            content: Content::Kept,
            origin: Origin { namespace: name[..1].to_owned(), job_uid: name.to_owned(), ..Origin::default() },
            size: Size { bytes: seconds.into(), files: 1 },
            time,
            seconds: seconds.into(),
        };
        (0..).zip(all).map(entry).collect()
    }

    fn positions(entries: &[&Entry]) -> Vec<i64> {
        let mut times: Vec<i64> = entries.iter().map(|entry| entry.time).collect();
        times.sort_unstable();
        times
    }

    #[test]
    fn many_entries_push_out_those_of_their_own_job_or_namespace() {
        let dropped = |all: &[(&str, u32)]| positions(&excess(entries(all).iter().collect(), 2));
        assert!(dropped(&[("aa", 1), ("aa", 1)]).is_empty());
        assert_eq!(dropped(&[("ab", 1), ("aa", 9), ("aa", 9), ("aa", 9), ("aa", 9)]), [1, 2]);
        assert_eq!(dropped(&[("ba", 1), ("aa", 9), ("ab", 9), ("ac", 9), ("ad", 9), ("ae", 9)]), [1, 2]);
        assert_eq!(dropped(&[("aa", 900), ("ab", 2), ("ac", 1), ("ad", 1), ("ae", 1)]), [2]);
    }

    #[test]
    fn a_short_disk_costs_the_largest_namespace_its_shortest_runs() {
        let all = entries(&[("aa", 50), ("ab", 10), ("ac", 1), ("ba", 5)]);
        let dropped = |needed| positions(&to_free(all.iter().collect(), needed, |entry| entry.size.bytes));
        assert!(dropped(0).is_empty());
        assert_eq!(dropped(11), [1, 2]);
        assert_eq!(dropped(12), [0]);
        assert_eq!(dropped(u64::MAX), [0, 1, 2, 3]);
    }
}
