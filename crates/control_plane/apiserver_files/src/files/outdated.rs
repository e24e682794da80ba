//! Decides whether a task goes back from a copy whose latest amendment never arrived. Pure.
//!
//! The task wrote that output after its save, so it would not write it again after resuming there. From the checkpoint before, it
//! does. If that one is no longer kept, the copy is worth more than the output, and the task's results get a warning.

use apiserver_core::model::bundle::{Bundle, Id};
use apiserver_core::storage::records::Record;

use super::gangs::{Unmatched, attempt_of};

type Stored = Record<Bundle>;

/// How many links the next attempt skips at the start of the chain that its task keeps.
///
/// `records`: those of the task, or for a rank those of its whole gang, so that all ranks skip the same sets.
/// `has_ended`: whether the Pod of a record can no longer finish its amendment.
pub(super) fn ahead(
    kept: &[&Stored],
    unmatched: &Unmatched,
    records: &[Stored],
    has_ended: impl Fn(&Stored) -> bool,
) -> usize {
    let first = unmatched.ahead(kept);
    let chain = &kept[first..];
    let lacks_output = |part: &Stored| part.value.unsealed_amendment > 0 && has_ended(part);
    let is_outdated = |link: &Stored| link.value.is_copy() && parts(link, records).into_iter().any(lacks_output);
    let count = chain.iter().take_while(|link| is_outdated(link)).count();
    let Some(oldest) = chain[..count].last() else { return first };
    let can_go_back = match chain.get(count) {
        Some(earlier) => !unmatched.contains(earlier) && can_replace(earlier, chain[0], records),
        None => oldest.value.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.parent.is_empty()),
    };
    if can_go_back { first + count } else { first }
}

/// The link itself, or each rank's part of its attempt.
fn parts<'a>(link: &Stored, records: &'a [Stored]) -> Vec<&'a Stored> {
    let is_part = |record: &&Stored| match attempt_of(link) {
        Some(gang) => attempt_of(record).is_some_and(|other| other.id == gang.id) && !record.value.is_collected(),
        None => record.key == link.key,
    };
    records.iter().filter(is_part).collect()
}

fn can_replace(earlier: &Stored, outdated: &Stored, records: &[Stored]) -> bool {
    if attempt_of(earlier).is_none() {
        return earlier.value.is_readable() && has_collected_files(earlier, records);
    }
    // Collected files can be evicted between the starts of two ranks, so they must not decide for a gang.
    let rank = |record: &Stored| Id::of_key(&record.key).index;
    let available = parts(earlier, records);
    parts(outdated, records).into_iter().all(|part| {
        attempt_of(part).is_some_and(|gang| gang.empty)
            || available.iter().any(|other| rank(other) == rank(part) && other.value.is_readable())
    })
}

fn has_collected_files(link: &Stored, records: &[Stored]) -> bool {
    let id = Id::of_key(&link.key);
    let collected = link.value.checkpoint.as_ref().and_then(|checkpoint| checkpoint.collected.as_ref());
    let is_own = |record: &Stored| record.value.amends().map_or_else(|| Id::of_key(&record.key), Id::parse) == id;
    collected.is_none_or(|collected| collected.digest.is_empty())
        || records.iter().any(|record| record.value.is_collected() && record.value.is_readable() && is_own(record))
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::{Checkpoint, Collected, Gang, State, key};

    use super::super::kept::kept;
    use super::*;

    /// Each rank has a letter for each copy, oldest first: it is `w`hole, `o`utdated, without its `c`ollected files, or gone (`-`).
    fn records(ranks: &[&str]) -> Vec<Stored> {
        let mut all = Vec::new();
        for (rank, copies) in ranks.iter().enumerate() {
            let id = |copy: u32| format!("job/{rank}/pod.{copy}");
            for (copy, letter) in (1_u32..).zip(copies.chars()).filter(|(_, letter)| *letter != '-') {
                let gang = Gang { id: copy.into(), ranks: ranks.len() as u32, progress: true, ..Gang::default() };
                let checkpoint = Checkpoint {
                    sequence: copy,
                    copy,
                    parent: if copy == 1 { String::new() } else { id(copy - 1) },
                    gang: (ranks.len() > 1).then_some(gang),
                    collected: (letter == 'c').then(|| Collected { digest: "evicted".into(), ..Collected::default() }),
                    ..Checkpoint::default()
                };
                let value = Bundle {
                    state: State::Sealed,
                    checkpoint: Some(checkpoint),
                    unsealed_amendment: u32::from(letter == 'o'),
                    ..Bundle::default()
                };
                all.push(Record { key: key("ns", &id(copy)), value, revision: 1 });
            }
        }
        all
    }

    /// For each rank.
    fn skipped(ranks: &[&str], has_ended: bool) -> Vec<usize> {
        let records = records(ranks);
        let unmatched = Unmatched::among(&records);
        let tasks = records.chunk_by(|a, b| Id::of_key(&a.key).index == Id::of_key(&b.key).index);
        tasks.map(|task| ahead(&kept(task, &unmatched), &unmatched, &records, |_| has_ended)).collect()
    }

    #[test]
    fn a_task_goes_back_to_where_it_writes_its_missing_output_again() {
        for (copies, expected) in [("ww", 0), ("wo", 1), ("ow", 0), ("woo", 2), ("o", 1), ("-o", 0), ("co", 0)] {
            assert_eq!(skipped(&[copies], true), [expected], "{copies}");
        }
        assert_eq!(skipped(&["wo"], false), [0], "the amendment may still arrive");
    }

    #[test]
    fn a_gang_goes_back_as_one_or_not_at_all() {
        for (ranks, expected) in [(["ww", "wo"], 1), (["wo", "cw"], 1), (["w", "o"], 1), (["wo", "-w"], 0)] {
            assert_eq!(skipped(&ranks, true), [expected; 2], "{ranks:?}");
        }
    }
}
