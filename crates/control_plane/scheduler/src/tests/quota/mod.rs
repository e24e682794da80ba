//! The queue engine without nodes.

mod cohorts;
mod preemption;
mod properties;
mod queues;
