//! The steps of a rotation of the service account key. A cluster can stay between any two.

use api::status::{self, StatusError};
use pki::Keyring;
use proto::raftsman_v1::{StepSigningKeyRequest, TokenIssuer};

use super::{lagging_servers, prepare};
use crate::registry::Registry;
use crate::services::certificates::{Manager, keyring, overview};

/// Seconds in which an agent replaces a Pod's token file, and Kubernetes' client libraries read it again.
const FORCED_GRACE: i64 = 120;
/// Seconds for which another server may still have signed with the previous key.
const SWITCH_LAG: i64 = 2;

/// Returns what the step waits for; empty if it was taken.
pub(crate) async fn step(manager: &Manager, request: &StepSigningKeyRequest) -> Result<Vec<String>, StatusError> {
    apiserver_core::auth::audit::name(&format!("service-account:{}", request.step));
    prepare(manager).await?;
    let now = manager.registry.now();
    keyring::change(manager, |keyring| {
        let mut waiting = lagging_servers(manager, keyring);
        match request.step.as_str() {
            "prepare" => {
                keyring::require_settled(keyring)?;
                keyring.prepare_signing_key().map_err(|error| status::bad_request(error.to_string()))?;
                waiting.clear();
            }
            "activate" if waiting.is_empty() => keyring.activate_signing_key(now),
            "activate" => {}
            "retire" => {
                waiting.extend(old_pods(manager, keyring, request.force, now.timestamp()));
                if waiting.is_empty() {
                    keyring.retire_signing_keys();
                }
            }
            _ => return Err(status::bad_request("the step must be prepare, activate or retire")),
        }
        Ok(waiting)
    })
    .await
}

fn old_pods(manager: &Manager, keyring: &Keyring, force: bool, now: i64) -> Option<String> {
    let switched = keyring.signing_keys().previous.first()?.at + SWITCH_LAG;
    let pods = overview::pods_started_by(manager, |_| Some(switched));
    let what = if force { "to read their new tokens, for two minutes" } else { "to end, unless you pass --force" };
    let waits = !pods.is_empty() && (!force || now < switched + FORCED_GRACE);
    waits.then(|| format!("Pods from before the rotation {what}: {}", overview::some_of(&pods)))
}

pub(crate) fn issuer(registry: &Registry) -> TokenIssuer {
    let keys = &registry.keys;
    TokenIssuer {
        issuer: keys.issuer.current().to_owned(),
        key_id: keys.signer_id(),
        configuration: keys.issuer.configuration().to_string(),
        key_set: keys.key_set().to_string(),
    }
}
