//! Connects the queue controller with the scheduler of its process.

use std::collections::HashSet;
use std::sync::Arc;

use tokio::sync::{Mutex, Notify, watch};

use crate::queued::Admission;

/// The queue controller's state. It records changes under the lock, and the scheduler decides under it.
pub type Shared = Arc<Mutex<dyn Admission + Send>>;

/// Clones are the same link.
#[derive(Clone, Default)]
pub struct Link {
    pub(crate) admission: watch::Sender<Option<Shared>>,
    pub(crate) changed: Arc<Notify>,
    queues: Arc<parking_lot::Mutex<HashSet<Arc<str>>>>,
}

impl Link {
    /// While an admission is attached, the scheduler takes the leader lock from any other, and runs it in each pass.
    pub fn attach(&self, admission: Option<Shared>) {
        self.admission.send_if_modified(|old| std::mem::replace(old, admission).is_some() || old.is_some());
    }

    /// Records whether a ClusterQueue exists, also while the controllers do not lead.
    pub fn note_queue(&self, name: &Arc<str>, exists: bool) {
        let mut queues = self.queues.lock();
        let has_changed = if exists { queues.insert(Arc::clone(name)) } else { queues.remove(name) };
        if has_changed {
            self.wake();
        }
    }

    pub(crate) fn has_queues(&self) -> bool {
        !self.queues.lock().is_empty()
    }

    /// Asks for a pass.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Resolves once an admission is attached, or is not.
    pub(crate) async fn until(&self, is_attached: bool) {
        // `self` is the sender, so the channel is open.
        drop(self.admission.subscribe().wait_for(|admission| admission.is_some() == is_attached).await);
    }

    /// True while `prefer` is, or an admission is attached.
    pub(crate) fn or_attached(&self, mut prefer: watch::Receiver<bool>) -> watch::Receiver<bool> {
        let ((sender, either), mut admission) = (watch::channel(*prefer.borrow()), self.admission.subscribe());
        tokio::spawn(async move {
            while sender.send(*prefer.borrow_and_update() | admission.borrow_and_update().is_some()).is_ok() {
                tokio::select! {
                    Ok(()) = prefer.changed() => {}
                    Ok(()) = admission.changed() => {}
                    () = sender.closed() => {}
                }
            }
        });
        either
    }
}
