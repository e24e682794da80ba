//! The cluster's network settings, and the allocation of a `spec.podCIDR` to each node that runs the Pod network.

mod allocator;
mod settings;
mod subnets;

pub(crate) use allocator::run;
pub(crate) use settings::initialize;
pub use settings::{Error, Requested};
