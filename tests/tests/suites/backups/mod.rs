//! Scheduled snapshots, and the restore of a cluster from one.
