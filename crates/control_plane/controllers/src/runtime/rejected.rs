//! Keeps one rejected write from blocking the other writes of its Plan.
//!
//! A Plan is one atomic group, so the API rejects all of it if it rejects one write. The driver records which write that was
//! and reconciles the key again at once. The controller then plans without that write until its back-off ends:
//!
//! ```text
//!  Plan { Job status, release a, release b }   rejected at "release a"
//!  Plan { Job status, release b }              committed; the status counts b only
//!  Plan { Job status, release a }              after 250 ms, 500 ms, 1 s ... 60 s, until it is accepted
//! ```
//!
//! The controller leaves the write out, not the driver, because only the controller knows what else depends on it.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::kind::KindInfo;
use api::meta::key_of;
use client::{GroupResult, Write};
use pacing::Backoff;
use tokio::time::Instant;

use crate::cache::object_view::ObjectView;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));
/// A conflict normally ends when the informers catch up. A write that conflicts more often than this in a row is treated as
/// rejected: for example, the name of a new object is taken.
const CONFLICTS_MAX: u32 = 7;
/// After this many rejections in a row, the cause is not a momentary one and is worth showing.
const LASTING: u32 = 3;

/// What a write changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// Any new object of this resource. Generated names differ in each attempt, so creates are not told apart.
    Create { resource: &'static str },
    /// An existing object, by `namespace/name`.
    Object { resource: &'static str, key: String },
}

impl Target {
    pub fn of(write: &Write) -> Target {
        let (namespace, name) = write.target();
        match write.is_create() {
            true => Target::create(write.kind()),
            false => Target::object(write.kind(), namespace, name),
        }
    }

    pub fn create(kind: &KindInfo) -> Target {
        Target::Create { resource: kind.resource }
    }

    pub fn object(kind: &KindInfo, namespace: &str, name: &str) -> Target {
        Target::Object { resource: kind.resource, key: key_of(namespace, name) }
    }

    pub fn is_create(&self) -> bool {
        matches!(self, Target::Create { .. })
    }

    /// The write to leave out after a group with these writes was not committed. If the group failed as a whole, that is its
    /// creates: a full store still accepts the other writes, and they make the group large.
    pub(crate) fn at_fault<'a>(writes: &'a [Target], result: &GroupResult) -> Option<&'a Target> {
        match result.culprit() {
            Some(index) => writes.get(index),
            None if result.is_conflict() => None,
            None => writes.iter().find(|target| target.is_create()),
        }
    }
}

/// The writes that a Plan must leave out, because the API rejected them and their back-off has not ended.
#[derive(Clone, Debug, Default)]
pub struct Rejected {
    targets: HashSet<Target>,
    create_error: Option<Diagnosis>,
}

impl FromIterator<Target> for Rejected {
    fn from_iter<T: IntoIterator<Item = Target>>(targets: T) -> Self {
        Rejected { targets: targets.into_iter().collect(), create_error: None }
    }
}

impl Rejected {
    pub fn allows(&self, object: &ObjectView) -> bool {
        self.allows_named(object.kind, &object.namespace, &object.name)
    }

    pub fn allows_named(&self, kind: &KindInfo, namespace: &str, name: &str) -> bool {
        self.targets.is_empty() || !self.targets.contains(&Target::object(kind, namespace, name))
    }

    pub fn allows_create(&self, kind: &KindInfo) -> bool {
        !self.targets.contains(&Target::create(kind))
    }

    /// Why the API rejects new objects, once it has done so repeatedly.
    pub fn create_error(&self) -> Option<&Diagnosis> {
        self.create_error.as_ref()
    }
}

#[derive(Debug)]
struct Failure {
    conflicts: u32,
    rejections: u32,
    retry_at: Instant,
    /// The API's latest error.
    error: Diagnosis,
}

/// What a failed write means for its key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// An ordinary conflict.
    Conflict,
    /// The write is left out from now on. It has been rejected this many times in a row.
    LeftOut { attempts: u32 },
    /// It was to be left out already, so the Plan cannot do without it.
    Needed,
}

/// The failed writes of one controller, by the key whose Plan had them.
#[derive(Debug, Default)]
pub(crate) struct Rejections(HashMap<String, HashMap<Target, Failure>>);

impl Rejections {
    /// What a Plan that is made at `now` must leave out.
    pub fn of(&self, key: &str, now: Instant) -> Rejected {
        let failures = || self.0.get(key).into_iter().flatten().filter(|(_, failure)| failure.retry_at > now);
        let lasting = failures().find(|(target, failure)| target.is_create() && failure.rejections >= LASTING);
        Rejected {
            targets: failures().map(|(target, _)| target.clone()).collect(),
            create_error: lasting.map(|(_, failure)| failure.error.clone()),
        }
    }

    /// Records why a write that is left out was rejected.
    pub fn note_error(&mut self, key: &str, target: &Target, error: &Diagnosis) {
        if let Some(failure) = self.0.get_mut(key).and_then(|failures| failures.get_mut(target)) {
            error.clone_into(&mut failure.error);
            // A Job tries only when a quota shows room. Losing that room to others must not lengthen its back-off.
            if *target == (Target::Create { resource: "pods" }) && error.has(CauseType::QuotaExceeded) {
                failure.rejections = failure.rejections.min(LASTING);
            }
        }
    }

    /// Records that a write failed in a Plan that was made at `planned`.
    pub fn failed(&mut self, key: &str, target: &Target, is_conflict: bool, planned: Instant, now: Instant) -> Verdict {
        let failure = self.0.entry(key.to_owned()).or_default().entry(target.clone());
        let failure =
            failure.or_insert(Failure { conflicts: 0, rejections: 0, retry_at: planned, error: Diagnosis::default() });
        if failure.retry_at > planned {
            return Verdict::Needed;
        }
        if is_conflict && failure.conflicts < CONFLICTS_MAX {
            failure.conflicts += 1;
            return Verdict::Conflict;
        }
        failure.retry_at = now + BACKOFF.delay(failure.rejections);
        failure.rejections = failure.rejections.saturating_add(1);
        Verdict::LeftOut { attempts: failure.rejections }
    }

    /// Records that a Plan made at `planned` was committed or had no writes. A write that it was free to make has succeeded or
    /// is no longer needed. Returns when the first of the others is due.
    pub fn succeeded(&mut self, key: &str, planned: Instant) -> Option<Instant> {
        let failures = self.0.get_mut(key)?;
        failures.retain(|_, failure| failure.retry_at > planned);
        let next = failures.values().map(|failure| failure.retry_at).min();
        if next.is_none() {
            self.0.remove(key);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use api::kind::Kind;
    use api::proto::core_v1::Pod;
    use api::proto::meta_v1::Status;

    use super::*;

    fn pod(name: &str) -> Target {
        Target::object(Pod::INFO, "ns", name)
    }

    #[test]
    fn a_rejected_write_is_left_out_and_retried_with_back_off() {
        let (mut rejections, mut now) = (Rejections::default(), Instant::now());
        let mut delays = Vec::new();
        for attempts in 1..=10 {
            assert!(rejections.of("key", now).allows_named(Pod::INFO, "ns", "bad"));
            assert_eq!(rejections.failed("key", &pod("bad"), false, now, now), Verdict::LeftOut { attempts });
            let rejected = rejections.of("key", now);
            assert!(!rejected.allows_named(Pod::INFO, "ns", "bad") && rejected.allows_named(Pod::INFO, "ns", "good"));
            assert!(rejections.of("other key", now).allows_named(Pod::INFO, "ns", "bad"));
            assert_eq!(rejections.failed("key", &pod("bad"), false, now, now), Verdict::Needed);
            let due = rejections.succeeded("key", now).unwrap();
            delays.push((due - now).as_millis());
            now = due;
        }
        assert_eq!(delays, [250, 500, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]);
        assert_eq!(rejections.succeeded("key", now), None);
        assert!(rejections.0.is_empty());
    }

    #[test]
    fn the_error_of_a_create_is_shown_once_it_lasts() {
        let (mut rejections, mut now, create) = (Rejections::default(), Instant::now(), Target::create(Pod::INFO));
        for expected in [None, None, Some("forbidden")] {
            rejections.failed("key", &create, false, now, now);
            rejections.note_error("key", &create, &"forbidden".into());
            assert_eq!(rejections.of("key", now).create_error().map(|it| &*it.message), expected);
            now = rejections.succeeded("key", now).unwrap();
        }
    }

    #[test]
    fn a_conflict_that_does_not_end_is_a_rejection() {
        let (mut rejections, now) = (Rejections::default(), Instant::now());
        for _ in 0..CONFLICTS_MAX {
            assert_eq!(rejections.failed("key", &pod("a"), true, now, now), Verdict::Conflict);
        }
        assert_eq!(rejections.failed("key", &pod("a"), true, now, now), Verdict::LeftOut { attempts: 1 });
    }

    #[test]
    fn a_group_that_fails_as_a_whole_is_retried_without_its_creates() {
        let writes = [pod("a"), pod("b"), Target::create(Pod::INFO)];
        let at_fault = |code, reason: &str, failed| {
            let status = Box::new(Status { code, reason: reason.into(), ..Default::default() });
            Target::at_fault(&writes, &GroupResult::Refused { status, failed })
        };
        assert_eq!(at_fault(422, "Invalid", Some(1)), Some(&writes[1]));
        assert_eq!(at_fault(429, "TooManyRequests", Some(0)), Some(&writes[2]));
        assert_eq!(at_fault(409, "Conflict", Some(3)), None, "a precondition");
        assert_eq!(at_fault(409, "Conflict", None), None, "the fencing token");
    }
}
