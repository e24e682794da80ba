//! `raftsman job history`, the records behind it, and retries of deleted Jobs.

mod access;
mod records;
mod retention;
mod reused_names;
