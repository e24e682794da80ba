//! `--init` and `--join`: how a machine becomes part of a cluster.
//!
//! Both flags may stay in a unit file. Each start looks at what the data directory already holds and does only the rest, which
//! is also how an interrupted start is completed.

mod address;
pub mod flags;
mod init;
pub mod node;
pub mod pinned;
mod plan;
pub mod server;
