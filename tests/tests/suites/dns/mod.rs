//! Cluster DNS and the `kubernetes` Service, through real resolvers. Other names go to a mock resolver only.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod fixtures;
mod host_network;
mod lifecycle;
mod lookups;
