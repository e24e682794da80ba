//! Readmission: for a limited time, nodes may exchange a certificate that has expired, or whose CA was retired.

use api::status::{self, StatusError};
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::records::Transaction;
use pki::readmission::READMISSION_MAX;
use pki::{Info, Issuer};
use proto::raftsman_v1::{AllowReadmissionRequest, CertificateRenewRequest, CertificateRenewResponse};

use super::Manager;
use super::records::{self, Held, READMISSION, READMISSION_FILE, Readmission};
use super::renewal::{self, denied};
use super::{keyring, overview};

/// The permission that is in effect.
pub(super) fn current(manager: &Manager) -> Option<Readmission> {
    let stored =
        apiserver_core::storage::records::get::<Readmission>(&manager.registry.caches, READMISSION).ok().flatten()?;
    Some(stored.value).filter(|readmission| readmission.until > manager.registry.now().timestamp())
}

/// Replaces the permission. Returns when it ends.
///
/// # Errors
/// 400 for a duration that is out of bounds; 404 for an unknown node; 412 if the cluster is not managed.
pub(crate) async fn allow(manager: &Manager, request: AllowReadmissionRequest) -> Result<i64, StatusError> {
    keyring::require(manager)?;
    if !(0..=READMISSION_MAX).contains(&request.seconds) {
        return Err(status::bad_request("readmission can last at most 30 days"));
    }
    manager.registry.caches.consistent().await?;
    let nodes = resource_of::<proto::core_v1::Node>();
    if let Some(name) = request.nodes.iter().find(|name| manager.registry.caches.kind(nodes).get(name).is_none()) {
        return Err(status::not_found(nodes.info, name));
    }
    let until = manager.registry.now().timestamp() + request.seconds;
    let readmission = Readmission { format: records::FORMAT, until, nodes: request.nodes };
    manager.registry.records().commit(Transaction::default().put(READMISSION, &readmission)).await?;
    Ok(until)
}

/// Moves a permission that was given without a quorum from this server's directory into the store.
pub(super) async fn publish_file(manager: &Manager) -> Result<(), StatusError> {
    let local = &manager.state.local;
    let Some(directory) = local.directory.as_ref().filter(|_| manager.state.keyring().is_some()) else { return Ok(()) };
    let path = directory.path(READMISSION_FILE);
    let Ok(bytes) = std::fs::read(&path) else { return Ok(()) };
    match serde_json::from_slice::<Readmission>(&bytes) {
        Ok(readmission) => {
            manager.registry.records().commit(Transaction::default().put(READMISSION, &readmission)).await?;
        }
        Err(error) => {
            tracing::warn!("discarding {}: {error}; run `raftsman certificate readmit` again", path.display())
        }
    }
    // The command may have run again meanwhile.
    if std::fs::read(&path).is_ok_and(|now| now == bytes) {
        std::fs::remove_file(&path).map_err(status::internal_error)?;
    }
    Ok(())
}

/// Issues a certificate to an anonymous caller that proves to hold a node's last one.
///
/// # Errors
/// 400 for a malformed request; 403 with the reason; 412 if the cluster is not managed.
pub(crate) async fn readmit(
    manager: &Manager,
    request: &CertificateRenewRequest,
) -> Result<CertificateRenewResponse, StatusError> {
    let keyring = keyring::require(manager)?;
    let info = renewal::parse(&request.certificate)?;
    // Until here the caller is unknown, and must learn nothing about the cluster.
    let issuer = renewal::verify(&keyring, &info, request)?;
    let name = renewal::node_name(&info).ok_or_else(|| denied("only nodes can be readmitted"))?;
    apiserver_core::auth::audit::name(name);
    // It was issued while the clock was ahead. It would become valid anyway, so replacing it grants nothing.
    let is_postdated = issuer != Issuer::Retired && manager.registry.now() < info.not_before;
    let is_allowed = || {
        is_postdated
            || current(manager)
                .is_some_and(|allowed| allowed.nodes.is_empty() || allowed.nodes.iter().any(|node| node == name))
    };
    if is_allowed() {
        // A revocation that this server has not seen yet must count.
        manager.registry.caches.consistent().await?;
    }
    renewal::require_unrevoked(manager, &info)?;
    let node = renewal::node_of(manager, name, &info)?;
    let last = overview::node_record(manager, &node).map(|record| record.certificate);
    if !is_last(&info, issuer, last.as_ref()) {
        return Err(denied(format!("this is not the last certificate of the node {name}; join it again with a token")));
    }
    if !is_allowed() {
        return Err(denied("readmission is not allowed now; an administrator must run `raftsman certificate readmit`"));
    }
    let response = renewal::issue(manager, &keyring, &info, &request.csr)?;
    tracing::info!(node = name, "readmitted a node");
    Ok(response)
}

/// A node may have saved a newer certificate than it has reported. A retired CA may have been compromised, so its signature
/// alone proves nothing.
fn is_last(info: &Info, issuer: Issuer, reported: Option<&Held>) -> bool {
    match reported {
        Some(reported) if reported.fingerprint == info.fingerprint() => true,
        _ if issuer == Issuer::Retired => false,
        Some(reported) => info.validity().issued_at() >= reported.validity.issued_at(),
        None => true,
    }
}
