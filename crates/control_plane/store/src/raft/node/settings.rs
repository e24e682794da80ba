//! How openraft is set up.

use openraft::{Config, SnapshotPolicy};

use crate::timing::Timing;

/// Entries between two snapshots, and entries kept behind the newest for members that lag.
const SNAPSHOT_ENTRIES: u64 = 50_000;
const KEEP_ENTRIES: u64 = 5_000;
/// Most entries of one message to a follower; their bytes are bounded by the log's reader.
const MESSAGE_ENTRIES: u64 = 1_024;

/// The settings of every member. `snapshot_entries` is the number of entries between two snapshots, 0 the default.
pub fn settings(snapshot_entries: u64, timing: Timing) -> Config {
    let heartbeat = timing.heartbeat().as_millis() as u64;
    let snapshot_entries = if snapshot_entries > 0 { snapshot_entries } else { SNAPSHOT_ENTRIES };
    Config {
        cluster_name: "raftsman".into(),
        heartbeat_interval: heartbeat,
        election_timeout_min: 4 * heartbeat,
        election_timeout_max: 8 * heartbeat,
        // Otherwise a restarted leader would start an election before `Node::open`.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // A member asks its peers before it may take part; see `Node::open`.
        enable_elect: false,
        quorum_loss_probe_interval: Some(16 * heartbeat),
        // Followers write while the leader does, not after it.
        broadcast_submitted_on_append: Some(true),
        max_payload_entries: MESSAGE_ENTRIES,
        install_snapshot_timeout: 60_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        replication_lag_threshold: snapshot_entries.saturating_mul(2),
        max_in_snapshot_log_to_keep: KEEP_ENTRIES.min(snapshot_entries),
        purge_batch_size: 1024,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By openraft's defaults, a restarted leader campaigns before its identity is checked, and there is no pre-vote.
    #[test]
    fn settings_are_the_safe_ones() {
        let settings = settings(0, Timing::default()).validate().unwrap();
        assert_eq!(settings.enable_leader_restore, Some(false));
        assert_eq!(settings.enable_pre_vote, Some(true));
        assert!(settings.quorum_loss_probe_interval.unwrap() >= 2 * settings.election_timeout_max);
        assert_eq!(settings.enable_relaxed_read, None);
        assert_eq!(settings.allow_log_reversion, None);
    }

    #[test]
    fn every_accepted_heartbeat_interval_gives_valid_settings() {
        for heartbeat in [*Timing::HEARTBEATS.start(), *Timing::HEARTBEATS.end()] {
            let settings = settings(0, Timing::with_heartbeat(heartbeat).unwrap()).validate().unwrap();
            assert_eq!(u128::from(settings.election_timeout_min), 4 * heartbeat.as_millis());
        }
    }
}
