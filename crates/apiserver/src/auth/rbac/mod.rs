//! Role-based access control, as in Kubernetes.
//!
//! ```text
//!  watch cache --> index --> policy: subject -> grant (bits), or its rules --> authorizer
//!       ^                       \--> explain: reasons, rule lists
//!       |                       \--> escalation (an admission plugin) --> coverage
//!       +-- the services store what `defaults` and `aggregation` compute
//! ```

pub(crate) mod aggregation;
pub mod benchmark;
mod coverage;
pub(crate) mod defaults;
pub(crate) mod escalation;
mod explain;
mod grant;
mod index;
mod policy;
mod rule;

pub(crate) use index::Index;
pub(crate) use rule::full_authority;

#[cfg(test)]
mod policy_tests;
