//! The cluster's network settings and NetworkPolicies, as the watch cache has them.

use api::network::{SETTINGS_KEY, Settings};
use proto::networking_v1::NetworkPolicy;

use crate::storage::cache::{CachedObject, Caches};
use crate::storage::records;

/// The stored settings, or the defaults.
pub fn settings(caches: &Caches) -> Settings {
    records::get(caches, SETTINGS_KEY).ok().flatten().map(|record| record.value).unwrap_or_default()
}

/// A cached policy, without the metadata that only takes memory.
pub fn decode_policy(object: &CachedObject) -> Option<NetworkPolicy> {
    let mut policy = object.decode().downcast::<NetworkPolicy>()?;
    let metadata = policy.metadata.get_or_insert_default();
    (metadata.annotations, metadata.managed_fields) = Default::default();
    Some(policy)
}
