//! Writes the last use of each credential to the store. For certificates and OIDC users, that record is all that the store has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::auth::uses::Use;
use apiserver_core::auth::{AUTHENTICATED, StoredCertificate, is_component};
use apiserver_core::model::context::Proof;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{self, Transaction};
use serde::{Deserialize, Serialize};

use super::{BATCH, Credentials};

/// The prefix of a [`Used`] record's key, which continues with the listed ID.
pub(super) const USED: &str = "/registry/raftsman.io/credentials/used/";
const INTERVAL: Duration = Duration::from_secs(10);
/// Intervals between two removals of obsolete records.
const PRUNE_EVERY: usize = 60;
const RENEWALS_MAX: usize = 32;
/// Other servers write the same records.
const ATTEMPTS: usize = 5;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Used {
    pub user: String,
    pub groups: Vec<String>,
    pub proof: Proof,
    /// In Unix seconds.
    pub time: i64,
    /// Of the original and its renewals, the one that lasts longest.
    pub certificate: Option<StoredCertificate>,
    /// The IDs of the latest of them.
    pub renewals: Vec<String>,
}

impl Credentials {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut reconciler = Reconciler::periodic("record the use of credentials", INTERVAL).quiet();
        reconciler.next_due().await;
        loop {
            for _ in 0..PRUNE_EVERY {
                reconciler.pass(self.flush()).await;
            }
            reconciler.attempt(self.prune()).await;
        }
    }

    /// Stores the uses on this server. After a failure they stay pending.
    pub(super) async fn flush(&self) -> Result<(), StatusError> {
        let pending = self.registry.uses.pending();
        let mut uses: Vec<&Use> = pending.values().collect();
        uses.sort_by_key(|one| one.time);
        for _ in 0..ATTEMPTS {
            let mut is_stored = true;
            for batch in self.changes(&uses).chunks(BATCH) {
                let put = |all: Transaction, (key, (revision, used)): &(String, (i64, Used))| {
                    all.require(key, *revision).put(key, used)
                };
                is_stored &=
                    self.registry.records().commit(batch.iter().fold(Transaction::default(), put)).await?.is_some();
            }
            if is_stored {
                self.registry.uses.remove(&pending);
                return Ok(());
            }
        }
        Err(status::service_unavailable("other servers keep recording the same credentials; try again"))
    }

    /// The records to write, each with the revision that it replaces.
    fn changes(&self, uses: &[&Use]) -> Vec<(String, (i64, Used))> {
        let mut changes: BTreeMap<String, (i64, Used)> = BTreeMap::new();
        for one in uses {
            for id in [&one.identity.proof.listed, &one.identity.proof.session].into_iter().filter(|id| !id.is_empty())
            {
                let key = format!("{USED}{id}");
                let (revision, old) = changes.get(&key).cloned().unwrap_or_else(|| {
                    let stored = self.registry.caches.side.get(&key);
                    stored
                        .map(|it| (it.revision, records::decode(&key, &it.value).unwrap_or_default()))
                        .unwrap_or_default()
                });
                let new = self.updated(old.clone(), one);
                if new != old {
                    changes.insert(key, (revision, new));
                }
            }
        }
        changes.into_iter().collect()
    }

    fn updated(&self, mut record: Used, Use { identity, certificate, time }: &Use) -> Used {
        // Thousands of nodes are active all the time.
        let precision = if is_component(identity) { 3600 } else { 60 };
        if *time >= record.time + precision || identity.proof.issued > record.proof.issued {
            let groups = identity.groups.iter().filter(|group| *group != AUTHENTICATED).cloned().collect();
            record = Used { user: identity.name.clone(), groups, proof: identity.proof.clone(), time: *time, ..record };
        }
        if let Some(new) = certificate.as_deref().map(StoredCertificate::from) {
            let is_valid =
                |old: &StoredCertificate| self.authenticator.holder(old.clone(), self.registry.now()).is_some();
            let is_known = record.renewals.contains(&identity.proof.id);
            let outlasts = |old: &StoredCertificate| match old.issuer == new.issuer {
                true => old.ends >= new.ends,
                false => is_known && is_valid(old),
            };
            record.certificate = record.certificate.filter(outlasts).or(Some(new));
            if !is_known {
                record.renewals.insert(0, identity.proof.id.clone());
                record.renewals.truncate(RENEWALS_MAX);
            }
        }
        record
    }

    /// Removes the records of credentials that have ended.
    async fn prune(&self) -> Result<(), StatusError> {
        self.registry.caches.consistent().await?;
        let mut obsolete = self.registry.caches.side.entries(USED);
        let listed: BTreeSet<String> = self.valid().into_iter().map(|entry| entry.credential.id).collect();
        obsolete.retain(|(key, _)| !listed.contains(&key[USED.len()..]));
        for batch in obsolete.chunks(BATCH) {
            let all =
                batch.iter().fold(Transaction::default(), |all, (key, old)| all.require(key, old.revision).delete(key));
            self.registry.records().commit(all).await?;
        }
        Ok(())
    }
}
