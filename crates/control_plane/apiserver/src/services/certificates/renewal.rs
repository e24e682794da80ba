//! Renewal for callers that do not hold the CA keys: nodes, administrators and separate controllers.
//!
//! A request carries the current certificate and is signed with its key. So a token, which can be revoked, never turns into a
//! certificate, and the same request serves for readmission, where TLS no longer accepts the certificate.

use std::sync::Arc;

use api::status::{self, StatusError};
use apiserver_core::auth::{CONTROL_PLANE, Certificate, MASTERS, NODES, SIMULATED_NODES};
use apiserver_core::model::context::{Identity, RequestContext};
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::records::Transaction;
use pki::{Info, Issuer, Keyring, Subject};
use proto::raftsman_v1::{CertificateCheckResponse, CertificateRenewRequest, CertificateRenewResponse};

use super::Manager;
use super::records::{self, Held, NodeRecord};
use super::{keyring, overview};

/// Other users have tokens, or certificates that an operator signed with an expiry on purpose.
const RENEWABLE: [&str; 4] = [NODES, SIMULATED_NODES, CONTROL_PLANE, MASTERS];
/// Calls of `Check` per second that all agents together aim for.
const CHECKS_PER_SECOND: usize = 100;

/// Tells a caller what to trust and whether to renew, and records a node's certificate.
///
/// # Errors
/// 400 if `certificate` is not one; 403 if it is not the caller's.
pub(crate) async fn check(
    manager: &Manager,
    ctx: &RequestContext,
    certificate: &str,
) -> Result<CertificateCheckResponse, StatusError> {
    let keyring = manager.state.keyring();
    let mut response = CertificateCheckResponse {
        managed: keyring.is_some(),
        ca_bundle: manager.state.trust.root_ca(),
        renew: false,
        poll_seconds: poll_seconds(manager, keyring.as_deref()),
    };
    if certificate.is_empty() {
        return Ok(response);
    }
    let info = own_certificate(&ctx.identity, certificate)?;
    let node = ctx.identity.node().and_then(|name| find_node(manager, name));
    if let Some(keyring) = &keyring {
        response.renew = info.is_due(keyring.settings().lifetime, ctx.now)
            || info.issuer != keyring.api.signer().info().common_name
            || (node.is_some() && info.uid.is_none());
    }
    // A node must be able to renew even if the store takes no write.
    if let (Some(node), false) = (node, response.renew)
        && let Err(error) = record(manager, &node, &info).await
    {
        tracing::debug!(%error, node = node.name(), "cannot record the node's certificate");
    }
    Ok(response)
}

/// # Errors
/// 400 for a malformed request; 403 unless the caller holds a valid certificate that can be renewed; 412 if the cluster is
/// not managed.
pub(crate) fn renew(
    manager: &Manager,
    ctx: &RequestContext,
    request: &CertificateRenewRequest,
) -> Result<CertificateRenewResponse, StatusError> {
    let info = own_certificate(&ctx.identity, &request.certificate)?;
    apiserver_core::auth::audit::name(&info.common_name);
    let keyring = keyring::require(manager)?;
    let issuer = verify(&keyring, &info, request)?;
    if issuer == Issuer::Retired || info.validity().is_expired(ctx.now) {
        return Err(denied("the certificate has expired, or its CA was retired"));
    }
    require_unrevoked(manager, &info)?;
    let only_key = keyring.rotation().and_then(|rotation| rotation.admin_key);
    let is_old_admin = issuer == Issuer::Outgoing && info.groups.iter().any(|group| group == MASTERS);
    if is_old_admin && only_key.is_some() && pki::csr_key_hash(&request.csr).ok() != only_key {
        return Err(denied("the CA of this certificate is being retired; copy admin.kubeconfig from a server again"));
    }
    issue(manager, &keyring, &info, &request.csr)
}

pub(super) fn parse(certificate: &str) -> Result<Info, StatusError> {
    Info::from_pem(certificate).map_err(|error| status::bad_request(format!("invalid certificate: {error}")))
}

/// Checks that the cluster issued the certificate, and that its holder made the request.
pub(super) fn verify(keyring: &Keyring, info: &Info, request: &CertificateRenewRequest) -> Result<Issuer, StatusError> {
    let issuer = keyring.api.issuer_of(info).filter(|_| info.is_canonical());
    let issuer = issuer.ok_or_else(|| denied("the certificate is not from this cluster's current or previous CA"))?;
    if !pki::verify_proof(info, &request.csr, &request.signature) {
        return Err(denied("the request is not signed with the certificate's key"));
    }
    Ok(issuer)
}

/// The successor of a verified certificate. That of a node is bound to its Node.
pub(super) fn issue(
    manager: &Manager,
    keyring: &Keyring,
    old: &Info,
    csr: &str,
) -> Result<CertificateRenewResponse, StatusError> {
    let group = RENEWABLE.into_iter().find(|group| old.groups.iter().any(|own| own == group));
    let group = group.ok_or_else(|| {
        denied("only the certificates of nodes, the control plane and administrators can be renewed; use `raftsman user add`")
    })?;
    let uid = match node_name(old) {
        Some(name) => Some(node_of(manager, name, old)?.uid()),
        None => old.uid.clone(),
    };
    let subject = Subject { uid: uid.as_deref(), renews: Some(old), ..Subject::client(&old.common_name, group) };
    let now = manager.registry.now();
    let issued = keyring.api.signer().sign_request(csr, &subject, keyring.settings().lifetime, now);
    let certificate = issued.map_err(|error| match error {
        pki::Error::Csr(_) => status::bad_request(error.to_string()),
        error => status::internal_error(error),
    })?;
    if let Some(new) = Certificate::from_pem(certificate.as_bytes()).map(Arc::new) {
        apiserver_core::auth::audit::issued(&new.identity.proof.id);
        // So that it is listed even if its holder never uses it.
        manager.registry.uses.note(&new.identity, Some(&new), now.timestamp());
    }
    Ok(CertificateRenewResponse { certificate, ca_bundle: keyring.api.bundle() })
}

pub(super) fn require_unrevoked(manager: &Manager, info: &Info) -> Result<(), StatusError> {
    let message = "the certificate was revoked; for a node, delete the Node and join it again with a token";
    if manager.state.is_revoked(info) { Err(denied(message)) } else { Ok(()) }
}

pub(super) fn node_name(info: &Info) -> Option<&str> {
    info.common_name.strip_prefix("system:node:").filter(|_| info.groups.iter().any(|group| group == NODES))
}

/// The Node that a certificate stands for.
pub(super) fn node_of(manager: &Manager, name: &str, info: &Info) -> Result<Arc<CachedObject>, StatusError> {
    let node = find_node(manager, name).filter(|node| info.uid.as_ref().is_none_or(|uid| *uid == node.uid()));
    node.ok_or_else(|| {
        denied(format!("the Node {name} of this certificate does not exist; join it again with a token"))
    })
}

pub(super) fn denied(message: impl Into<String>) -> StatusError {
    status::failure(403, "Forbidden", message)
}

fn find_node(manager: &Manager, name: &str) -> Option<Arc<CachedObject>> {
    manager.registry.caches.kind(resource_of::<proto::core_v1::Node>()).get(name)
}

fn own_certificate(caller: &Identity, certificate: &str) -> Result<Info, StatusError> {
    let info = parse(certificate)?;
    if caller.impersonation.is_some() || info.common_name != caller.name {
        return Err(denied("the certificate is not the caller's own"));
    }
    Ok(info)
}

async fn record(manager: &Manager, node: &CachedObject, info: &Info) -> Result<(), StatusError> {
    let (old, held) = (overview::node_record(manager, node), Held::new("node", info));
    if old.as_ref().is_some_and(|old| old.certificate == held) {
        return Ok(());
    }
    let is_genuine = match manager.state.keyring() {
        Some(keyring) => keyring.api.issuer_of(info) == Some(Issuer::Current),
        None => info.is_signed_by(&manager.state.trust.root_ca()),
    };
    if !is_genuine {
        return Err(denied("the certificate is not from this cluster's CA"));
    }
    let since = old.filter(|old| old.certificate.issuer == held.issuer).map(|old| old.issuer_since);
    let issuer_since = since.unwrap_or_else(|| manager.registry.now().timestamp());
    let record = NodeRecord { format: records::FORMAT, uid: node.uid(), certificate: held, issuer_since };
    let key = format!("{}{}", records::NODES, node.name());
    manager.registry.records().commit(Transaction::default().put(&key, &record)).await.map(drop)
}

fn poll_seconds(manager: &Manager, keyring: Option<&Keyring>) -> i32 {
    let wanted = match keyring {
        Some(keyring) if keyring.rotation().is_some_and(|rotation| rotation.retire_early) => 1,
        Some(keyring) => (keyring.settings().lifetime.as_secs() / 30).min(5),
        None => 5,
    };
    let nodes = manager.registry.caches.kind(resource_of::<proto::core_v1::Node>()).len();
    wanted.max((nodes / CHECKS_PER_SECOND) as u64).clamp(1, 60) as i32
}
