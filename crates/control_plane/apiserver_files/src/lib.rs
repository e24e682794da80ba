//! Storage for what is too large for Raft: the uploads and results of Jobs, and their archived logs.

pub mod blobs;
pub mod files;
pub mod log_archive;
