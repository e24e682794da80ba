//! `raftsman status`.
