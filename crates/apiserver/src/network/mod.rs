//! The cluster's network settings, and the allocation of a `spec.podCIDR` to each node that runs the Pod network.

mod allocator;
mod settings;
mod subnets;

pub(crate) use allocator::run;
pub use settings::{Error, Requested};
pub(crate) use settings::{initialize, settings};
