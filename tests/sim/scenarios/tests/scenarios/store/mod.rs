//! Elections, crashes and membership changes of the store.

mod failover;
mod failpoints;
mod members;
mod partitions;
mod quorum_loss;
