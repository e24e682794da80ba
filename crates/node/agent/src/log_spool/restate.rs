//! Gives the runs of a Pod the reason for its end. Its Job may find that only after the logs have been uploaded, and they are then
//! uploaded again.

use std::sync::Arc;

use api::pod_end::EndReason;

use super::entry::{self, Entry};
use super::spool::LogSpool;
use crate::types::StartId;

impl LogSpool {
    /// Does not block. [`LogSpool::release_pod`] forgets the reason.
    pub fn note_end(self: &Arc<Self>, pod_uid: &str, reason: EndReason) {
        if self.set_end_reason(pod_uid, reason) {
            let spool = self.clone();
            let pod_uid = pod_uid.to_owned();
            threads::spawn(async move { spool.unblock(move |spool| spool.restate(&pod_uid)).await });
        }
    }

    /// Writes the Pod's reason into the descriptions of its runs. Blocking.
    pub(super) fn restate(&self, pod_uid: &str) {
        if self.end_reason(pod_uid).is_some() {
            self.runs_of(pod_uid).iter().for_each(|id| self.restate_run(id));
        }
    }

    fn restate_run(&self, id: &StartId) {
        let _files = self.files.lock();
        let dir = self.run_dir(id);
        let Some(reason) = self.end_reason(&id.pod_uid) else { return };
        let Some(mut run) = entry::last_description(&dir).filter(|run| run.end_reason != reason.word()) else { return };
        reason.word().clone_into(&mut run.end_reason);
        if !entry::is_done(&dir) {
            return self.describe(id, &run);
        }
        // The entry of a released Pod has the reason already, and linking it again could lose its files.
        if self.holds(id) || !entry::reopen(&dir) {
            return;
        }
        self.describe(id, &run);
        // Without links, the log could be reclaimed before its upload, which would replace the archived one with less.
        match Entry::read(&dir, run).ok().flatten() {
            Some(mut entry) => match entry.link(self.entry_dir(id)) {
                Ok(()) => self.insert(entry),
                Err(_) => self.discard(id),
            },
            None => self.discard(id),
        }
    }
}
