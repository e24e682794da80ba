//! What expires, and what gives way.

use apiserver_core::model::bundle::{Checkpoint, Fallback, Gang};

use super::*;
use crate::files::kept::{amendment, is_surplus};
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

fn kept(task: &[Stored]) -> Vec<&Stored> {
    super::kept(task, &Unmatched::default())
}

/// The order of eviction of each record that can give way.
fn orders(records: &[Stored], uses: &Uses) -> Vec<Rank> {
    expendable(records, uses, None, NOW).into_iter().map(|(order, _)| order).collect()
}

fn due(records: &[Stored]) -> Vec<(&str, Action)> {
    expire(records, &uses(), Some(30 * DAY), NOW)
        .into_iter()
        .map(|(it, action)| (split_key(&it.key).1, action))
        .collect()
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

#[test]
fn age_alone_deletes_no_result_and_only_old_ones_that_nothing_needs_give_way() {
    let records = [
        stored("input/0/a", State::Counted, 90, None),
        stored("needed/0/a", State::Counted, 90, None),
        stored("old/0/a", State::Counted, 90, None),
        stored("old/1/failed", State::Sealed, 31, None),
        stored("young/0/a", State::Counted, 90, None),
        stored("young/1/a", State::Counted, 30, None),
    ];
    let mut uses = uses();
    uses.dependents.add_input("input");
    assert_eq!(expire(&records, &uses, None, NOW + 3650 * DAY), []);
    assert_eq!(expendable(&records, &uses, None, NOW), [(Rank::Old, &records[2]), (Rank::Old, &records[3])]);
    assert_eq!(expendable(&records, &uses, Some(365 * DAY), NOW), [(Rank::Partial, &records[3])]);
}

#[test]
fn an_orphan_stays_like_a_result() {
    let orphan = |id: &str, days: i64| {
        let mut record = stored(id, State::Sealed, days, Some(days));
        record.value.orphaned = true;
        record
    };
    let records = [orphan("old", 31), orphan("orphan-job/0/failed", 9), orphan("upload", 9)];
    assert_eq!(expire(&records, &uses(), None, NOW), []);
    assert_eq!(expendable(&records, &uses(), None, NOW), [(Rank::Old, &records[0])]);
}

fn pods(records: Vec<&Stored>) -> String {
    records.iter().filter_map(|record| Id::of_key(&record.key).pod_uid).collect()
}

#[test]
fn an_index_keeps_its_latest_attempts_and_its_largest_whenever_they_arrive() {
    let mut task = Vec::from_iter((0..9).map(|n| stored(&format!("job/0/{n}"), State::Sealed, n, None)));
    task.iter_mut().zip(0..).for_each(|(record, n)| record.value.pod_created = Some(n));
    assert_eq!(pods(kept(&task)), "87654");
    assert_eq!(orders(&task[7..], &uses()), [Rank::Earlier, Rank::Partial]);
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
        assert_eq!(pods(expendable(&task, &uses, None, NOW).into_iter().map(|it| it.1).collect()), expected);
    }
    assert_eq!(expire(&task, &Uses::default(), Some(DAY), NOW + 2 * DAY).len(), task.len());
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
    assert_eq!(orders(&records, &uses()), [Rank::Collected; 3]);
    let mut alone = records[..4].to_vec();
    alone.iter_mut().for_each(|record| record.value.checkpoint.as_mut().unwrap().gang = None);
    assert_eq!(orders(&alone, &uses()), [Rank::Ancestor, Rank::Ancestor, Rank::Collected]);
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
    numbers(
        expendable(records, uses, None, NOW)
            .into_iter()
            .filter(|(rank, _)| *rank != Rank::Current)
            .map(|(_, record)| record),
    )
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
    assert_eq!(orders(&task, &uses()), [Rank::Candidate; 3]);
    assert_eq!(evictable(&task, &Uses::default()), "123");
    let done = Succeeded { indexes: [0].into_iter().collect(), is_running: true };
    assert_eq!(evictable(&task, &Uses { succeeded: [("needed".to_owned(), done)].into(), ..uses() }), "123");
}

/// The link of `rank` in an attempt of a gang of two. Its ID ends with the attempt's number, as those in `ancestry` do: its
/// parent, its settled ancestor, and what it has skipped.
fn part(rank: u32, attempt: u32, ancestry: [u32; 3], progress: bool) -> Stored {
    let id = |attempt: u32| if attempt == 0 { String::new() } else { format!("needed/{rank}/{attempt}") };
    let [parent, settled, skipped] = ancestry.map(id);
    let gang = Some(Gang { id: attempt.into(), ranks: 2, resumed: ancestry[0].into(), progress, empty: false });
    let mut record = stored(&id(attempt), State::Sealed, 0, None);
    record.value.checkpoint =
        Some(Checkpoint { sequence: attempt, parent, settled, skipped, gang, ..Checkpoint::default() });
    record
}

fn chains(mut group: Vec<Stored>) -> Vec<String> {
    group.sort_by(|a, b| a.key.cmp(&b.key));
    let unmatched = Unmatched::among(&group);
    tasks(&group).map(|task| pods(super::kept(task, &unmatched))).collect()
}

#[test]
fn a_gang_keeps_a_skipped_checkpoint_until_all_ranks_have_a_later_one() {
    let before = [0, 1].map(|rank| [part(rank, 1, [0; 3], true), part(rank, 2, [1, 1, 0], true)]).concat();
    for (later, expected) in [
        (vec![part(0, 3, [1, 1, 2], false), part(1, 3, [1, 1, 2], false)], ["321", "321"]),
        (vec![part(1, 3, [1, 1, 2], true)], ["21", "321"]),
        (vec![part(0, 3, [1, 1, 2], true), part(1, 3, [1, 1, 2], false)], ["31", "31"]),
    ] {
        assert_eq!(chains([before.clone(), later].concat()), expected);
    }
}

#[test]
fn every_rank_keeps_the_attempt_that_is_settled_on_rank_0() {
    let of_rank_0 = (1..=5).map(|attempt| part(0, attempt, [attempt - 1, (attempt - 1).min(1), 0], true));
    let of_rank_1 = (1..=5).map(|attempt| part(1, attempt, [attempt - 1, attempt - 1, 0], false));
    assert_eq!(chains(of_rank_0.chain(of_rank_1).collect()), ["5431", "5431"]);
}

#[test]
fn the_checkpoints_of_every_rank_stay_while_rank_0_falls_back() {
    let mut group = [0, 1].map(|rank| [part(rank, 1, [0; 3], true), part(rank, 2, [1, 1, 0], true)]).concat();
    assert_eq!(orders(&group, &uses()), [Rank::Ancestor; 2]);
    group[1].value.fallback = Some(Fallback::default());
    assert_eq!(orders(&group, &uses()), [Rank::Candidate; 4]);
}

#[test]
fn the_last_set_of_a_gang_stays_while_another_rank_can_fail() {
    let mut set = [0, 1].map(|rank| part(rank, 1, [0; 3], true));
    set.iter_mut().for_each(|record| record.value.checkpoint.as_mut().unwrap().copy = 1);
    assert_eq!(orders(&set, &uses()), []);
    let peer = Succeeded { indexes: [1].into_iter().collect(), is_running: true };
    let uses = Uses { succeeded: [("needed".to_owned(), peer)].into(), ..uses() };
    assert_eq!(expendable(&set, &uses, None, NOW), [(Rank::Current, &set[0])]);
    set[0].value.fallback = Some(Fallback::default());
    assert_eq!(orders(&set, &uses), [Rank::Current, Rank::Candidate]);
}

#[test]
fn the_collected_files_of_a_copy_wait_for_it() {
    let mut task = copies("ss");
    task[1].value.checkpoint.as_mut().unwrap().is_collected = true;
    assert!(is_unfinished(&task[1], &kept(&task)));
    assert_eq!(due(&task), []);
}

#[test]
fn a_copy_keeps_only_its_latest_amendment_and_takes_that_with_it() {
    let mut task = copies("ssss");
    for (number, amended) in [(5, 1), (9, 4), (10, 4), (11, 4)] {
        let state = if number == 11 { State::Open } else { State::Sealed };
        let mut record = stored(&format!("needed/0/pod.{number}.collected"), state, 0, None);
        let amends = format!("needed/0/pod.{amended}");
        let origin =
            Checkpoint { sequence: amended, copy: number, is_collected: true, amends, ..Checkpoint::default() };
        record.value.checkpoint = Some(origin);
        task.push(record);
    }
    assert_eq!(numbers(amendment(&task, "needed/0/pod.4")), "10");
    assert_eq!(numbers(task.iter().filter(|record| is_surplus(record, &task, &kept(&task)))), "159");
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
    assert_eq!(orders(&records, &running), [Rank::Collected, Rank::Superseded]);
    assert_eq!(orders(&records, &Uses::default()), [Rank::Superseded; 2]);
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
        assert_eq!(expendable(&records, &uses(), None, NOW).first().map(|it| it.0), expected, "{id}");
    }
}
