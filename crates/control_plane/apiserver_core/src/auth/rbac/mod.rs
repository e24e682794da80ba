//! Role-based access control, as in Kubernetes.
//!
//! ```text
//!  watch cache --> index --> policy: subject -> grant (bits), or its rules --> authorizer
//!       ^                       \--> explain: reasons, rule lists
//!       |                       \--> escalation (an admission plugin) --> coverage
//!       +-- the services store what `defaults` and `aggregation` compute
//! ```

pub mod aggregation;
pub mod benchmark;
mod coverage;
pub mod defaults;
pub mod escalation;
mod explain;
mod grant;
mod index;
mod policy;
mod rule;

pub use index::Index;
pub use rule::full_authority;

#[cfg(test)]
mod policy_tests;
