//! How machines join the cluster: join tokens, new nodes and new servers.
//!
//! ```text
//!   node:    check the token -> reserve a use -> create the Node -> settle the use -> issue a certificate with the Node's uid
//!   server:  check the token -> dial its peer URL -> reserve a use -> add a learner -> return cluster.key and the keyring
//! ```
//!
//! Every step may be the last, so a repeated request continues where the previous one stopped.

mod members;
mod nodes;
pub mod record;
mod servers;
mod taint;
mod tokens;

use std::sync::Arc;

use api::status::{self, StatusError};

use crate::registry::Registry;
use crate::services::certificates::Certificates;

/// Bytes of a request. Callers without a credential can send one.
pub(crate) const REQUEST_MAX: usize = 16 << 10;

/// Serves the joins of one API server.
pub(crate) struct Joins {
    registry: Arc<Registry>,
    certificates: Arc<Certificates>,
    /// Machines that join together write the same token. Taking turns avoids most conflicts.
    token_writes: tokio::sync::Mutex<()>,
    /// Membership changes are planned on the member list, which must not change meanwhile.
    server_joins: tokio::sync::Mutex<()>,
}

impl Joins {
    pub(crate) fn new(registry: Arc<Registry>, certificates: Arc<Certificates>) -> Joins {
        Joins { registry, certificates, token_writes: Default::default(), server_joins: Default::default() }
    }

    fn keyring(&self) -> Result<Arc<pki::Keyring>, StatusError> {
        self.certificates.keyring().ok_or_else(unmanaged)
    }
}

fn unmanaged() -> StatusError {
    conflict(
        "this cluster does not manage its certificates, so machines cannot join with a token; move it to managed \
         certificates with `raftsman pki adopt`",
    )
}

/// The cluster's state does not allow the request.
fn conflict(message: impl Into<String>) -> StatusError {
    status::failure(409, "Conflict", message)
}

fn taken(message: impl Into<String>) -> StatusError {
    status::failure(409, "AlreadyExists", message)
}

/// Aborts the process here if `FAILPOINTS` says so. The store in the same process reads that variable, in a debug build.
fn failpoint(_name: &'static str) {
    fail::fail_point!(_name, |_| std::process::abort());
}
