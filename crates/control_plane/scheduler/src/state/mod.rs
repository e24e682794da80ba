//! The cluster and the pending queues, which are updated incrementally.

pub mod census;
pub mod cluster;
pub mod fit_index;
pub mod holds;
pub mod pending;
pub mod storage;
