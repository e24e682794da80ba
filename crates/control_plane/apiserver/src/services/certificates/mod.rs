//! The cluster's certificates: the keyring in the store, renewal for nodes and administrators, CA rotation and adoption.
//!
//! Servers issue their own certificates from a local copy of the keyring, and report what they have installed. Agents poll
//! [`renewal::check`], which records what they use. Every server runs the same tasks, and compare-and-swap lets one of them
//! take each step, so there is no leader.

pub(crate) mod adoption;
pub(super) mod keyring;
pub(crate) mod list;
pub(super) mod overview;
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
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::Transaction;
pub use state::{Adopted, Certificates, Directory, Local};

use crate::registry::Registry;

/// Bytes of a request to `CertificateService`.
pub const REQUEST_MAX: usize = 16 << 10;
const INTERVAL: Duration = Duration::from_millis(500);

/// What the operations on certificates work with.
#[derive(Clone)]
pub(crate) struct Manager {
    pub registry: Arc<Registry>,
    pub state: Arc<Certificates>,
}

/// Runs until it is dropped.
pub(crate) async fn run(manager: Manager) {
    manager.state.caches.set(Arc::downgrade(&manager.registry.caches)).ok();
    while manager.registry.caches.consistent().await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    if manager.state.local.directory.is_none() {
        return root_ca::run(&manager).await;
    }
    tokio::join!(maintain(&manager), root_ca::run(&manager), warnings::run(&manager));
}

async fn maintain(manager: &Manager) {
    let mut reconciler = Reconciler::periodic("update the cluster's certificate state", INTERVAL).quiet();
    let (mut follower, mut flags_applied) = (keyring::Follower::default(), false);
    loop {
        let round = async {
            follower.synchronize(manager).await?;
            report(manager).await?;
            if !flags_applied {
                settings::apply_flags(manager).await?;
                flags_applied = true;
            }
            readmission::publish_file(manager).await?;
            adoption::step(manager).await?;
            rotation::step(manager).await
        };
        reconciler.pass(round).await;
    }
}

/// Publishes what this server has installed.
async fn report(manager: &Manager) -> Result<(), StatusError> {
    let Some(installed) = manager.state.installed.borrow().clone() else { return Ok(()) };
    let key = format!("{}{}", records::SERVERS, manager.state.local.name);
    let stored =
        apiserver_core::storage::records::get::<records::ServerRecord>(&manager.registry.caches, &key).ok().flatten();
    if stored.is_some_and(|stored| stored.value == installed) {
        return Ok(());
    }
    manager.registry.records().commit(Transaction::default().put(&key, &installed)).await.map(drop)
}
