//! The replicated key-value store: MVCC over a raft log, served as etcd v3. It knows bytes, never a Job.
//!
//! [`run`] is the whole of it for a caller: a directory, a listener, and a future that stops it. Everything else
//! is reached by etcd's gRPC services on that listener.

mod alarms;
mod auto_compaction;
pub mod backup;
mod error;
mod failpoint;
mod integrity;
mod keys;
mod lease_clock;
mod machine;
mod marker;
mod marker_file;
mod members;
mod metrics;
pub mod migrate;
mod peer_reports;
mod peers;
mod quota;
mod raft;
mod renewals;
mod server;
mod services;
mod timing;
mod tls;
mod watch;

pub use auto_compaction::AutoCompaction;
pub use error::Error;
pub use failpoint::external as failpoint;
pub use metrics::SharedRegistry;
pub use peers::{Join, Peers};
pub use quota::{effective_quota, is_disk_full, make_room, space_needed};
pub use server::{Config, Ready, run};
pub use timing::Timing;
pub use tls::{PeerTls, Tls};
