//! Persistent storage: the rules that the API server, the controllers, the scheduler and agents share.
//!
//! ```text
//!  Pod --volumes[].claimName--> PersistentVolumeClaim --volumeName--> PersistentVolume --> backend
//!                                        |            <--claimRef (UID)--
//!                                        +--storageClassName--> StorageClass --> provisioner
//! ```
//!
//! Tenants can write `volumeName` but not `claimRef`, so only a binding in both directions gives access to a volume.

mod access;
mod backend;
mod binding;
mod class;
mod fields;
pub mod mount;
pub mod nfs;

pub use access::{IN_USE_BY, InUse, Sharing, check_access, grant, is_single_pod, needs_grant, sharing};
pub use backend::{
    Backend, SHARED_ROOT_MARKER, Unsupported, admits, admits_named, backend, check_root, is_provisioned,
};
pub use binding::{
    BIND_COMPLETED, Binding, Mismatch, best_match, bind, check_match, is_bound, is_free, is_reserved_for,
};
pub use class::{
    ALLOW_TEMPORARY_NODES, DEFAULT_CLASS, FALLBACK_CLASS, IMMEDIATE, LOCAL_PROVISIONER, NO_PROVISIONER, Obstacle,
    PATH_PARAMETER, Policy, Provisioner, SHARED_PROVISIONER, Unsuitable, WAIT_FOR_FIRST_CONSUMER, default_class,
    effective_class, is_default, policy,
};
pub use fields::*;

#[cfg(test)]
mod tests;
