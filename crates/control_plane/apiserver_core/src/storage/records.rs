//! Cluster state that is not a Kubernetes object: JSON values under `/registry/raftsman.io/`, read from the watch cache and
//! written with compare-and-swap.
//!
//! ```ignore
//! let token = records::get::<Token>(&caches, &key)?;        // from the cache, which may lag
//! registry.records().update(&key, |old: Option<Token>| {    // runs again after a conflict
//!     let token = old.ok_or_else(unknown_token)?;
//!     Ok((Update::Put(Token { uses: token.uses + 1, ..token }), ()))
//! }).await?;
//! ```
//!
//! Keys are whole store keys. Writes are essential, so a store alarm does not reject them.

use std::sync::Arc;

use api::status::{self, StatusError};
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::storage::cache::Caches;
use crate::storage::client::unavailable;
use crate::storage::commit::{Change, Committer, Condition, Outcome, PreparedGroup};

/// How often [`Records::update`] may lose against other writers.
const MAX_ATTEMPTS: u32 = 32;

/// A decoded value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record<T> {
    pub key: String,
    pub value: T,
    /// The revision that wrote it.
    pub revision: i64,
}

/// What [`Records::update`] does with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update<T> {
    Put(T),
    Delete,
    Keep,
}

/// Decodes a stored value.
///
/// # Errors
/// 500. It names the key but quotes nothing of the value, which may be secret.
pub fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, StatusError> {
    serde_json::from_slice(value).map_err(|error| {
        status::internal_error(format!("the store key {key} has an invalid value (at column {})", error.column()))
    })
}

/// One record from the cache.
///
/// # Errors
/// As [`decode`].
pub fn get<T: DeserializeOwned>(caches: &Caches, key: &str) -> Result<Option<Record<T>>, StatusError> {
    let Some(side) = caches.side.get(key) else { return Ok(None) };
    Ok(Some(Record { key: key.to_owned(), value: decode(key, &side.value)?, revision: side.revision }))
}

/// The records under a prefix from the cache, in key order. Invalid ones are logged and skipped.
pub fn list<T: DeserializeOwned>(caches: &Caches, prefix: &str) -> Vec<Record<T>> {
    let mut records = Vec::new();
    for (key, side) in caches.side.entries(prefix) {
        match decode(&key, &side.value) {
            Ok(value) => records.push(Record { key, value, revision: side.revision }),
            Err(error) => tracing::warn!(%error, "skipping a record"),
        }
    }
    records
}

/// Writes to several keys that happen together or not at all.
#[derive(Clone, Debug, Default)]
pub struct Transaction(PreparedGroup);

impl Transaction {
    /// Requires that `key` was last written at `revision`; 0 requires that it does not exist. It may be an object's key.
    #[must_use]
    pub fn require(mut self, key: &str, revision: i64) -> Self {
        self.0.conditions.push(Condition { key: key.to_owned(), revision });
        self
    }

    #[must_use]
    pub fn put<T: Serialize>(self, key: &str, value: &T) -> Self {
        self.put_leased(key, value, 0)
    }

    /// As [`Transaction::put`]; the key is deleted when the store lease expires.
    #[must_use]
    pub fn put_leased<T: Serialize>(mut self, key: &str, value: &T, lease: i64) -> Self {
        let value = serde_json::to_vec(value).expect("a record's maps have string keys");
        self.0.changes.push(Change::Put { key: key.to_owned(), value: value.into(), lease });
        self
    }

    #[must_use]
    pub fn delete(mut self, key: &str) -> Self {
        self.0.changes.push(Change::Delete { key: key.to_owned() });
        self
    }
}

/// Consistent reads and writes of records. Cheap to clone.
#[derive(Clone)]
pub struct Records {
    caches: Arc<Caches>,
    committer: Committer,
}

impl Records {
    pub fn new(caches: Arc<Caches>, committer: Committer) -> Self {
        Records { caches, committer }
    }

    /// As [`get`], once the cache is as new as the store.
    ///
    /// # Errors
    /// Also 503 or 504 without a quorum.
    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Record<T>>, StatusError> {
        self.caches.consistent().await?;
        get(&self.caches, key)
    }

    /// As [`list`], once the cache is as new as the store.
    ///
    /// # Errors
    /// 503 or 504 without a quorum.
    pub async fn list<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<Record<T>>, StatusError> {
        self.caches.consistent().await?;
        Ok(list(&self.caches, prefix))
    }

    /// Returns the revision of the write, or `None` if a requirement did not hold. Either way, this server's cache then shows
    /// the outcome.
    ///
    /// # Errors
    /// The store's. After 503 or 504 the write may have happened.
    pub fn commit(&self, transaction: Transaction) -> BoxFuture<'_, Result<Option<i64>, StatusError>> {
        Box::pin(async move {
            let outcome = self.committer.commit(&[transaction.0]).await.map_err(|failure| unavailable(&failure))?.pop();
            match outcome.expect("one outcome per group") {
                Outcome::Done { revision } => {
                    // The write has happened, so a cache that lags for seconds must not turn it into an error.
                    self.caches.reached(revision).await.ok();
                    Ok(Some(revision))
                }
                Outcome::Conflict { revision, .. } => self.caches.reached(revision).await.map(|()| None),
            }
        })
    }

    /// Reads a key consistently, lets `decide` choose its new state, and writes that unless the key has changed meanwhile, in
    /// which case it starts over. Returns the second value of the call to `decide` that took effect.
    ///
    /// # Errors
    /// Those of `decide`, [`Records::get`] and [`Records::commit`]; 409 after too many conflicts.
    pub async fn update<T, R>(
        &self,
        key: &str,
        mut decide: impl FnMut(Option<T>) -> Result<(Update<T>, R), StatusError>,
    ) -> Result<R, StatusError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.caches.consistent().await?;
        for _ in 0..MAX_ATTEMPTS {
            let (transaction, result) = {
                let old = get::<T>(&self.caches, key)?;
                let unchanged = Transaction::default().require(key, old.as_ref().map_or(0, |old| old.revision));
                match decide(old.map(|old| old.value))? {
                    (Update::Put(value), result) => (unchanged.put(key, &value), result),
                    (Update::Delete, result) => (unchanged.delete(key), result),
                    (Update::Keep, result) => return Ok(result),
                }
            };
            if self.commit(transaction).await?.is_some() {
                return Ok(result);
            }
        }
        Err(status::failure(409, "Conflict", format!("too many concurrent writes to {key}; try again")))
    }
}
