//! Keeps this server's record in the list of API servers, and publishes that list's changes.

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::model::keys;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::api_servers::{ENDPOINTS, Endpoint, is_live, list, name};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::client::{Storage, health, unavailable};
use apiserver_core::storage::records::{self, Records, Transaction};
use proto::raftsman_v1::ApiServer;
use tokio::sync::watch;

use crate::registry::Registry;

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

/// The list as this server's cache has it.
#[derive(Debug, Default)]
pub struct ApiServers(watch::Sender<Vec<ApiServer>>);

impl ApiServers {
    /// Signals each change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<ApiServer>> {
        self.0.subscribe()
    }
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
    pub(crate) fn new(
        registry: &Registry,
        servers: Arc<ApiServers>,
        own: Option<Advertisement>,
        version: &str,
        registration: &str,
    ) -> Self {
        let own = own.map(|Advertisement { name, url, is_member }| {
            let (version, registration) = (version.to_owned(), registration.to_owned());
            (format!("{ENDPOINTS}{name}"), Endpoint { url, version, member: is_member, registration })
        });
        Advertiser {
            caches: registry.caches.clone(),
            storage: registry.committer.storage().clone(),
            records: registry.records(),
            servers,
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
            let mut reconciler = Reconciler::periodic("update the list of API servers", INTERVAL).quiet();
            for round in (0..PRUNE_EVERY).cycle() {
                reconciler.pass(self.maintain(round == 0)).await;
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
