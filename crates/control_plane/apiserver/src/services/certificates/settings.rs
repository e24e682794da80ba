//! Changing the certificate lifetime and the extra names.

use std::time::Duration;

use api::status::{self, StatusError};
use proto::raftsman_v1::CertificateConfigureRequest;

use super::Manager;
use super::keyring;

/// # Errors
/// 400 for a value that is out of bounds, or a name to remove that is not there.
pub(crate) async fn configure(manager: &Manager, request: &CertificateConfigureRequest) -> Result<(), StatusError> {
    let invalid = |error: pki::Error| status::bad_request(error.to_string());
    let removed = request.remove_names.iter().map(|name| pki::check_name(name).map_err(invalid));
    let removed = removed.collect::<Result<Vec<_>, _>>()?;
    keyring::change(manager, |keyring| {
        let mut settings = keyring.settings().clone();
        if let Some(name) = removed.iter().find(|name| !settings.names.contains(name)) {
            return Err(status::bad_request(format!("{name} is not an extra name; see `raftsman certificate list`")));
        }
        settings.lifetime = lifetime(request.lifetime_seconds).unwrap_or(settings.lifetime);
        settings.names.retain(|name| !removed.contains(name));
        settings.names.extend(request.add_names.iter().cloned());
        keyring.configure(&settings, manager.registry.now()).map_err(invalid)
    })
    .await
}

/// A request's lifetime; `None` if it has none. A negative one becomes zero, which is out of bounds.
pub(super) fn lifetime(seconds: i64) -> Option<Duration> {
    (seconds != 0).then(|| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

/// Applies `--certificate-lifetime` and `--tls-san` to the cluster.
pub(super) async fn apply_flags(manager: &Manager) -> Result<(), StatusError> {
    let local = &manager.state.local;
    if manager.state.keyring().is_none() || (local.lifetime.is_none() && local.names.is_empty()) {
        return Ok(());
    }
    let request = CertificateConfigureRequest {
        lifetime_seconds: local.lifetime.map_or(0, |lifetime| lifetime.as_secs() as i64),
        add_names: local.names.clone(),
        remove_names: Vec::new(),
    };
    match configure(manager, &request).await {
        Err(error) if matches!(error.code(), 400 | 500) => {
            tracing::error!(%error, "cannot apply --certificate-lifetime and --tls-san");
            Ok(())
        }
        result => result,
    }
}
