//! Decides which bundles go, with time or to make room. Pure. Records are in key order, and times are Unix milliseconds.

use api::checkpoint::results_id_of;
use api::files::result_bundle;
use apiserver_core::model::bundle::{Bundle, Id, State, key, split_key};
use apiserver_core::storage::records::Record;
use serde::{Deserialize, Serialize};

use super::gangs::{Unmatched, attempt_of};
use super::uses::{Need, Uses};

const MINUTE: i64 = 60_000;
const DAY: i64 = 1440 * MINUTE;
/// How long an unsealed bundle can be resumed.
const OPEN_TIME: i64 = DAY;
/// How long an upload stays after nothing names it, unless the retention of results is shorter.
const UNUSED_TIME: i64 = 7 * DAY;
/// A new upload is spared for this long, so that its Job can be created.
const FRESH_TIME: i64 = 10 * MINUTE;
/// The same for one that is still being sent.
const SENDING_TIME: i64 = 60 * MINUTE;
/// The latest partial results that an index keeps.
const ATTEMPTS_KEPT: usize = 5;
const CHECKPOINTS_KEPT: usize = 3;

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
    /// The checkpoint before the current one, which a retry could choose.
    Ancestor,
    /// A partial result of an index that has a later one of at least its size.
    Earlier,
    Partial,
    /// The collected files of the current checkpoint.
    Collected,
    /// One of the checkpoints that a task tries after an early failure. It gives way only when that task has saved again.
    Candidate,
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

/// What an index keeps, best first: its result and its partial results, or its latest checkpoint and the ancestors of that.
///
/// Attempts are ordered by their start, because a node that was lost can store its files late.
pub(super) fn kept(task: &[Stored]) -> Vec<&Stored> {
    let mut sealed =
        Vec::from_iter(task.iter().filter(|record| record.value.state != State::Open && !record.value.is_collected()));
    sealed.sort_by_key(|Record { value, .. }| {
        let sequence = value.checkpoint.as_ref().map(|checkpoint| checkpoint.sequence);
        let started = value.pod_created.unwrap_or(value.time / 1000);
        std::cmp::Reverse((value.state == State::Counted, sequence, started, value.time))
    });
    let Some(&best) = sealed.first() else { return sealed };
    if best.value.checkpoint.is_some() {
        return kept_checkpoints(best, &sealed);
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
fn kept_checkpoints<'a>(newest: &'a Stored, sealed: &[&'a Stored]) -> Vec<&'a Stored> {
    let find = |id: &str| sealed.iter().copied().find(|record| split_key(&record.key).1 == id);
    let parent = |child: &&Stored| find(&child.value.checkpoint.as_ref()?.parent);
    let mut chain: Vec<&Stored> = std::iter::successors(Some(newest), parent).take(CHECKPOINTS_KEPT).collect();
    // The chains of a gang's ranks must stay aligned.
    if attempt_of(newest).is_none()
        && chain.iter().all(|link| link.value.is_unsettled())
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

/// Whether an attempt has failed right after resuming from the task's current checkpoint, which is at `start`.
fn is_falling_back(kept: &[&Stored], start: usize) -> bool {
    kept.get(start).is_some_and(|current| current.value.fallback.is_some())
}

fn is_newest_settled(kept: &[&Stored], start: usize, at: usize) -> bool {
    (start..kept.len()).find(|at| !kept[*at].value.is_unsettled()) == Some(at)
}

/// The place of a record in [`kept`]. Collected files have that of their checkpoint.
pub(super) fn position(record: &Stored, kept: &[&Stored]) -> Option<usize> {
    kept.iter().position(|other| Id::of_key(&other.key) == Id::of_key(&record.key))
}

fn may_be_counted(record: &Stored, uses: &Uses) -> bool {
    Kind::of(record) == Kind::Results
        && !record.value.partial
        && Id::of_key(&record.key).pod_uid.is_some_and(|uid| uses.uncounted.contains(uid))
}

/// What is due in one namespace.
pub(super) fn expire<'a>(records: &'a [Stored], uses: &Uses, retention: i64, now: i64) -> Vec<(&'a Stored, Action)> {
    let mut actions = Vec::new();
    for group in groups(records) {
        let id = Id::of_key(&group[0].key);
        let is_used = uses.users.contains_key(id.group);
        // A Job's results expire together, so that no download finds a part of them.
        let is_expired = !is_used && group.iter().all(|record| now - record.value.time > retention);
        for task in tasks(group) {
            let kept = kept(task);
            for record in task {
                let action = match record.value.state {
                    State::Open => (now - record.value.time > OPEN_TIME).then_some(Action::Delete),
                    _ if id.is_upload() => of_upload(&record.value, is_used, retention.min(UNUSED_TIME), now),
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

/// The bundles of one namespace that may be deleted to make room.
pub(super) fn expendable<'a>(records: &'a [Stored], uses: &Uses, now: i64) -> Vec<(Rank, &'a Stored)> {
    let mut found = Vec::new();
    for group in groups(records) {
        let unmatched = Unmatched::among(group);
        let is_input = uses.dependents.need(group);
        for task in tasks(group) {
            let kept = kept(task);
            let start = unmatched.ahead(&kept) + kept.first().map_or(0, |latest| rewound(latest, &unmatched, uses));
            let rank_of = |record| match rank(record, &kept, start, uses, now) {
                Some(Rank::Surplus) => Some(Rank::Surplus),
                _ if gives_way(record, task, &kept, is_input, uses) => Some(Rank::Released),
                _ if is_left_over(record, uses) => Some(Rank::Superseded),
                Some(Rank::Collected) if has_succeeded(record, records) => Some(Rank::Superseded),
                rank => rank,
            };
            found.extend(task.iter().filter_map(|record| Some((rank_of(record)?, record))));
        }
    }
    found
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
fn rank(record: &Stored, kept: &[&Stored], start: usize, uses: &Uses, now: i64) -> Option<Rank> {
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
        (Kind::Checkpoints, Some(_)) if need.is_some() && is_falling_back(kept, start) => {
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
mod tests {
    use apiserver_core::model::bundle::{Checkpoint, Fallback, Gang};

    use super::*;
    use crate::files::uses::{Succeeded, User};

    const NOW: i64 = 100 * DAY;

    fn stored(id: &str, state: State, days: i64, unused_days: Option<i64>) -> Stored {
        let value = Bundle {
            state,
            time: NOW - days * DAY,
            unused_since: unused_days.map(|days| NOW - days * DAY),
            ..Bundle::default()
        };
        Record { key: key("ns", id), value, revision: 1 }
    }

    fn uses() -> Uses {
        let user = |(id, need): (&str, Need)| (id.to_owned(), User { name: String::new(), need });
        let needs = [
            ("used", Need::Retry),
            ("used-again", Need::Run),
            ("needed", Need::Retry),
            ("ran", Need::Rerun(NOW + 1)),
            ("ran-before", Need::Rerun(NOW - 1)),
        ];
        Uses { users: needs.map(user).into(), uncounted: ["pending".to_owned()].into(), ..Uses::default() }
    }

    fn due(records: &[Stored]) -> Vec<(&str, Action)> {
        expire(records, &uses(), 30 * DAY, NOW).into_iter().map(|(it, action)| (split_key(&it.key).1, action)).collect()
    }

    #[test]
    fn an_upload_stays_while_it_is_named_and_seven_days_more() {
        let records = [
            stored("used", State::Sealed, 90, None),
            stored("used-again", State::Deleting, 90, Some(8)),
            stored("released", State::Sealed, 90, None),
            stored("recent", State::Sealed, 90, Some(7)),
            stored("old", State::Sealed, 90, Some(8)),
            stored("resumable", State::Open, 1, None),
            stored("abandoned", State::Open, 2, None),
        ];
        let expected = [
            ("used-again", Action::Mark(None)),
            ("released", Action::Mark(Some(NOW))),
            ("old", Action::Delete),
            ("abandoned", Action::Delete),
        ];
        assert_eq!(due(&records), expected);
    }

    #[test]
    fn results_expire_together_and_each_index_keeps_its_attempts() {
        let records = [
            stored("expired/0/a", State::Counted, 40, None),
            stored("expired/1/a", State::Counted, 31, None),
            stored("needed/0/a", State::Counted, 90, None),
            stored("retried/0/a", State::Counted, 40, None),
            stored("retried/0/late", State::Sealed, 1, None),
            stored("retried/1/first", State::Sealed, 3, None),
            stored("retried/1/pending", State::Sealed, 2, None),
            stored("retried/1/second", State::Sealed, 1, None),
        ];
        let expected = ["expired/0/a", "expired/1/a"];
        assert_eq!(due(&records), expected.map(|id| (id, Action::Delete)));
    }

    fn pods(records: Vec<&Stored>) -> String {
        records.iter().filter_map(|record| Id::of_key(&record.key).pod_uid).collect()
    }

    #[test]
    fn an_index_keeps_its_latest_attempts_and_its_largest_whenever_they_arrive() {
        let mut task = Vec::from_iter((0..9).map(|n| stored(&format!("job/0/{n}"), State::Sealed, n, None)));
        task.iter_mut().zip(0..).for_each(|(record, n)| record.value.pod_created = Some(n));
        assert_eq!(pods(kept(&task)), "87654");
        let ranks = Vec::from_iter(expendable(&task[7..], &uses(), NOW).into_iter().map(|it| it.0));
        assert_eq!(ranks, [Rank::Earlier, Rank::Partial]);
        (task[1].value.bytes, task[7].value.state) = (1, State::Counted);
        assert_eq!(pods(kept(&task)), "7865431");
        assert_eq!(due(&task), ["job/0/0", "job/0/2"].map(|id| (id, Action::Delete)));
    }

    #[test]
    fn checkpoints_form_a_chain_whose_head_is_never_evicted() {
        // A retry went back from c to b. The node of x was lost, and stored it last.
        let history = [("a", 1, ""), ("b", 2, "a"), ("c", 3, "b"), ("d", 4, "b"), ("e", 5, "d"), ("x", 2, "a")];
        let task = history.map(|(pod, sequence, parent)| {
            let mut record = stored(&format!("needed/0/{pod}"), State::Sealed, (pod != "x").into(), None);
            let parent = format!("needed/0/{parent}");
            record.value.checkpoint = Some(Checkpoint { sequence, parent, ..Checkpoint::default() });
            record
        });
        assert_eq!(pods(kept(&task)), "edb");
        let rewound = Uses { rewinds: [("needed".to_owned(), 1)].into(), ..uses() };
        for (uses, expected) in [(uses(), "abcdx"), (Uses::default(), "abcdx"), (rewound, "abcx")] {
            assert_eq!(pods(expendable(&task, &uses, NOW).into_iter().map(|it| it.1).collect()), expected);
        }
        assert_eq!(expire(&task, &Uses::default(), DAY, NOW + 2 * DAY).len(), task.len());
    }

    #[test]
    fn collected_files_stay_with_their_checkpoint_and_a_gang_keeps_what_it_restarts_from() {
        let mut records = Vec::new();
        for (rank, pod, sequence, parent) in [(0, "a", 1, ""), (0, "b", 2, "a"), (1, "x", 1, "")] {
            for suffix in ["", ".collected"] {
                let mut record = stored(&format!("needed/{rank}/{pod}{suffix}"), State::Sealed, 0, None);
                let gang = Gang { id: sequence.into(), ranks: 2, progress: true, ..Gang::default() };
                record.value.checkpoint = Some(Checkpoint {
                    sequence,
                    parent: format!("needed/{rank}/{parent}"),
                    gang: Some(gang),
                    is_collected: !suffix.is_empty(),
                    ..Checkpoint::default()
                });
                records.push(record);
            }
        }
        assert_eq!(pods(kept(&records[..4])), "ba");
        assert_eq!(due(&records), []);
        let ranks = |records| Vec::from_iter(expendable(records, &uses(), NOW).into_iter().map(|found| found.0));
        assert_eq!(ranks(&records), [Rank::Collected; 3]);
        let mut alone = records[..4].to_vec();
        alone.iter_mut().for_each(|record| record.value.checkpoint.as_mut().unwrap().gang = None);
        assert_eq!(ranks(&alone), [Rank::Ancestor, Rank::Ancestor, Rank::Collected]);
        assert_eq!(due(&alone[1..]), [("needed/0/a.collected", Action::Delete)]);
    }

    /// One letter for each copy of a running task: it is `s`ettled or `u`nsettled.
    fn copies(letters: &str) -> Vec<Stored> {
        let id = |copy: u32| format!("needed/0/pod.{copy}");
        let mut settled = String::new();
        let record = |(copy, letter): (u32, char)| {
            let mut record = stored(&id(copy), State::Sealed, 0, None);
            let unsettled = letter == 'u';
            let origin = Checkpoint { sequence: copy, copy, parent: id(copy - 1), unsettled, ..Checkpoint::default() };
            record.value.checkpoint = Some(Checkpoint { settled: settled.clone(), ..origin });
            if !unsettled {
                settled = id(copy);
            }
            record
        };
        (1..).zip(letters.chars()).map(record).collect()
    }

    fn numbers<'a>(records: impl IntoIterator<Item = &'a Stored>) -> String {
        records.into_iter().map(|record| Id::of_key(&record.key).copy.to_string()).collect()
    }

    fn evictable(records: &[Stored], uses: &Uses) -> String {
        numbers(expendable(records, uses, NOW).into_iter().map(|(_, record)| record))
    }

    #[test]
    fn a_copy_that_may_be_torn_never_displaces_the_newest_settled_one() {
        for (letters, expected_kept, expected_evictable) in
            [("ssss", "432", "123"), ("sssu", "432", "12"), ("ssuuu", "542", "134"), ("uuuu", "432", "123")]
        {
            let task = copies(letters);
            assert_eq!([numbers(kept(&task)), evictable(&task, &uses())], [expected_kept, expected_evictable]);
        }
    }

    #[test]
    fn copies_stay_during_a_fallback_and_give_way_after_a_success() {
        let mut task = copies("sss");
        task[2].value.fallback = Some(Fallback::default());
        assert!(expendable(&task, &uses(), NOW).iter().map(|(rank, _)| *rank).eq([Rank::Candidate; 3]));
        assert_eq!(evictable(&task, &Uses::default()), "123");
        let done = Succeeded { indexes: [0].into_iter().collect(), is_running: true };
        assert_eq!(evictable(&task, &Uses { succeeded: [("needed".to_owned(), done)].into(), ..uses() }), "123");
    }

    #[test]
    fn the_collected_files_of_a_copy_wait_for_it() {
        let mut task = copies("ss");
        task[1].value.checkpoint.as_mut().unwrap().is_collected = true;
        assert!(is_unfinished(&task[1], &kept(&task)));
        assert_eq!(due(&task), []);
    }

    #[test]
    fn collected_files_give_way_once_no_attempt_needs_them() {
        let mut records = vec![stored(&result_bundle("job", Some(1), "b"), State::Counted, 0, None)];
        for (index, suffix) in [(0, ""), (0, ".collected"), (1, ""), (1, ".collected")] {
            let mut record = stored(&format!("job-checkpoint/{index}/a{suffix}"), State::Sealed, 0, None);
            record.value.checkpoint = Some(Checkpoint { is_collected: !suffix.is_empty(), ..Checkpoint::default() });
            records.push(record);
        }
        records.sort_by(|a, b| a.key.cmp(&b.key));
        let user = User { name: String::new(), need: Need::Run };
        let running = Uses { users: [("job-checkpoint".to_owned(), user)].into(), ..Uses::default() };
        let ranks = |uses| Vec::from_iter(expendable(&records, uses, NOW).into_iter().map(|found| found.0));
        assert_eq!(ranks(&running), [Rank::Collected, Rank::Superseded]);
        assert_eq!(ranks(&Uses::default()), [Rank::Superseded; 2]);
    }

    #[test]
    fn only_partial_results_and_unused_uploads_make_room() {
        for (id, state, days, expected) in [
            ("job/0/a", State::Counted, 9, None),
            ("job/0/pending", State::Sealed, 9, None),
            ("job/0/pending", State::Open, 9, None),
            ("job/0/failed", State::Open, 0, None),
            ("job/0/failed", State::Sealed, 0, Some(Rank::Partial)),
            ("used", State::Sealed, 9, None),
            ("fresh", State::Sealed, 0, Some(Rank::Fresh)),
            ("ran", State::Sealed, 0, Some(Rank::OldCode)),
            ("ran-before", State::Sealed, 0, Some(Rank::Fresh)),
            ("sending", State::Open, 0, None),
            ("unused", State::Sealed, 1, Some(Rank::Unused)),
        ] {
            let records = [stored(id, state, days, None)];
            assert_eq!(expendable(&records, &uses(), NOW).first().map(|it| it.0), expected, "{id}");
        }
    }
}
