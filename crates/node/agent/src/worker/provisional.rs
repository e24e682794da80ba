//! A worker that begins from a checkpoint is provisional until the agent holds its Lease and has listed its Pods. It stops
//! containers like any other, but starts none, and sends neither a status nor results.

use proto::core_v1::Pod;
use shim::clock::boot_ns;

use super::Worker;
use crate::silence::Standing;
use crate::types::is_terminal;

impl Worker {
    /// A failure only leaves the next agent without a checkpoint.
    pub(super) fn save_checkpoint(&mut self) {
        if !self.keeps_checkpoint {
            return;
        }
        // Time limits count from it, and no status may have been reported yet.
        self.pod.status.get_or_insert_default().start_time.get_or_insert_with(|| api::time::to_time(self.since));
        if let Err(error) = self.shared.containers.runtime.save_checkpoint(&self.pod) {
            tracing::warn!(pod = %self.name.name, %error, "cannot save the Pod's checkpoint");
        }
    }

    /// Applies the changes in the mailbox, and ends the provisional state if the Pods have been listed.
    pub(super) async fn catch_up(&mut self) -> Standing {
        // A list fills the mailboxes before it permits starts, so the mailbox is read second.
        let standing = self.shared.renewals.standing();
        while let Some(news) = self.mailbox.try_take() {
            self.hear(news);
        }
        if self.is_provisional && standing.is_exclusive(boot_ns()) {
            Box::pin(self.await_fencing()).await;
            self.is_provisional = false;
            self.must_report |= !self.has_ended();
            // Marks the worker's status as newer than the stored one.
            self.reported = self.must_report.then_some(0);
        }
        standing
    }

    /// Takes from the stored Pod what has happened since the checkpoint: it may have ended, or run under another agent.
    pub(super) fn reconcile_checkpoint(&mut self, stored: &Pod) {
        let Some(status) = &stored.status else { return };
        if let Some(started) = api::time::opt(&status.start_time) {
            self.since = started;
            self.pod.status.get_or_insert_default().start_time = status.start_time;
        }
        self.must_report &= !is_terminal(&status.phase);
        self.adopt_reported(super::life::reported(stored, self.node.runtime, chrono::Utc::now()));
    }
}
