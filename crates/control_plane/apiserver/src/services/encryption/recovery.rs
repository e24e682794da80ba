//! The record that a copy of the cluster key exists outside the servers.

use api::status::{self, StatusError};
use apiserver_core::storage::records::Transaction;
use pki::seal::{OpenError, PROOF};
use proto::meta_v1::Time;
use proto::raftsman_v1::RecoveryKeyState;
use serde::{Deserialize, Serialize};

use super::refused;
use crate::registry::Registry;

/// The store key of the confirmation.
pub const RECOVERY_KEY: &str = "/registry/raftsman.io/recovery-key";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Confirmation {
    version: u32,
    /// The fingerprint of the key that was confirmed.
    cluster_key: String,
    /// Seconds since 1970.
    time: i64,
    user: String,
}

/// Checks a [`pki::seal::proof`] and records it.
pub(crate) async fn confirm(registry: &Registry, user: &str, proof: &[u8]) -> Result<RecoveryKeyState, StatusError> {
    let key = registry.caches.encryption.cluster_key();
    let key = key.ok_or_else(|| refused("this server has no cluster.key, so there is no recovery key to confirm"))?;
    key.open(PROOF, proof).map_err(|error| match error {
        OpenError::WrongKey { expected: offered, actual } => refused(format!(
            "this is a valid key, but not this cluster's: its fingerprint is {offered}, and the cluster's is {actual}; \
             get the right one with `raftsman recovery-key export` on a server"
        )),
        OpenError::Corrupt => status::bad_request("the proof is invalid"),
    })?;
    let time = registry.now().timestamp();
    let confirmation = Confirmation { version: 1, cluster_key: key.fingerprint(), time, user: user.to_owned() };
    registry.records().commit(Transaction::default().put(RECOVERY_KEY, &confirmation)).await?;
    Ok(describe(key.fingerprint(), Some(confirmation)))
}

/// The state of the key with this fingerprint. The confirmation of another key does not count.
pub(crate) fn describe(fingerprint: String, confirmation: Option<Confirmation>) -> RecoveryKeyState {
    let confirmation = confirmation.filter(|confirmation| confirmation.cluster_key == fingerprint);
    RecoveryKeyState {
        fingerprint,
        confirmed: confirmation
            .as_ref()
            .map(|confirmation| Time { seconds: Some(confirmation.time), ..Time::default() }),
        confirmed_by: confirmation.map(|confirmation| confirmation.user).unwrap_or_default(),
    }
}
