//! How far the upload of each entry has come.
//!
//! ```text
//!  waiting ── a server has it ──▶ stored ── two have it ──▶ removed
//!     ▲                             │
//!     └── that server has lost it ──┘
//! ```
//!
//! A stored entry is only a spare: it is no backlog, and the first to be dropped.

use std::io;

use super::entry::{Entry, Shape};
use super::spool::LogSpool;

/// A log that cannot be read is tried this often, because the node may only be out of file descriptors.
const READ_ATTEMPTS: u32 = 5;

impl LogSpool {
    /// Keeps an uploaded entry until its log has a second copy. Blocking.
    pub(super) fn note_stored(&self, entry: &Entry) {
        // The parts of a large log are known only in memory. Uploading it again costs little, because the server has them.
        let is_marked = self.owns(entry) && entry.shape == Shape::Small;
        let _files = is_marked.then(|| self.files.lock());
        let is_current = self.update(entry, |current| {
            current.is_stored = true;
            current.attempts = 0;
        });
        if is_current && is_marked {
            entry.mark_stored();
        }
    }

    /// No server that responds has the log of a stored entry. Blocking.
    pub(super) fn note_lost(&self, entry: &Entry) {
        if self.owns(entry) {
            entry.unmark_stored();
        }
        self.update(entry, |current| {
            current.is_stored = false;
            current.attempts = 0;
        });
    }

    pub(super) fn note_attempt(&self, entry: &Entry) {
        self.update(entry, |current| current.attempts = current.attempts.saturating_add(1));
    }

    /// Drops the entry if that has happened too often. Blocking.
    pub(super) fn note_unreadable(&self, entry: &Entry, error: &io::Error) {
        if error.kind() != io::ErrorKind::NotFound && entry.failed_reads < READ_ATTEMPTS {
            self.update(entry, |current| {
                current.attempts = current.attempts.saturating_add(1);
                current.failed_reads += 1;
                current.manifest = None;
            });
        } else if self.remove(entry) {
            self.count_error(error);
        }
    }
}
