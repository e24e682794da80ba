//! What the queue controller asks of the Job controller, which alone writes a Job's status.
//!
//! A grant is valid for one resourceVersion of its Job, and the Job controller writes under that version. So once the queue
//! controller sees a newer version without the admission, it knows that the grant can no longer be written.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use api::proto::batch_v1::Job;
use api::resources::Amounts;
use client::{Fence, WorkQueue};
use parking_lot::RwLock;
pub use queueing::Directive;
use queueing::{Id, Issued, KeptRoom};
use tokio::sync::watch;

/// How long a Job waits for its grant to be renewed, if the engine does not run.
const RENEWAL_MAX: Duration = Duration::from_millis(200);

/// The current directives, by the UID of a Job or bare Pod. Clones share them.
#[derive(Clone)]
pub struct Directives {
    fence: watch::Receiver<Option<Fence>>,
    term: Arc<RwLock<Term>>,
    jobs: Arc<OnceLock<WorkQueue>>,
}

/// The directives of one period of leadership.
#[derive(Default)]
struct Term {
    epoch: i64,
    issued: HashMap<Id, Issued>,
    /// Since when each Job has waited for its grant to be renewed.
    outdated: HashMap<Id, Instant>,
    /// `None` until the engine has decided.
    kept_room: Option<KeptRoom>,
}

impl Directives {
    pub fn new(fence: watch::Receiver<Option<Fence>>) -> Directives {
        Directives { fence, term: Arc::default(), jobs: Arc::default() }
    }

    pub fn get(&self, uid: &str, resource_version: &str) -> Option<Directive> {
        let epoch = self.fence.borrow().as_ref()?.epoch;
        let term = self.term.read();
        // Another leader may have granted the same quota since an earlier term.
        let (directive, version) = term.issued.get(uid).filter(|_| term.epoch == epoch)?;
        version.is_none_or(|version| resource_version.parse::<i64>() == Ok(version)).then(|| directive.clone())
    }

    /// How long a Job whose grant is for another version should wait before it is written again. A busy array would
    /// otherwise outdate every grant.
    pub fn renewal(&self, uid: &str, resource_version: &str) -> Option<Duration> {
        let mut term = self.term.write();
        term.issued.get(uid)?.1.filter(|version| resource_version.parse::<i64>() != Ok(*version))?;
        RENEWAL_MAX.checked_sub(term.outdated.entry(uid.into()).or_insert_with(Instant::now).elapsed())
    }

    /// What an unqueued Job must leave free, by the key of each ResourceQuota.
    pub(crate) fn kept_room(&self, job: &Job, now: api::time::Instant) -> BTreeMap<String, Amounts> {
        self.term.read().kept_room.as_ref().map(|room| room.against(job, now)).unwrap_or_default()
    }

    /// Whether the engine has said in this term which room it keeps.
    pub(crate) fn knows_kept_room(&self) -> bool {
        let epoch = self.fence.borrow().as_ref().map(|fence| fence.epoch);
        let term = self.term.read();
        Some(term.epoch) == epoch && term.kept_room.is_some()
    }

    pub(crate) fn set_kept_room(&self, epoch: i64, room: KeptRoom) {
        let mut term = self.term.write();
        if term.epoch == epoch {
            term.kept_room = Some(room);
        }
    }

    pub(crate) fn is_current(&self, epoch: i64) -> bool {
        self.fence.borrow().as_ref().is_some_and(|fence| fence.epoch == epoch)
    }

    /// Makes `queue` get the key of each Job whose directive changes.
    pub fn notify_jobs(&self, queue: WorkQueue) {
        self.jobs.get_or_init(|| queue);
    }

    /// Forgets all directives. Those that follow are valid in `epoch`.
    pub(crate) fn reset(&self, epoch: i64) {
        *self.term.write() = Term { epoch, ..Term::default() };
    }

    /// Returns whether there is something new to do.
    pub(crate) fn set(&self, epoch: i64, id: &Id, issued: Option<Issued>) -> bool {
        let mut term = self.term.write();
        if term.epoch != epoch || term.issued.get(id) == issued.as_ref() {
            return false;
        }
        let is_due = term.outdated.remove(id).is_some() || issued.is_some();
        match issued {
            Some(issued) => term.issued.insert(id.clone(), issued),
            None => term.issued.remove(id),
        };
        is_due
    }

    pub(crate) fn wake_job(&self, key: &str) {
        if let Some(queue) = self.jobs.get() {
            queue.add(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kept_room_is_unknown_until_the_engine_of_this_term_has_decided() {
        let fence = watch::Sender::new(Some(Fence { epoch: 7, ..Default::default() }));
        let directives = Directives::new(fence.subscribe());
        directives.reset(7);
        assert!(!directives.knows_kept_room());
        directives.set_kept_room(7, KeptRoom::default());
        assert!(directives.knows_kept_room());
        fence.send_replace(Some(Fence { epoch: 9, ..Default::default() }));
        assert!(!directives.knows_kept_room());
    }

    #[test]
    fn a_grant_is_valid_for_one_version_in_one_term() {
        let fence = watch::Sender::new(Some(Fence { epoch: 7, ..Default::default() }));
        let (directives, grant) = (Directives::new(fence.subscribe()), Directive::Grant(Arc::default()));
        directives.reset(7);
        assert!(directives.set(7, &"a".into(), Some((grant.clone(), Some(10)))));
        assert!(!directives.set(7, &"a".into(), Some((grant.clone(), Some(10)))));
        assert_eq!(directives.get("a", "10"), Some(grant));
        assert_eq!(directives.get("a", "11"), None);
        assert!(directives.renewal("a", "10").is_none() && !directives.set(6, &"a".into(), None));
        directives.renewal("a", "11");
        assert!(directives.set(7, &"a".into(), None), "a Job that waits for a renewal is woken without one");
        directives.set(7, &"a".into(), Some((Directive::Grant(Arc::default()), Some(10))));
        fence.send_replace(Some(Fence { epoch: 9, ..Default::default() }));
        assert_eq!(directives.get("a", "10"), None);
    }
}
