//! Decides from which attempt a gang restarts. Pure.
//!
//! Every rank stores a checkpoint at the end of each attempt, even without anything new. So a missing one means that the rank
//! was lost, and those of its peers are ahead of it.
//!
//! ```text
//!  rank 0   A0 <-- B0      B is unmatched, and both ranks restart from A
//!  rank 1   A1     (lost)
//! ```
//!
//! A set of copies that the ranks have stored while they ran is treated like an attempt, but needs the part of every rank.
//!
//! A gang that has fallen back from B to A stores links that descend from A. Until those count, B stays current.

use std::collections::{BTreeMap, BTreeSet};

use apiserver_core::model::bundle::{Bundle, Gang, Id, State, split_key};
use apiserver_core::storage::records::Record;

#[derive(Default)]
struct Attempt {
    ranks: u32,
    stored: BTreeSet<u32>,
    has_progress: bool,
    has_empty_rank: bool,
    is_set: bool,
    rewinds: u32,
}

/// The attempts whose checkpoints a gang does not restart from.
#[derive(Default)]
pub(super) struct Unmatched {
    attempts: BTreeSet<i64>,
    /// The rewinds that any rank has applied. They hold for all, also for one that has stored nothing since.
    rewinds: u32,
    /// The attempt of the newest settled ancestor of rank 0's current checkpoint.
    settled: Option<i64>,
}

pub(super) fn attempt_of(record: &Record<Bundle>) -> Option<Gang> {
    record.value.checkpoint.as_ref()?.gang
}

fn rank_of(record: &Record<Bundle>) -> u32 {
    Id::of_key(&record.key).index.unwrap_or_default()
}

fn links(group: &[Record<Bundle>]) -> impl Iterator<Item = &Record<Bundle>> {
    group.iter().filter(|record| record.value.state != State::Open && !record.value.is_collected())
}

/// The attempt that has stored the checkpoint with this ID.
fn attempt_with(group: &[Record<Bundle>], id: &str) -> Option<i64> {
    let at = group.binary_search_by_key(&id, |record| split_key(&record.key).1).ok()?;
    Some(attempt_of(&group[at])?.id)
}

/// What the checkpoints of one Job say about its attempts.
struct History {
    attempts: BTreeMap<i64, Attempt>,
    /// Each attempt that a rank has resumed from or skipped, with the rewinds of that time.
    resumed: BTreeSet<(i64, u32)>,
    ranks_with_files: BTreeSet<u32>,
}

impl History {
    fn of(group: &[Record<Bundle>]) -> History {
        let mut attempts = BTreeMap::<i64, Attempt>::new();
        let mut resumed = BTreeSet::new();
        // If any rank saves, the first does.
        let mut ranks_with_files = BTreeSet::from([0]);
        for record in links(group) {
            let rank = rank_of(record);
            let gang = attempt_of(record);
            if gang.is_none_or(|gang| !gang.empty) {
                ranks_with_files.insert(rank);
            }
            let Some((gang, checkpoint)) = gang.zip(record.value.checkpoint.as_ref()) else { continue };
            let attempt = attempts.entry(gang.id).or_default();
            attempt.ranks = gang.ranks;
            attempt.stored.insert(rank);
            attempt.has_progress |= gang.progress;
            attempt.is_set = record.value.is_copy();
            // A rank that is empty while it runs may save later.
            attempt.has_empty_rank |= gang.empty && !attempt.is_set;
            attempt.rewinds = checkpoint.rewinds;
            resumed.insert((gang.resumed, attempt.rewinds));
            resumed.extend(attempt_with(group, &checkpoint.skipped).map(|skipped| (skipped, attempt.rewinds)));
        }
        History { attempts, resumed, ranks_with_files }
    }

    fn rewinds(&self) -> u32 {
        self.attempts.values().map(|attempt| attempt.rewinds).max().unwrap_or_default()
    }

    fn unmatched(&self) -> BTreeSet<i64> {
        let rewinds = self.rewinds();
        // Such a program has nothing to lose on a rank that has never had any files.
        let saves_on_some_ranks = self.attempts.values().any(|attempt| attempt.has_progress && attempt.has_empty_rank);
        let is_whole = |attempt: &Attempt| {
            attempt.stored.len() >= attempt.ranks as usize
                || (saves_on_some_ranks && !attempt.is_set && attempt.stored.is_superset(&self.ranks_with_files))
        };
        // Once a rank has resumed from an attempt, it counts although older checkpoints are deleted.
        let counts = |id: i64, attempt: &Attempt| {
            self.resumed.contains(&(id, rewinds))
                || (attempt.rewinds == rewinds && attempt.has_progress && is_whole(attempt))
        };
        self.attempts.iter().filter(|(id, attempt)| !counts(**id, attempt)).map(|(id, _)| *id).collect()
    }
}

impl Unmatched {
    /// `group`: all checkpoints of one Job, in key order.
    pub fn among(group: &[Record<Bundle>]) -> Unmatched {
        let history = History::of(group);
        let attempts = history.unmatched();
        let is_matched = |record: &&Record<Bundle>| attempt_of(record).is_some_and(|gang| !attempts.contains(&gang.id));
        let of_rank_0 = links(group).take_while(|record| rank_of(record) == 0).filter(is_matched);
        let current = of_rank_0.filter_map(|record| record.value.checkpoint.as_ref()).max_by_key(|it| it.sequence);
        let settled = current.and_then(|current| attempt_with(group, &current.settled));
        Unmatched { attempts, rewinds: history.rewinds(), settled }
    }

    /// The ID of the checkpoint that stays current, if `record` is from a fallback and does not count.
    pub fn skipped_by<'a>(&self, record: &'a Record<Bundle>) -> Option<&'a str> {
        let checkpoint = record.value.checkpoint.as_ref()?;
        (self.contains(record) && checkpoint.rewinds == self.rewinds).then_some(&checkpoint.skipped)
    }

    /// Whether it is a rank's part of the last attempt to which the gang can fall back.
    pub fn is_settled_ancestor(&self, record: &Record<Bundle>) -> bool {
        attempt_of(record).is_some_and(|gang| Some(gang.id) == self.settled)
    }

    /// How many links the gang skips at the start of a rank's chain.
    pub fn ahead(&self, chain: &[&Record<Bundle>]) -> usize {
        chain.iter().take_while(|record| self.contains(record)).count()
    }

    pub fn contains(&self, record: &Record<Bundle>) -> bool {
        attempt_of(record).is_some_and(|gang| self.attempts.contains(&gang.id))
    }

    /// The rewinds that have been applied if `record` is the newest link of its chain.
    pub fn applied_rewinds(&self, record: &Record<Bundle>) -> u32 {
        let Some(checkpoint) = &record.value.checkpoint else { return 0 };
        if checkpoint.gang.is_some() { self.rewinds } else { checkpoint.rewinds }
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::{Checkpoint, key};

    use super::*;

    /// Each attempt has a letter for each rank: it has `s`aved, is `u`nchanged, is `e`mpty, or was lost (`-`).
    fn records(attempts: &[&str]) -> Vec<Record<Bundle>> {
        let mut all = Vec::new();
        for (id, ranks) in (1..).zip(attempts) {
            for (rank, letter) in ranks.chars().enumerate().filter(|(_, letter)| *letter != '-') {
                let gang =
                    Gang { id, ranks: ranks.len() as u32, resumed: 0, progress: letter == 's', empty: letter == 'e' };
                let checkpoint = Some(Checkpoint { gang: Some(gang), ..Checkpoint::default() });
                let value = Bundle { state: State::Sealed, checkpoint, ..Bundle::default() };
                all.push(Record { key: key("ns", &format!("job/{rank}/{id}")), value, revision: 1 });
            }
        }
        all
    }

    #[test]
    fn an_attempt_counts_if_a_rank_has_saved_and_none_with_files_was_lost() {
        for (attempts, unmatched) in [
            (&["ss", "su", "se"][..], &[][..]),
            (&["ss", "s-"], &[2]),
            (&["ss", "-s"], &[2]),
            (&["ss", "uu"], &[2]),
            (&["s-"], &[1]),
            (&["ee", "s-"], &[1, 2]),
            (&["se", "s-"], &[]),
            (&["se-"], &[]),
            (&["-se"], &[1]),
            (&["sue", "s-e"], &[2]),
        ] {
            assert_eq!(Vec::from_iter(Unmatched::among(&records(attempts)).attempts), unmatched, "{attempts:?}");
        }
    }

    #[test]
    fn a_set_of_copies_needs_every_rank() {
        let mut records = records(&["se", "s-", "se"]);
        records.iter_mut().for_each(|record| record.value.checkpoint.as_mut().unwrap().copy = 1);
        assert_eq!(Vec::from_iter(Unmatched::among(&records).attempts), [2]);
    }

    #[test]
    fn an_attempt_from_which_the_gang_has_resumed_survives_the_deletion_of_its_parts() {
        let mut records = records(&["-s", "s-"]);
        records[1].value.checkpoint.as_mut().unwrap().gang.as_mut().unwrap().resumed = 1;
        assert_eq!(Vec::from_iter(Unmatched::among(&records).attempts), [2]);
    }

    #[test]
    fn a_rank_that_is_lost_after_a_rewind_goes_back_as_far_as_its_peer() {
        // A retry went back from attempt 3 to 2. Rank 0 has since replaced its part of 3, or not yet.
        for third in ["-s", "ss"] {
            let mut records = records(&["ss", "ss", third, "s-"]);
            let rewound = records.last_mut().unwrap().value.checkpoint.as_mut().unwrap();
            (rewound.rewinds, rewound.gang.as_mut().unwrap().resumed) = (1, 2);
            let unmatched = Unmatched::among(&records);
            for (rank, ids) in [(0, [4, 2, 1]), (1, [3, 2, 1])] {
                let link = |id| records.iter().find(|it| it.key.ends_with(&format!("/{rank}/{id}"))).unwrap();
                let chain = ids.map(link);
                assert_eq!((unmatched.ahead(&chain), unmatched.applied_rewinds(chain[0])), (1, 1), "{third} {rank}");
            }
        }
    }
}
