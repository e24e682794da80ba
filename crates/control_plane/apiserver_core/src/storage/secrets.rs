//! Encryption on the write path.

use api::kind::Kind;
use api::status::{self, StatusError};
use api::storage::{DEFAULT_PREFIX, range_prefix};
use proto::core_v1::Secret;

use crate::model::resource::resource_of;
use crate::storage::cache::Caches;
use crate::storage::commit::{Change, Condition, PreparedGroup};
use crate::storage::encryption::record::DATA_KEYS;

/// The prefix of the store keys of Secrets.
pub const SECRETS: &str = "/registry/secrets/";
const NAMESPACES: &str = "/registry/namespaces/";

/// Encrypts the Secrets that a group writes.
///
/// The group then also requires that the data keys are unchanged, even while there are none. So a server whose cache lags
/// cannot write clear text after encryption was enabled, or use a key that has been dropped.
///
/// # Errors
/// 500 if the current data key is unusable.
pub fn encrypt_secrets(caches: &Caches, group: &mut PreparedGroup) -> Result<(), StatusError> {
    let mut keyring = None;
    for change in &mut group.changes {
        if let Change::Put { key, value, .. } = change
            && let Some(name) = key.strip_prefix(SECRETS)
        {
            let encrypted = keyring.get_or_insert_with(|| caches.encryption.keyring()).encrypt(key, value);
            let failed = |error| status::internal_error(format!("cannot encrypt Secret {name}: {error}"));
            if let Some(encrypted) = encrypted.map_err(failed)? {
                *value = encrypted.into();
            }
        }
    }
    group.conditions.extend(keyring.map(|keyring| Condition { key: DATA_KEYS.to_owned(), revision: keyring.revision }));
    Ok(())
}

/// Makes a group that removes a namespace also remove its unreadable Secrets. The namespace controller does not see them.
pub fn delete_unreadable_with_namespace(caches: &Caches, group: &mut PreparedGroup) {
    let removed = group.changes.iter().filter_map(|change| match change {
        Change::Delete { key } => key.strip_prefix(NAMESPACES),
        _ => None,
    });
    let deletes: Vec<Change> = removed
        .filter(|namespace| !caches.kind(resource_of::<Secret>()).unreadable(namespace).is_empty())
        .map(|namespace| Change::DeleteUnder { prefix: range_prefix(DEFAULT_PREFIX, Secret::INFO, namespace) })
        .collect();
    group.changes.extend(deletes);
}
