//! The requests for a new cluster key in the store, and their replies. `pki::exchange` protects both.

use api::status::StatusError;
use apiserver_core::storage::records::{self, Transaction};
use pki::exchange::Party;
use pki::seal::ClusterKey;

use crate::registry::Registry;

/// A key continues with `FINGERPRINT/REQUEST`. Its value is the reply, or null.
const PREFIX: &str = "/registry/raftsman.io/pki/key-requests/";

/// This server's open request, and its store key.
#[derive(Default)]
pub(super) struct Requester(Option<(Party, String)>);

impl Requester {
    /// Returns the key `wanted` if a server has sent it. Otherwise makes sure that a request is open.
    pub async fn poll(
        &mut self,
        registry: &Registry,
        old: &ClusterKey,
        wanted: &str,
    ) -> Result<Option<ClusterKey>, StatusError> {
        let prefix = format!("{PREFIX}{wanted}/");
        if let Some((_, key)) = self.0.as_ref().filter(|(_, key)| key.starts_with(&prefix))
            && let Some(record) = records::get::<Option<String>>(&registry.caches, key)?
        {
            return Ok(record.value.and_then(|reply| self.0.take()?.0.accept(&reply, wanted)));
        }
        let (party, request) = Party::request(old);
        let key = prefix + &request;
        let mut transaction = Transaction::default().put(&key, &None::<String>);
        if let Some((_, obsolete)) = self.0.replace((party, key)) {
            transaction = transaction.delete(&obsolete);
        }
        registry.records().commit(transaction).await.map(|_| None)
    }
}

pub(super) async fn reply(registry: &Registry, old: &ClusterKey, new: &ClusterKey) -> Result<(), StatusError> {
    let prefix = format!("{PREFIX}{}/", new.fingerprint());
    for open in records::list::<Option<String>>(&registry.caches, &prefix).iter().filter(|it| it.value.is_none()) {
        if let Some(reply) = Party::reply(&open.key[prefix.len()..], old, new) {
            registry
                .records()
                .commit(Transaction::default().require(&open.key, open.revision).put(&open.key, &reply))
                .await?;
        }
    }
    Ok(())
}

pub(super) async fn clear(registry: &Registry) -> Result<(), StatusError> {
    for (key, _) in registry.caches.side.entries(PREFIX) {
        registry.records().commit(Transaction::default().delete(&key)).await?;
    }
    Ok(())
}
