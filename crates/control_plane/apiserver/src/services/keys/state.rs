//! The keys as `raftsman status` needs them, and the record of their last publication.

use api::status::{self, StatusError};
use apiserver_core::auth::{ISSUER, ServiceAccountKeys};
use apiserver_core::storage::api_servers;
use apiserver_core::storage::records::{self, Transaction};
use proto::raftsman_v1::{KeyPublication, KeyState};
use serde::{Deserialize, Serialize};

use super::describe;
use crate::registry::Registry;

const PUBLICATION: &str = "/registry/raftsman.io/key-publication";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Publication {
    location: String,
    key_ids: Vec<String>,
}

pub(crate) async fn record(registry: &Registry, publication: KeyPublication) -> Result<(), StatusError> {
    apiserver_core::auth::audit::name("service-account:publish");
    let KeyPublication { location, key_ids } = publication;
    if !(1..=4096).contains(&location.len()) || key_ids.len() > 16 || key_ids.iter().any(|id| id.len() > 64) {
        let message = "publication needs a location of 1 to 4096 bytes, and at most 16 key IDs of at most 64 bytes";
        return Err(status::bad_request(message));
    }
    let write = Transaction::default().put(PUBLICATION, &Publication { location, key_ids });
    registry.records().commit(write).await.map(drop)
}

/// Reads only this server's memory, so it needs no quorum.
pub(crate) fn get(registry: &Registry) -> KeyState {
    let (caches, keyring) = (&registry.caches, registry.trust.keyring());
    let mut own = vec![ISSUER.to_owned(), format!("{ISSUER}.cluster.local")];
    own.extend(api_servers::list(caches).into_iter().map(|server| server.url));
    let is_external = |url: &String| !own.iter().any(|own| url.starts_with(&format!("{own}/")));
    let mut urls = registry.keys.issuer.key_set_urls().into_iter();
    let publication = records::get::<Publication>(caches, PUBLICATION).ok().flatten().map(|record| record.value);
    KeyState {
        signing_keys: match &keyring {
            Some(keyring) => describe(keyring.service_account_key(), keyring.signing_keys(), ServiceAccountKeys::id_of),
            None => describe(&registry.keys.signer_id(), &pki::Succession::default(), str::to_owned),
        },
        next_cluster_key: keyring.and_then(|keyring| keyring.cluster_keys().next.clone()).unwrap_or_default(),
        key_set_url: urls.next().filter(is_external).unwrap_or_default(),
        earlier_key_set_urls: urls.filter(is_external).collect(),
        publication: publication.map(|Publication { location, key_ids }| KeyPublication { location, key_ids }),
    }
}
