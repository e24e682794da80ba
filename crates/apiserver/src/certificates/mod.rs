//! The cluster's certificates: the keyring in the store, renewal for nodes and administrators, CA rotation and adoption.
//!
//! Servers issue their own certificates from a local copy of the keyring, and report what they have installed. Agents poll
//! [`renewal::check`], which records what they use. Every server runs the same tasks, and compare-and-swap lets one of them
//! take each step, so there is no leader.

pub(crate) mod adoption;
mod keyring;
pub(crate) mod list;
mod overview;
pub(crate) mod readmission;
pub mod records;
pub(crate) mod renewal;
mod root_ca;
pub(crate) mod rotation;
pub(crate) mod settings;
mod state;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;

pub use readmission::READMISSION_MAX;
pub use state::{Adopted, Certificates, Directory, Local};

use crate::records::Transaction;
use crate::registry::Registry;

/// Bytes of a request to `CertificateService`.
pub const REQUEST_MAX: usize = 16 << 10;
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub(crate) async fn run(registry: Arc<Registry>) {
    if registry.certificates.local.directory.is_none() {
        return;
    }
    while registry.caches.consistent().await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    tokio::join!(maintain(&registry), root_ca::run(&registry), warnings::run(&registry));
}

async fn maintain(registry: &Registry) {
    let (mut follower, mut flags_applied) = (keyring::Follower::default(), false);
    loop {
        let round = async {
            follower.synchronize(registry).await?;
            report(registry).await?;
            if !flags_applied {
                settings::apply_flags(registry).await?;
                flags_applied = true;
            }
            readmission::publish_file(registry).await?;
            adoption::step(registry).await?;
            rotation::step(registry).await
        };
        if let Err(error) = round.await {
            tracing::debug!(%error, "cannot update the cluster's certificate state; retrying");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Publishes what this server has installed.
async fn report(registry: &Registry) -> Result<(), StatusError> {
    let Some(installed) = registry.certificates.installed.borrow().clone() else { return Ok(()) };
    let key = format!("{}{}", records::SERVERS, registry.certificates.local.name);
    let stored = crate::records::get::<records::ServerRecord>(&registry.caches, &key).ok().flatten();
    if stored.is_some_and(|stored| stored.value == installed) || !records::may_write(registry) {
        return Ok(());
    }
    registry.records().commit(Transaction::default().put(&key, &installed)).await.map(drop)
}
