//! Which cluster key each running API server has, so that nothing is sealed with a key that one of them lacks.

use pki::seal::ClusterKey;
use serde::{Deserialize, Serialize};

use crate::storage::cache::Caches;
use crate::storage::commit::Change;
use crate::storage::{api_servers, records};

const PREFIX: &str = "/registry/raftsman.io/encryption/servers/";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Server {
    version: u32,
    host: String,
    /// The fingerprint.
    cluster_key: Option<String>,
    /// Those of all its keys, including earlier and upcoming ones.
    #[serde(default)]
    all_keys: Vec<String>,
}

fn fingerprints(caches: &Caches) -> Vec<String> {
    caches.encryption.cluster_keys.all().iter().map(ClusterKey::fingerprint).collect()
}

/// Whether the record under the registration `id` names this server's keys.
pub(crate) fn is_announced(caches: &Caches, id: &str) -> bool {
    let stored = records::get::<Server>(caches, &format!("{PREFIX}{id}"));
    matches!(stored, Ok(Some(stored)) if stored.value.all_keys == fingerprints(caches))
}

/// A server that lacks the expected key.
#[derive(Debug)]
pub struct Mismatch {
    /// It is the current process of a named server. Otherwise it may be one that has just been restarted.
    pub is_certain: bool,
    pub description: String,
}

/// This server's record, under the lease of its registration `id`.
pub(crate) fn announcement(caches: &Caches, id: &str, lease: i64) -> Change {
    let server = Server {
        version: 1,
        host: nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned(),
        cluster_key: caches.encryption.cluster_key().map(|key| key.fingerprint()),
        all_keys: fingerprints(caches),
    };
    let value = serde_json::to_vec(&server).expect("it has no maps");
    Change::Put { key: format!("{PREFIX}{id}"), value: value.into(), lease }
}

/// This server's cluster key, if every running server has the same.
pub fn shared_cluster_key(caches: &Caches) -> Option<ClusterKey> {
    caches.encryption.cluster_key().filter(|key| mismatches(caches, &key.fingerprint()).is_empty())
}

/// The servers that lack the cluster key with this fingerprint.
pub fn mismatches(caches: &Caches, fingerprint: &str) -> Vec<Mismatch> {
    let mut servers = records::list::<Server>(caches, PREFIX);
    servers
        .retain(|server| server.value.cluster_key.iter().chain(&server.value.all_keys).all(|key| key != fingerprint));
    let describe = |server: records::Record<Server>| {
        let name = api_servers::name_of(caches, &server.key[PREFIX.len()..]);
        let is_certain = name.is_some();
        let who =
            name.map_or_else(|| format!("an API server on {}", server.value.host), |name| format!("server {name}"));
        let description = match server.value.cluster_key {
            Some(other) => format!("{who} has cluster key {other}"),
            None => format!("{who} has no cluster.key"),
        };
        Mismatch { is_certain, description }
    };
    servers.into_iter().map(describe).collect()
}
