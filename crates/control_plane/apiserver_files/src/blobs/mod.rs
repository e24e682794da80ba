//! Storage for data that is too large for Raft: a directory on each server, or a bucket. The log archive and the files of Jobs
//! each have their own.

mod config;
pub mod holders;
pub mod restored;
pub mod store;

pub use config::{Backend, Bucket, Config, PeerError, Peers};
pub use store::Space;
