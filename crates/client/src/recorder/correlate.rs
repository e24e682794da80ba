//! Which events are written.
//!
//! If the same thing happens to the same object again within ten minutes, the Event that is there gets a higher count. One object
//! may cause 25 events of each type at once, and one more every five minutes after that. So a Job of 10,000 Pods has 25 `SuccessfulCreate`,
//! not 10,000. These are the limits of Kubernetes' own recorder.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use chrono::{DateTime, TimeDelta, Utc};
use pacing::{Rate, TokenBucket};

use super::EventDraft;

/// Within so long, the same event is a repetition.
const REPEAT_WITHIN: TimeDelta = TimeDelta::minutes(10);
/// The events of one object.
const RATE: Rate = Rate { per_second: 1.0 / 300.0, burst: 25.0 };
/// Beyond so many remembered events or objects, the old ones are dropped.
const REMEMBERED_MAX: usize = 4096;
/// Bytes of an object's name in the name of an event, which has at most 253 and ends with a dot and 16 digits.
const NAME_PREFIX_MAX: usize = 236;

#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// A new Event of this name.
    New(Arc<str>),
    /// It is written already, under this name.
    Repeated {
        name: Arc<str>,
        count: i32,
        first: DateTime<Utc>,
    },
    Drop,
}

#[derive(Clone, Hash, PartialEq, Eq)]
struct Sameness {
    object: String,
    field_path: String,
    warning: bool,
    reason: String,
    message: String,
}

struct Written {
    name: Arc<str>,
    count: i32,
    first: DateTime<Utc>,
    last: DateTime<Utc>,
}

#[derive(Default)]
pub(super) struct Correlator {
    written: HashMap<Sameness, Written>,
    buckets: HashMap<String, TokenBucket<SystemTime>>,
    /// Sets apart the names of events of one instant.
    sequence: u64,
}

impl Correlator {
    pub(super) fn judge(&mut self, draft: &EventDraft, now: DateTime<Utc>) -> Verdict {
        let object = object_id(draft);
        // The routine events of a large Job must not use up the budget for its warnings.
        if !self.buckets.entry(format!("{object}/{}", draft.warning)).or_default().take(RATE, 1.0, now.into()) {
            return Verdict::Drop;
        }
        let sameness = Sameness {
            object,
            field_path: draft.object.field_path.clone(),
            warning: draft.warning,
            reason: draft.reason.clone(),
            message: draft.message.clone(),
        };
        if let Some(written) = self.written.get_mut(&sameness)
            && now - written.last <= REPEAT_WITHIN
        {
            written.count += 1;
            written.last = now;
            return Verdict::Repeated { name: written.name.clone(), count: written.count, first: written.first };
        }
        self.sequence += 1;
        // As Kubernetes names them: the object's name and a time in hexadecimal, here with room for the sequence.
        let stamp = (now.timestamp_micros() as u64).wrapping_mul(1024) + self.sequence % 1024;
        let prefix = api::meta::cut(&draft.object.name, NAME_PREFIX_MAX).trim_end_matches(['.', '-']);
        let name: Arc<str> = format!("{prefix}.{stamp:x}").into();
        self.written.insert(sameness, Written { name: name.clone(), count: 1, first: now, last: now });
        Verdict::New(name)
    }

    /// These could not be written: if the same happens again, it is a new event.
    pub(super) fn forget(&mut self, names: &[Arc<str>]) {
        self.written.retain(|_, written| !names.contains(&written.name));
    }

    /// Drops what is old or too much. It looks at everything, so it is done once for many events.
    pub(super) fn prune(&mut self, now: DateTime<Utc>) {
        if self.written.len() > REMEMBERED_MAX {
            self.written.retain(|_, written| now - written.last <= REPEAT_WITHIN);
        }
        if self.written.len() > REMEMBERED_MAX * 2 {
            self.written.clear();
        }
        if self.buckets.len() > REMEMBERED_MAX {
            let (now, recent) = (now.into(), REPEAT_WITHIN.to_std().unwrap_or_default());
            self.buckets
                .retain(|_, bucket| bucket.idle(now) <= recent && bucket.available(RATE, now) < RATE.burst - 1.0);
        }
        if self.buckets.len() > REMEMBERED_MAX * 2 {
            self.buckets.clear();
        }
    }
}

fn object_id(draft: &EventDraft) -> String {
    let object = &draft.object;
    if object.uid.is_empty() {
        format!("{}/{}/{}", object.kind, object.namespace, object.name)
    } else {
        object.uid.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::core_v1::ObjectReference;

    fn draft(uid: &str, message: &str) -> EventDraft {
        let object = ObjectReference { name: "pi".into(), uid: uid.into(), ..Default::default() };
        EventDraft::normal(object, "SuccessfulCreate", message)
    }

    #[test]
    fn an_object_with_the_longest_name_gets_a_valid_event_name() {
        let mut draft = draft("u", "x");
        draft.object.name = format!("{}.{}", "a".repeat(NAME_PREFIX_MAX - 1), "b".repeat(17));
        let Verdict::New(name) = Correlator::default().judge(&draft, Utc::now()) else { panic!("it is new") };
        assert_eq!(api::names::dns_subdomain(&name), [""; 0]);
    }

    #[test]
    fn repetitions_are_counted_for_ten_minutes() {
        let (mut correlator, start) = (Correlator::default(), DateTime::UNIX_EPOCH);
        let Verdict::New(name) = correlator.judge(&draft("u", "a"), start) else { panic!("the first is new") };
        let later = start + TimeDelta::minutes(9);
        let again = correlator.judge(&draft("u", "a"), later);
        assert_eq!(again, Verdict::Repeated { name: name.clone(), count: 2, first: start });
        let other = correlator.judge(&draft("u", "b"), later);
        assert!(matches!(other, Verdict::New(other) if other != name));
        assert!(matches!(correlator.judge(&draft("u", "a"), later + TimeDelta::minutes(11)), Verdict::New(_)));
    }

    #[test]
    fn one_object_is_cut_and_others_are_heard() {
        let (mut correlator, start) = (Correlator::default(), DateTime::UNIX_EPOCH);
        let heard = (0..100).filter(|n| correlator.judge(&draft("u", &n.to_string()), start) != Verdict::Drop).count();
        assert_eq!(heard, 25);
        assert!(matches!(correlator.judge(&draft("v", "x"), start), Verdict::New(_)));
        let later = start + TimeDelta::seconds(301);
        assert!(matches!(correlator.judge(&draft("u", "x"), later), Verdict::New(_)));
        assert_eq!(correlator.judge(&draft("u", "y"), later), Verdict::Drop);
    }

    #[test]
    fn what_was_not_written_is_new_again() {
        let (mut correlator, start) = (Correlator::default(), DateTime::UNIX_EPOCH);
        let Verdict::New(name) = correlator.judge(&draft("u", "a"), start) else { panic!("the first is new") };
        correlator.forget(&[name]);
        assert!(matches!(correlator.judge(&draft("u", "a"), start), Verdict::New(_)));
    }
}
