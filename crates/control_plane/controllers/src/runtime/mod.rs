//! Runs a controller: the reconcile loop, its Plans, and the handling of rejected writes.

pub mod driver;
pub mod footing;
pub mod pacer;
pub mod plan;
pub mod rejected;
pub mod rush;
mod standby;
