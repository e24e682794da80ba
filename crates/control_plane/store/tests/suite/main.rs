//! The store from outside: real stores in this process, and etcd's clients.
//!
//! `cargo test -p store --test suite peer::` runs one module; what each is about stands in its head.

// In a test a panic is the failure.
#![allow(clippy::unwrap_used)]

mod backup;
mod bad_input;
mod damage;
mod founding;
mod harness;
mod long;
mod membership;
mod peer;
mod replication;
mod services;
mod snapshots;
mod space;
mod tls;
mod watch;
