//! The names of scheduled snapshots, and which of them retention deletes.
//!
//! ```text
//! raftsman-3f9a0c51d2e47b86-20260301T060000Z.snap
//!          cluster ID       scheduled time
//! ```
//!
//! The name does not say which server wrote the file, so retention also covers the files of servers that are gone.

use std::fmt;

use apiserver::file_backup::SnapshotState;
use chrono::{DateTime, NaiveDateTime, Utc};

const TIME: &str = "%Y%m%dT%H%M%SZ";

/// Ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub scheduled: DateTime<Utc>,
    /// The ID of the store's cluster. A restore changes it, so a restored copy never deletes the original's snapshots.
    pub cluster: u64,
}

impl Name {
    /// `None` for any file name that a server would not have written exactly so.
    pub fn parse(text: &str) -> Option<Name> {
        let (cluster, time) = text.strip_prefix("raftsman-")?.strip_suffix(".snap")?.split_once('-')?;
        let name = Name {
            scheduled: NaiveDateTime::parse_from_str(time, TIME).ok()?.and_utc(),
            cluster: u64::from_str_radix(cluster, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "raftsman-{:016x}-{}.snap", self.cluster, self.scheduled.format(TIME))
    }
}

/// The snapshots to delete so that the cluster of `current` keeps its last `keep` scheduled times.
///
/// Times after `current` come from a clock that was ahead. They are neither deleted nor counted, because they would
/// otherwise displace every new snapshot.
pub(crate) fn expired(present: impl IntoIterator<Item = Name>, current: Name, keep: usize) -> Vec<Name> {
    let mut own: Vec<Name> =
        present.into_iter().filter(|name| name.cluster == current.cluster && *name <= current).collect();
    own.sort();
    own.dedup();
    own.truncate(own.len().saturating_sub(keep));
    own
}

/// The positions of the snapshots that no incomplete one may displace. `states` begin with the newest.
///
/// One without a list may have needed no files, and is then complete too.
pub(crate) fn spared(states: &[SnapshotState]) -> Vec<usize> {
    let complete = states.iter().position(|state| *state == SnapshotState::Complete);
    let newer = &states[..complete.unwrap_or(states.len())];
    newer.iter().position(|state| *state == SnapshotState::Unlisted).into_iter().chain(complete).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(cluster: u64, second: i64) -> Name {
        Name { scheduled: DateTime::from_timestamp(second, 0).unwrap(), cluster }
    }

    #[test]
    fn only_exact_names_are_ours() {
        let ours = "raftsman-00000000000000ab-19700101T000105Z.snap";
        assert_eq!(name(0xab, 65).to_string(), ours);
        assert_eq!(Name::parse(ours), Some(name(0xab, 65)));
        let similar =
            [format!("{ours}.bak"), format!("old-{ours}"), ours.replace("ab-", "AB-"), ours.replace("-0000", "-")];
        for foreign in similar {
            assert_eq!(Name::parse(&foreign), None, "{foreign}");
        }
    }

    #[test]
    fn retention_counts_only_the_past_times_of_this_cluster() {
        let present = [name(1, 30), name(1, 10), name(2, 5), name(1, 20), name(1, 30), name(1, 98), name(1, 99)];
        assert_eq!(expired(present, name(1, 30), 2), [name(1, 10)]);
        assert_eq!(expired(present, name(1, 30), 1), [name(1, 10), name(1, 20)]);
        assert_eq!(expired(present, name(1, 40), 3), [], "a failed snapshot displaces nothing");
    }

    #[test]
    fn the_last_complete_snapshot_outlasts_incomplete_ones() {
        use SnapshotState::{Complete, Incomplete, Unlisted};
        assert_eq!(spared(&[Incomplete, Incomplete, Complete, Unlisted, Complete]), [2]);
        assert_eq!(spared(&[Incomplete, Unlisted, Unlisted, Complete]), [1, 3]);
        assert!(spared(&[Incomplete, Incomplete]).is_empty());
    }
}
