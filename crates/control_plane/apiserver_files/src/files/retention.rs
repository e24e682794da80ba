//! Decides which bundles go, with time or to make room. Pure. Records are in key order, and times are Unix milliseconds.

use apiserver_core::model::bundle::{Bundle, Id, State};
use apiserver_core::storage::records::Record;

use super::uses::Uses;

const MINUTE: i64 = 60_000;
const DAY: i64 = 1440 * MINUTE;
/// How long an unsealed bundle can be resumed.
const OPEN_TIME: i64 = DAY;
/// How long an upload stays after nothing names it, unless the retention of results is shorter.
const UNUSED_TIME: i64 = 7 * DAY;
/// A new upload is never evicted before this, so that its Job can be created.
const FRESH_TIME: i64 = 10 * MINUTE;
/// The same for one that is still being sent.
const SENDING_TIME: i64 = 60 * MINUTE;

type Stored = Record<Bundle>;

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

/// The result of an index, or else its latest partial result.
pub(super) fn best(task: &[Stored]) -> Option<&Stored> {
    let sealed = task.iter().filter(|record| record.value.state != State::Open);
    sealed.max_by_key(|record| (record.value.state == State::Counted, record.value.time))
}

fn may_be_counted(record: &Stored, uses: &Uses) -> bool {
    !record.value.partial && Id::of_key(&record.key).pod_uid.is_some_and(|uid| uses.uncounted.contains(uid))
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
            let best = best(task);
            for record in task {
                let action = match record.value.state {
                    State::Open => (now - record.value.time > OPEN_TIME).then_some(Action::Delete),
                    _ if id.is_upload() => of_upload(&record.value, is_used, retention.min(UNUSED_TIME), now),
                    _ if may_be_counted(record, uses) => None,
                    _ => (is_expired || best != Some(record)).then_some(Action::Delete),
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

/// Whether a bundle may be deleted to make room: a partial result, or an upload that nothing names.
pub(super) fn is_expendable(record: &Stored, uses: &Uses, now: i64) -> bool {
    let (id, age) = (Id::of_key(&record.key), now - record.value.time);
    match record.value.state {
        State::Counted => false,
        _ if !id.is_upload() => !may_be_counted(record, uses),
        State::Open => age > SENDING_TIME,
        _ => age > FRESH_TIME && !uses.users.contains_key(id.group),
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::{key, split_key};

    use super::*;
    use crate::files::uses::User;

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
        let user = |id: &str| (id.to_owned(), User { name: String::new(), is_finished: true });
        Uses { users: ["used", "used-again", "needed"].map(user).into(), uncounted: ["pending".to_owned()].into() }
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
    fn results_expire_together_and_each_index_keeps_its_best() {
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
        let expected = ["expired/0/a", "expired/1/a", "retried/0/late", "retried/1/first"];
        assert_eq!(due(&records), expected.map(|id| (id, Action::Delete)));
    }

    #[test]
    fn only_partial_results_and_unused_uploads_make_room() {
        for (id, state, days, expected) in [
            ("job/0/a", State::Counted, 9, false),
            ("job/0/pending", State::Sealed, 9, false),
            ("job/0/pending", State::Open, 9, false),
            ("job/0/failed", State::Sealed, 0, true),
            ("used", State::Sealed, 9, false),
            ("fresh", State::Sealed, 0, false),
            ("sending", State::Open, 0, false),
            ("unused", State::Sealed, 1, true),
        ] {
            assert_eq!(is_expendable(&stored(id, state, days, None), &uses(), NOW), expected, "{id}");
        }
    }
}
