//! The last snapshot and the updates after it, from which the next agent rebuilds the view without a server.
//!
//! An update is written before it takes effect, so a restored view is never older than the rules in the kernel.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use atomic_file::{Durability, write_atomic};
use checksum::Checksum;
use proto::raftsman_v1::NetworkViewUpdate;

use super::state::State;
use super::view::View;

const FILE: &str = "network-view";
/// How far the changes may outgrow their snapshot.
const SLACK_BYTES: usize = 8 << 20;

pub(super) struct Journal {
    path: PathBuf,
    checksum: Checksum,
    /// The frames of an update that continues in the next message.
    pending: Vec<u8>,
    /// `None` while a snapshot is being received.
    bytes_left: Option<usize>,
}

impl Journal {
    pub fn new(data_dir: &Path) -> io::Result<Journal> {
        let checksum = Checksum::of(data_dir)?;
        Ok(Journal { path: data_dir.join(FILE), checksum, pending: Vec::new(), bytes_left: None })
    }

    /// `None` if any part is damaged, because an older view could lift a NetworkPolicy.
    pub fn restore(&self) -> Option<View> {
        let bytes = fs::read(&self.path).ok()?;
        let (mut rest, mut state) = (&bytes[..], State::default());
        loop {
            let view = state.apply(self.checksum.decode(&mut rest)?).ok()?;
            if rest.is_empty() {
                return Some(View { revision: View::RESTORED, ..view?.clone() });
            }
        }
    }

    pub fn discard(&self) {
        fs::remove_file(&self.path).ok();
    }

    /// Whether it is time for a new snapshot.
    pub fn is_full(&self) -> bool {
        self.bytes_left == Some(0)
    }

    /// Whether a new stream can do without a snapshot. A failed write removes the file.
    pub fn can_append(&self) -> bool {
        !self.is_full() && self.path.exists()
    }

    pub async fn record(&mut self, update: &NetworkViewUpdate) {
        if update.snapshot {
            (self.pending, self.bytes_left) = (Vec::new(), None);
        } else if update.items.is_empty() && self.pending.is_empty() {
            // Most Pods only advance the revision.
            return;
        }
        self.pending.extend(self.checksum.encode(update));
        if update.partial {
            return;
        }
        let (path, bytes, left) = (self.path.clone(), std::mem::take(&mut self.pending), self.bytes_left);
        self.bytes_left = Some(left.map_or(bytes.len() + SLACK_BYTES, |left| left.saturating_sub(bytes.len())));
        let write = move || {
            let written = match left {
                None => write_atomic(&path, bytes, 0o600, Durability::Unsynced),
                Some(_) => File::options().append(true).open(&path).and_then(|mut file| file.write_all(&bytes)),
            };
            // Without the file, nothing is appended until the next snapshot.
            if let Some(error) = written.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
                tracing::warn!(%error, path = %path.display(), "cannot save the network view");
                fs::remove_file(&path).ok();
            }
        };
        threads::blocking(write).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::NetworkViewItem;
    use proto::raftsman_v1::network_view_item::Value;

    use super::*;

    fn policy(key: &str, snapshot: bool, partial: bool) -> NetworkViewUpdate {
        let item = NetworkViewItem { key: key.into(), removed: false, value: Some(Value::Policy(Default::default())) };
        NetworkViewUpdate { revision: 7, snapshot, partial, items: vec![item], digest: Vec::new() }
    }

    #[tokio::test]
    async fn only_the_latest_complete_view_is_restored() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::new(directory.path()).unwrap();
        for (update, expected) in [
            (policy("a", true, false), "a"),
            (policy("b", false, false), "ab"),
            (policy("c", true, true), "ab"),
            (policy("d", false, false), "cd"),
            (policy("e", false, false), "cde"),
        ] {
            journal.record(&update).await;
            let view = journal.restore().unwrap();
            assert!(view.is_restored() && journal.can_append());
            assert_eq!(view.policies.keys().cloned().collect::<String>(), expected);
        }
        let bytes = fs::read(&journal.path).unwrap();
        fs::write(&journal.path, &bytes[..bytes.len() - 1]).unwrap();
        assert!(journal.restore().is_none());
        journal.record(&policy(&"x".repeat(SLACK_BYTES + 1000), false, false)).await;
        assert!(journal.is_full() && !journal.can_append());
    }
}
