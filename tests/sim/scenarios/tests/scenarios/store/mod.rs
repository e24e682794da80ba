//! Elections, crashes and membership changes of the store.

mod alarms;
mod failover;
mod failpoints;
mod half_faults;
mod members;
mod partitions;
mod quorum_loss;
