//! Scheduled snapshots, and the restore of a cluster from one.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod files;
mod recovery;
mod schedule;
mod services;
