//! `--init` and `--join`: how a machine becomes part of a cluster.

/// What `--init` and `--join` record in a server's data directory. A restore removes it.
#[allow(dead_code)] // SKELETON
pub const SERVER_RECORD: &str = "server.json";
