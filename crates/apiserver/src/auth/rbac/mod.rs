//! Role-based access control, as in Kubernetes.
//!
//! ```text
//!  watch cache --> index --> policy: subject -> grant (bits), or its rules --> authorizer
//!       ^                       \--> explain: reasons, rule lists
//!       |                       \--> escalation (an admission plugin) --> coverage
//!       +-- defaults, aggregation: write ClusterRoles and ClusterRoleBindings
//! ```

mod aggregation;
pub mod benchmark;
mod coverage;
pub(crate) mod defaults;
pub(crate) mod escalation;
mod explain;
mod grant;
mod index;
mod policy;
mod rule;

use std::sync::Arc;

pub(crate) use index::Index;
pub(crate) use rule::full_authority;

use crate::registry::Registry;

/// Keeps the index, the default roles and aggregated ClusterRoles up to date.
pub async fn run(registry: Arc<Registry>) {
    let index = registry.authorizer.index().clone();
    tokio::join!(index.follow(), defaults::ensure(&registry), aggregation::run(registry.clone()));
}

#[cfg(test)]
mod policy_tests;
