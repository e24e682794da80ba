//! One list of all credentials with their last use, their revocation, and the blocking of users.

mod block;
mod last_use;
mod left_behind;
mod list;
mod revoke;

use std::sync::Arc;

use apiserver_core::auth::Authenticator;
pub use list::Revived;

use crate::registry::Registry;

/// Keys per Txn. etcd allows 128 operations.
const BATCH: usize = 50;

pub(crate) struct Credentials {
    registry: Arc<Registry>,
    pub authenticator: Arc<Authenticator>,
}

impl Credentials {
    pub fn new(registry: &Arc<Registry>, authenticator: &Arc<Authenticator>) -> Self {
        Credentials { registry: registry.clone(), authenticator: authenticator.clone() }
    }
}
