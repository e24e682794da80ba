//! A finished task can wait for the servers for any time. Meanwhile its Pod holds nothing on its node but its files.

use std::sync::Arc;

use super::Worker;
use crate::report::Answer;

impl Worker {
    /// Reports the status, and frees the Pod's address and other volumes. Whatever ends the wait, its directory stays for a rescue.
    pub(super) fn begin_waiting(&mut self) {
        self.shared.containers.sandboxes.files.mark_waiting(&self.name.uid);
        if self.sandbox.forget_address() {
            self.pod.status.get_or_insert_default().pod_ip.clear();
        }
        self.must_report = true;
        let Some(answer) = self.report(false) else { return };
        let sandboxes = Arc::downgrade(&self.shared.containers.sandboxes);
        let uid = self.name.uid.clone();
        threads::spawn(async move {
            // No other Pod may get the address while the API shows it as this one's.
            if matches!(answer.await, Ok(Answer::Stored))
                && let Some(sandboxes) = sandboxes.upgrade()
            {
                Box::pin(sandboxes.release_all_but_files(&uid)).await;
            }
        });
    }
}
