//! Decides which results and checkpoints one index keeps. Pure.

use apiserver_core::model::bundle::{Bundle, Id, State, split_key};
use apiserver_core::storage::records::Record;

use super::gangs::{Unmatched, attempt_of};

/// The latest partial results that an index keeps.
const ATTEMPTS_KEPT: usize = 5;
const CHECKPOINTS_KEPT: usize = 3;

type Stored = Record<Bundle>;

/// What an index keeps, best first: its result and its partial results, or its latest checkpoint and the ancestors of that.
///
/// Attempts are ordered by their start, because a node that was lost can store its files late.
pub(super) fn kept<'a>(task: &'a [Stored], unmatched: &Unmatched) -> Vec<&'a Stored> {
    let mut sealed =
        Vec::from_iter(task.iter().filter(|record| record.value.state != State::Open && !record.value.is_collected()));
    sealed.sort_by_key(|Record { value, .. }| {
        let sequence = value.checkpoint.as_ref().map(|checkpoint| checkpoint.sequence);
        let started = value.pod_created.unwrap_or(value.time / 1000);
        std::cmp::Reverse((value.state == State::Counted, sequence, started, value.time))
    });
    let Some(&best) = sealed.first() else { return sealed };
    if best.value.checkpoint.is_some() {
        return kept_checkpoints(best, &sealed, unmatched);
    }
    // A series of early failures must not push out the attempt that got furthest.
    let largest = (0..sealed.len())
        .rev()
        .filter(|at| sealed[*at].value.state != State::Counted)
        .max_by_key(|at| sealed[*at].value.bytes);
    let count = ATTEMPTS_KEPT + usize::from(best.value.state == State::Counted);
    (0..sealed.len()).filter(|at| *at < count || Some(*at) == largest).map(|at| sealed[at]).collect()
}

/// The newest checkpoint and its parent. The third is the newest settled one if both may be torn, and otherwise the next ancestor.
///
/// The newest link of a rank may not count, so a rank keeps three, and also its part of the attempt that is settled.
fn kept_checkpoints<'a>(newest: &'a Stored, sealed: &[&'a Stored], unmatched: &Unmatched) -> Vec<&'a Stored> {
    let find = |id: &str| sealed.iter().copied().find(|record| split_key(&record.key).1 == id);
    let parent = |child: &&Stored| {
        unmatched.skipped_by(child).and_then(find).or_else(|| find(&child.value.checkpoint.as_ref()?.parent))
    };
    let mut chain: Vec<&Stored> = std::iter::successors(Some(newest), parent).take(CHECKPOINTS_KEPT).collect();
    if attempt_of(newest).is_some() {
        let settled = sealed.iter().find(|record| unmatched.is_settled_ancestor(record));
        chain.extend(settled.filter(|settled| position(settled, &chain).is_none()));
    } else if chain.iter().all(|link| link.value.is_unsettled())
        && let Some(settled) = newest.value.checkpoint.as_ref().and_then(|checkpoint| find(&checkpoint.settled))
    {
        chain.truncate(CHECKPOINTS_KEPT - 1);
        chain.push(settled);
    }
    chain
}

/// Whether a bundle is not sealed yet, or has the collected files of a copy that is not. A copy's are stored before it.
pub(super) fn is_unfinished(record: &Stored, kept: &[&Stored]) -> bool {
    let sequence = |record: &Stored| record.value.checkpoint.as_ref().map(|checkpoint| checkpoint.sequence);
    let is_ahead = kept.first().is_none_or(|newest| sequence(record) > sequence(newest));
    record.value.state == State::Open || (record.value.is_collected() && record.value.is_copy() && is_ahead)
}

/// The place of a record in [`kept`]. Collected files have that of their checkpoint.
pub(super) fn position(record: &Stored, kept: &[&Stored]) -> Option<usize> {
    let id = record.value.amends().map_or_else(|| Id::of_key(&record.key), Id::parse);
    kept.iter().position(|other| Id::of_key(&other.key) == id)
}

/// The latest collected files that amend the checkpoint with this ID.
pub(super) fn amendment<'a>(task: &'a [Stored], id: &str) -> Option<&'a Stored> {
    let all = task.iter().filter(|record| record.value.is_readable() && record.value.amends() == Some(id));
    all.max_by_key(|record| Id::of_key(&record.key).copy)
}

/// Whether the task has no use for a record any more.
pub(super) fn is_surplus(record: &Stored, task: &[Stored], kept: &[&Stored]) -> bool {
    let is_replaced = |id| amendment(task, id).is_some_and(|latest| latest.key != record.key);
    !is_unfinished(record, kept) && (position(record, kept).is_none() || record.value.amends().is_some_and(is_replaced))
}
