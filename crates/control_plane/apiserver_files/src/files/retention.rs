//! Decides which bundles go, with time or to make room. Pure. Records are in key order, and times are Unix milliseconds.

use api::checkpoint::results_id_of;
use api::files::result_bundle;
use apiserver_core::model::bundle::{Bundle, Id, State, key, split_key};
use apiserver_core::storage::records::Record;
use serde::{Deserialize, Serialize};

use super::gangs::{Unmatched, attempt_of};
use super::kept::{is_unfinished, kept, position};
use super::outdated;
use super::uses::{Need, Uses};

const MINUTE: i64 = 60_000;
const DAY: i64 = 1440 * MINUTE;
/// How long an unsealed bundle can be resumed.
const OPEN_TIME: i64 = DAY;
/// No result is evicted for this long, unless it is released.
pub(super) const GUARANTEED_TIME: i64 = 30 * DAY;
/// How long an upload stays after nothing names it, unless the retention of results is shorter.
const UNUSED_TIME: i64 = 7 * DAY;
/// A new upload is spared for this long, so that its Job can be created.
const FRESH_TIME: i64 = 10 * MINUTE;
/// The same for one that is still being sent.
const SENDING_TIME: i64 = 60 * MINUTE;

type Stored = Record<Bundle>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    Upload,
    Results,
    Checkpoints,
}

impl Kind {
    pub const ALL: [Kind; 3] = [Kind::Upload, Kind::Results, Kind::Checkpoints];

    pub fn of(record: &Stored) -> Kind {
        match record.value.checkpoint {
            Some(_) => Kind::Checkpoints,
            None if Id::of_key(&record.key).is_upload() => Kind::Upload,
            None => Kind::Results,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Kind::Upload => "Upload",
            Kind::Results => "Results",
            Kind::Checkpoints => "Checkpoints",
        }
    }
}

/// Why a bundle may be deleted to make room, in the order of eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// An upload that nothing names, or an abandoned transfer.
    Unused,
    /// An upload that only successful, deleted Jobs name.
    OldCode,
    /// An attempt beyond those that are kept.
    Surplus,
    /// A bundle of a task whose result a client has received. It comes before `Fresh`, for which requests would wait.
    Released,
    /// An upload whose Job may be about to be created.
    Fresh,
    /// A partial result of an index that has succeeded, or a checkpoint that a retry is unlikely to choose.
    Superseded,
    /// A bundle of a Job that has stored nothing for [`GUARANTEED_TIME`], and that no other work needs.
    Old,
    /// The checkpoint before the current one, which a retry could choose.
    Ancestor,
    /// A partial result of an index that has a later one of at least its size.
    Earlier,
    Partial,
    /// The collected files of the current checkpoint.
    Collected,
    /// One of the checkpoints that a task tries after an early failure. It gives way only when that task has saved again.
    Candidate,
    /// A copy from which its task would resume. It must not keep out what that task leaves when it exits.
    Current,
}

impl Rank {
    /// Whether it gives way to anything that needs its space, at once.
    pub fn is_unneeded(self) -> bool {
        self <= Rank::Old && self != Rank::Fresh
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Delete,
    /// Sets `unused_since` of an upload, and ends a deletion that was interrupted.
    Mark(Option<i64>),
}

/// Each upload alone, and the results of each Job together.
pub(super) fn groups(records: &[Stored]) -> impl Iterator<Item = &[Stored]> {
    records.chunk_by(|a, b| Id::of_key(&a.key).group == Id::of_key(&b.key).group)
}

/// The bundles of each index of one Job.
fn tasks(group: &[Stored]) -> impl Iterator<Item = &[Stored]> {
    group.chunk_by(|a, b| Id::of_key(&a.key).index == Id::of_key(&b.key).index)
}

/// Whether an attempt has failed right after resuming from the task's current checkpoint, which is at `start`.
fn is_falling_back(kept: &[&Stored], start: usize) -> bool {
    kept.get(start).is_some_and(|current| current.value.fallback.is_some())
}

fn is_newest_settled(kept: &[&Stored], start: usize, at: usize) -> bool {
    (start..kept.len()).find(|at| !kept[*at].value.is_unsettled()) == Some(at)
}

fn may_be_counted(record: &Stored, uses: &Uses) -> bool {
    Kind::of(record) == Kind::Results
        && !record.value.partial
        && Id::of_key(&record.key).pod_uid.is_some_and(|uid| uses.uncounted.contains(uid))
}

/// Whether nothing needs a Job's results, and all are older than `age`. They go together, so that no download finds a part.
fn is_idle(group: &[Stored], uses: &Uses, age: i64, now: i64) -> bool {
    !uses.users.contains_key(Id::of_key(&group[0].key).group)
        && group.iter().all(|record| now - record.value.time > age)
}

/// What is due in one namespace. Without a `retention`, no result expires.
pub(super) fn expire<'a>(
    records: &'a [Stored],
    uses: &Uses,
    retention: Option<i64>,
    now: i64,
) -> Vec<(&'a Stored, Action)> {
    let unused_time = retention.map_or(UNUSED_TIME, |retention| retention.min(UNUSED_TIME));
    let mut actions = Vec::new();
    for group in groups(records) {
        let id = Id::of_key(&group[0].key);
        let is_used = uses.users.contains_key(id.group);
        let is_expired = retention.is_some_and(|retention| is_idle(group, uses, retention, now));
        let unmatched = Unmatched::among(group);
        for task in tasks(group) {
            let kept = kept(task, &unmatched);
            for record in task {
                let action = match record.value.state {
                    State::Open => (now - record.value.time > OPEN_TIME).then_some(Action::Delete),
                    _ if id.is_upload() && !record.value.orphaned => {
                        of_upload(&record.value, is_used, unused_time, now)
                    }
                    _ if id.is_upload() && is_used => of_upload(&record.value, is_used, unused_time, now),
                    _ if may_be_counted(record, uses) || (!is_expired && is_unfinished(record, &kept)) => None,
                    _ => (is_expired || position(record, &kept).is_none()).then_some(Action::Delete),
                };
                actions.extend(action.map(|action| (record, action)));
            }
        }
    }
    actions
}

fn of_upload(upload: &Bundle, is_used: bool, unused_time: i64, now: i64) -> Option<Action> {
    match (is_used, upload.state, upload.unused_since) {
        (true, State::Sealed, None) => None,
        (true, ..) => Some(Action::Mark(None)),
        (false, State::Deleting, _) => Some(Action::Delete),
        (false, _, None) => Some(Action::Mark(Some(now))),
        (false, _, Some(since)) => (now - since > unused_time).then_some(Action::Delete),
    }
}

/// The bundles of one namespace that may be deleted to make room. A `retention` is a promise to keep results for that long.
pub(super) fn expendable<'a>(
    records: &'a [Stored],
    uses: &Uses,
    retention: Option<i64>,
    now: i64,
) -> Vec<(Rank, &'a Stored)> {
    let mut found = Vec::new();
    for group in groups(records) {
        let unmatched = Unmatched::among(group);
        let is_input = uses.dependents.need(group);
        // Nobody may have seen yet that they exist.
        let is_orphan = group.iter().all(|record| record.value.orphaned)
            && !uses.users.contains_key(Id::of_key(&group[0].key).group);
        let is_old = (Kind::of(&group[0]) != Kind::Upload || is_orphan)
            && !is_input
            && is_idle(group, uses, retention.unwrap_or(GUARANTEED_TIME), now);
        let mut falls_back = false;
        for task in tasks(group) {
            let kept = kept(task, &unmatched);
            let is_rank = task.iter().any(|record| attempt_of(record).is_some());
            let skipped = outdated::ahead(&kept, &unmatched, if is_rank { group } else { task }, |_| true);
            let start = skipped + kept.first().map_or(0, |latest| rewound(latest, &unmatched, uses));
            // The failures of a gang are counted on rank 0, which comes first.
            falls_back = is_falling_back(&kept, start) || (falls_back && is_rank);
            let rank_of = |record| match rank(record, &kept, start, falls_back, uses, now) {
                Some(Rank::Surplus) => Some(Rank::Surplus),
                _ if gives_way(record, task, &kept, is_input, uses) => Some(Rank::Released),
                _ if is_left_over(record, uses) => Some(Rank::Superseded),
                Some(Rank::Collected) if has_succeeded(record, records) => Some(Rank::Superseded),
                Some(Rank::Candidate) if attempt_of(record).is_some() && have_peers_succeeded(record, uses) => {
                    Some(Rank::Current)
                }
                None if record.value.is_copy() && record.value.state != State::Open => {
                    have_peers_succeeded(record, uses).then_some(Rank::Current)
                }
                rank => rank,
            };
            for record in task {
                let by_age = (is_old && !may_be_counted(record, uses)).then_some(Rank::Old);
                found.extend(
                    rank_of(record).filter(|_| !is_orphan).into_iter().chain(by_age).min().map(|rank| (rank, record)),
                );
            }
        }
    }
    found
}

/// Whether no other rank can fail any more, and take the record's task back to its checkpoint. It holds outside a gang.
fn have_peers_succeeded(record: &Stored, uses: &Uses) -> bool {
    let id = Id::of_key(&record.key);
    let ranks = attempt_of(record).map_or(0, |gang| gang.ranks);
    (0..ranks).map(Some).all(|rank| rank == id.index || uses.has_succeeded(id.group, rank))
}

/// Whether it is a copy that no attempt will resume from. Every task that runs for long enough leaves some when it succeeds.
fn is_left_over(record: &Stored, uses: &Uses) -> bool {
    let id = Id::of_key(&record.key);
    let has_succeeded = attempt_of(record).is_none() && uses.has_succeeded(id.group, id.index);
    record.value.is_copy() && (has_succeeded || !uses.users.contains_key(id.group))
}

/// Whether a bundle is released, and nothing needs it. Its own Job does not, because a retry only inherits the success.
///
/// `is_input`: a dependent needs the results of that Job.
fn gives_way(record: &Stored, task: &[Stored], kept: &[&Stored], is_input: bool, uses: &Uses) -> bool {
    if !record.value.released {
        return false;
    }
    if record.value.state == State::Counted && position(record, kept) == Some(0) {
        // The result of an earlier attempt would take its place.
        let results = task.iter().filter(|other| other.value.state == State::Counted).count();
        return !is_input && results == 1;
    }
    // A rank that has succeeded runs again with its gang.
    let may_resume = attempt_of(record).is_some() && uses.users.contains_key(Id::of_key(&record.key).group);
    !may_resume && !may_be_counted(record, uses)
}

/// How far the next attempt goes back in the chain: one link for each rewind since `latest` was stored.
fn rewound(latest: &Stored, unmatched: &Unmatched, uses: &Uses) -> usize {
    let rewinds = uses.rewinds.get(Id::of_key(&latest.key).group).copied().unwrap_or_default();
    rewinds.saturating_sub(unmatched.applied_rewinds(latest)) as usize
}

/// Whether the task of a checkpoint has a result, and will not run again as a rank does.
fn has_succeeded(checkpoint: &Stored, records: &[Stored]) -> bool {
    let (namespace_uid, id) = (split_key(&checkpoint.key).0, Id::of_key(&checkpoint.key));
    let task = key(namespace_uid, &result_bundle(results_id_of(id.group), id.index, ""));
    let first = records.partition_point(|record| record.key < task);
    let mut results = records[first..].iter().take_while(|record| record.key.starts_with(&task));
    attempt_of(checkpoint).is_none() && results.any(|record| record.value.state == State::Counted)
}

/// `start`: the place in `kept` of the checkpoint with which the next attempt would start.
fn rank(record: &Stored, kept: &[&Stored], start: usize, falls_back: bool, uses: &Uses, now: i64) -> Option<Rank> {
    let Bundle { state, time, bytes, .. } = record.value;
    let need = uses.users.get(Id::of_key(&record.key).group).map(|user| user.need);
    match (Kind::of(record), position(record, kept)) {
        // A rank that has run again with its gang has a later result.
        (_, Some(0)) if state == State::Counted => None,
        _ if may_be_counted(record, uses) => None,
        _ if state == State::Open => (now - time > SENDING_TIME).then_some(Rank::Unused),
        (Kind::Upload, _) => match need {
            Some(Need::Retry | Need::Run) => None,
            Some(Need::Rerun(end)) if end > time || now - time > FRESH_TIME => Some(Rank::OldCode),
            None if now - time > FRESH_TIME => Some(Rank::Unused),
            _ => Some(Rank::Fresh),
        },
        (_, None) if is_unfinished(record, kept) => Some(Rank::Collected),
        (_, None) => Some(Rank::Surplus),
        (Kind::Checkpoints, Some(_)) if need.is_some() && falls_back => {
            Some(if record.value.is_collected() { Rank::Collected } else { Rank::Candidate })
        }
        (Kind::Checkpoints, Some(at)) if at > start && need.is_some() && is_newest_settled(kept, start, at) => {
            record.value.is_collected().then_some(Rank::Collected)
        }
        (Kind::Checkpoints, Some(at)) => match at.saturating_sub(start) {
            0 if !record.value.is_collected() => None,
            0 if need.is_some() => Some(Rank::Collected),
            1 if need.is_some() => Some(Rank::Ancestor),
            _ => Some(Rank::Superseded),
        },
        (Kind::Results, _) if kept[0].value.state == State::Counted => Some(Rank::Superseded),
        (Kind::Results, Some(at)) if kept[..at].iter().any(|later| later.value.bytes >= bytes) => Some(Rank::Earlier),
        (Kind::Results, _) => Some(Rank::Partial),
    }
}

#[cfg(test)]
#[path = "retention_tests.rs"]
mod tests;
