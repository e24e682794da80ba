//! The list of API servers, from which clients learn where to fail over to.
//!
//! Each server advertises its URL in a record. The record of a store member stays while the member is down, and goes when
//! the member is removed. Any other record goes when its server stops.

use proto::raftsman_v1::ApiServer;
use serde::{Deserialize, Serialize};

use crate::model::keys;
use crate::storage::cache::Caches;
use crate::storage::records::{self, Record};

/// The prefix of the records, which are named after their servers.
pub const ENDPOINTS: &str = "/registry/raftsman.io/endpoints/";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub url: String,
    pub version: String,
    pub member: bool,
    /// The leased key that exists while this server runs.
    pub registration: String,
}

/// The servers, sorted by name.
pub fn list(caches: &Caches) -> Vec<ApiServer> {
    let describe = |record: Record<Endpoint>| ApiServer {
        name: name(&record).to_owned(),
        live: is_live(caches, &record.value),
        url: record.value.url,
        version: record.value.version,
    };
    records::list(caches, ENDPOINTS).into_iter().map(describe).collect()
}

/// The name of the server that runs with this registration ID.
pub(crate) fn name_of(caches: &Caches, registration: &str) -> Option<String> {
    let servers = records::list::<Endpoint>(caches, ENDPOINTS);
    servers.iter().find(|server| server.value.registration == registration).map(|server| name(server).to_owned())
}

pub fn name(record: &Record<Endpoint>) -> &str {
    record.key.strip_prefix(ENDPOINTS).unwrap_or_default()
}

pub fn is_live(caches: &Caches, endpoint: &Endpoint) -> bool {
    caches.side.get(&format!("{}{}", keys::SERVERS, endpoint.registration)).is_some()
}
