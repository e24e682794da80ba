//! The data behind `raftsman status`.
// SKELETON
