//! The four kinds of `rbac.authorization.k8s.io`.

mod binding;
mod role;

/// Their API group.
pub const GROUP: &str = "rbac.authorization.k8s.io";
