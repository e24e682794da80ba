//! The list of API servers, from which clients learn where to fail over to.
//!
//! Each server advertises its URL in a record. The record of a store member stays while the member is down, and goes when
//! the member is removed. Any other record goes when its server stops.

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use proto::raftsman_v1::ApiServer;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::cache::Caches;
use crate::keys;
use crate::records::{self, Record, Records, Transaction};
use crate::storage::{Storage, health, unavailable};

/// The prefix of the records, which are named after their servers.
pub const ENDPOINTS: &str = "/registry/raftsman.io/endpoints/";
const INTERVAL: Duration = Duration::from_millis(500);
/// While a server is down, the store is asked once in this many intervals whether it is still a member.
const PRUNE_EVERY: u32 = 4;

/// How a server presents itself to clients.
#[derive(Clone, Debug)]
pub struct Advertisement {
    /// Its name, unique in the cluster.
    pub name: String,
    /// The URL at which other machines reach its API.
    pub url: String,
    /// Whether it is also the store member of this name.
    pub is_member: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Endpoint {
    url: String,
    version: String,
    member: bool,
    /// The leased key that exists while this server runs.
    registration: String,
}

/// The list as this server's cache has it.
#[derive(Debug, Default)]
pub struct ApiServers(watch::Sender<Vec<ApiServer>>);

impl ApiServers {
    /// Signals each change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<ApiServer>> {
        self.0.subscribe()
    }
}

/// The servers, sorted by name.
pub(crate) fn list(caches: &Caches) -> Vec<ApiServer> {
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

fn name(record: &Record<Endpoint>) -> &str {
    record.key.strip_prefix(ENDPOINTS).unwrap_or_default()
}

fn is_live(caches: &Caches, endpoint: &Endpoint) -> bool {
    caches.side.get(&format!("{}{}", keys::SERVERS, endpoint.registration)).is_some()
}

/// Keeps this server's record, and the list.
pub(crate) struct Advertiser {
    caches: Arc<Caches>,
    storage: Arc<Storage>,
    records: Records,
    servers: Arc<ApiServers>,
    /// The key and value of this server's record.
    own: Option<(String, Endpoint)>,
}

impl Advertiser {
    /// `registration` is the ID under which the server registers its version.
    pub(crate) fn new(registry: &crate::registry::Registry, own: Option<Advertisement>, registration: &str) -> Self {
        let own = own.map(|Advertisement { name, url, is_member }| {
            let (version, registration) = (registry.version.clone(), registration.to_owned());
            (format!("{ENDPOINTS}{name}"), Endpoint { url, version, member: is_member, registration })
        });
        Advertiser {
            caches: registry.caches.clone(),
            storage: registry.committer.storage().clone(),
            records: registry.records(),
            servers: registry.api_servers.clone(),
            own,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let publish = async {
            loop {
                let servers = list(&self.caches);
                self.servers.0.send_if_modified(|old| std::mem::replace(old, servers) != *old);
                tokio::time::sleep(INTERVAL).await;
            }
        };
        let maintain = async {
            for round in (0..PRUNE_EVERY).cycle() {
                if let Err(error) = self.maintain(round == 0).await {
                    tracing::debug!(%error, "cannot update the list of API servers; retrying");
                }
                tokio::time::sleep(INTERVAL).await;
            }
        };
        tokio::join!(publish, maintain);
    }

    async fn maintain(&self, prune: bool) -> Result<(), StatusError> {
        self.advertise().await?;
        if prune { self.prune().await } else { Ok(()) }
    }

    /// Writes this server's record if it is missing, or was written by an earlier start.
    pub(crate) async fn advertise(&self) -> Result<(), StatusError> {
        let Some((key, own)) = self.own.as_ref().filter(|(_, own)| is_live(&self.caches, own)) else { return Ok(()) };
        let stored = records::get::<Endpoint>(&self.caches, key).ok().flatten().map(|record| record.value);
        // Two running servers of one name must not overwrite each other's record in a loop.
        let is_rivals = |stored: &Endpoint| is_live(&self.caches, stored) && self.is_newer(stored, own);
        if stored.is_some_and(|stored| stored == *own || is_rivals(&stored)) {
            return Ok(());
        }
        self.records.commit(Transaction::default().put(key, own)).await.map(drop)
    }

    fn is_newer(&self, one: &Endpoint, other: &Endpoint) -> bool {
        let registered =
            |endpoint: &Endpoint| self.caches.side.revision(&format!("{}{}", keys::SERVERS, endpoint.registration));
        registered(one) > registered(other)
    }

    /// Deletes the records of servers that have stopped and are not members of the store.
    async fn prune(&self) -> Result<(), StatusError> {
        let mut stopped = records::list::<Endpoint>(&self.caches, ENDPOINTS);
        stopped.retain(|record| !is_live(&self.caches, &record.value));
        if stopped.iter().any(|record| record.value.member) {
            let members = health::member_names(&self.storage).await.map_err(|failure| unavailable(&failure))?;
            stopped.retain(|record| !(record.value.member && members.iter().any(|member| member == name(record))));
        }
        for record in stopped {
            self.records
                .commit(Transaction::default().require(&record.key, record.revision).delete(&record.key))
                .await?;
        }
        Ok(())
    }
}
