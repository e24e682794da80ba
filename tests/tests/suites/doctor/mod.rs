//! `raftsman doctor`.
