//! What the queue controller asks of the Job controller, which alone writes a Job's status.
//!
//! A grant is valid for one resourceVersion of its Job, and the Job controller writes under that version. So once the queue
//! controller sees a newer version without the admission, it knows that the grant can no longer be written.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use api::proto::batch_v1::JobAdmission;
use client::{Fence, WorkQueue};
use parking_lot::RwLock;
use queueing::{Id, Notice};
use tokio::sync::watch;

#[derive(Clone, Debug, PartialEq)]
pub enum Directive {
    /// Store this admission. For a Job that is already admitted, only a larger count matters.
    Grant(Arc<JobAdmission>),
    /// Stop the Pods, and then return the quota.
    Evict(Arc<Notice>),
    /// Report why the Job waits.
    Wait(Arc<Notice>),
}

/// A directive, and for a grant the resourceVersion for which it is valid.
pub(crate) type Issued = (Directive, Option<i64>);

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

    /// Makes `queue` get the key of each Job whose directive changes.
    pub fn notify_jobs(&self, queue: WorkQueue) {
        self.jobs.get_or_init(|| queue);
    }

    /// Forgets all directives. Those that follow are valid in `epoch`.
    pub(crate) fn reset(&self, epoch: i64) {
        *self.term.write() = Term { epoch, issued: HashMap::new() };
    }

    /// Returns whether there is something new to do.
    pub(crate) fn set(&self, id: &Id, issued: Option<Issued>) -> bool {
        let mut term = self.term.write();
        match issued {
            Some(issued) => term.issued.insert(id.clone(), issued.clone()) != Some(issued),
            None => {
                term.issued.remove(id);
                false
            }
        }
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
    fn a_grant_is_valid_for_one_version_in_one_term() {
        let fence = watch::Sender::new(Some(Fence { epoch: 7, ..Default::default() }));
        let (directives, grant) = (Directives::new(fence.subscribe()), Directive::Grant(Arc::default()));
        directives.reset(7);
        assert!(directives.set(&"a".into(), Some((grant.clone(), Some(10)))));
        assert!(!directives.set(&"a".into(), Some((grant.clone(), Some(10)))));
        assert_eq!(directives.get("a", "10"), Some(grant));
        assert_eq!(directives.get("a", "11"), None);
        fence.send_replace(Some(Fence { epoch: 9, ..Default::default() }));
        assert_eq!(directives.get("a", "10"), None);
    }
}
