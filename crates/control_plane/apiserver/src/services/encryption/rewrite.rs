//! Brings the store to the current data key, after `enable` or `rotate`.
//!
//! 1. Rewrite every Secret that the current key has not encrypted. Concurrent writers already use that key.
//! 2. Compact each member, which drops the old revisions, and defragment it. A snapshot is a copy of the member's database
//!    files, which keep deleted values until they are merged.
//! 3. Drop the old keys.
//!
//! Every step may be repeated, and several servers may run it at once.

use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::keys;
use apiserver_core::storage::client::members::{self, Member};
use apiserver_core::storage::client::unavailable;
use apiserver_core::storage::commit::{self, Change, Condition, MAX_BYTES, PreparedGroup};
use apiserver_core::storage::encryption::keyring::Keyring;
use apiserver_core::storage::encryption::record::{DATA_KEYS, DataKeys};
use apiserver_core::storage::records::Transaction;
use apiserver_core::storage::secrets::SECRETS;
use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::mvccpb::KeyValue;
use serde::{Deserialize, Serialize};

use crate::registry::Registry;

/// The store key of [`Progress`].
pub(crate) const PROGRESS: &str = "/registry/raftsman.io/encryption/progress";
/// Secrets read at a time. Their groups also fit into one transaction of a stock etcd.
const PAGE: i64 = 50;
/// Pages between two progress reports.
const REPORT_EVERY: u64 = 20;
/// Time for the other servers' watches to pass a revision before it is compacted. One that has not must relist.
const SETTLE: Duration = Duration::from_millis(300);
const PURGE_TIMEOUT: Duration = Duration::from_secs(900);

/// What the server that rewrites tells the others. It exists only during a rewrite.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    version: u32,
    pub step: String,
    pub error: String,
}

pub(super) struct Rewrite<'a> {
    registry: &'a Registry,
    keyring: &'a Keyring,
    progress: Progress,
}

impl<'a> Rewrite<'a> {
    /// `error` is that of the previous attempt. It stays visible until this attempt has its own outcome.
    pub(super) fn new(registry: &'a Registry, keyring: &'a Keyring, error: String) -> Self {
        Rewrite { registry, keyring, progress: Progress { version: 1, step: String::new(), error } }
    }

    /// One attempt. A failure is also recorded in the store, if that is possible.
    pub(super) async fn run(mut self, record: &DataKeys) -> Result<(), StatusError> {
        let outcome = self.steps(record).await;
        if let Err(error) = &outcome {
            error.message().clone_into(&mut self.progress.error);
            self.report().await.ok();
        }
        outcome
    }

    async fn steps(&mut self, record: &DataKeys) -> Result<(), StatusError> {
        self.rewrite_secrets().await?;
        let members = members::probe(self.registry.committer.storage()).await.map_err(|error| unavailable(&error))?;
        // A member that has never started has no data.
        for member in members.iter().filter(|member| !member.health.name.is_empty()) {
            self.purge(member).await?;
        }
        let finish = self.unchanged().put(DATA_KEYS, &record.clone().finished()).delete(PROGRESS);
        self.registry.records().commit(finish).await.map(drop)
    }

    async fn rewrite_secrets(&mut self) -> Result<(), StatusError> {
        let mut next = Bytes::from_static(SECRETS.as_bytes());
        for number in 0_u64.. {
            if number % REPORT_EVERY == 0 {
                self.begin("rewriting Secrets".to_owned()).await?;
            }
            let request =
                pb::RangeRequest { key: next, range_end: keys::end_of(SECRETS), limit: PAGE, ..Default::default() };
            let page = self.registry.committer.storage().range(request).await.map_err(|error| unavailable(&error))?;
            let mut batch: Vec<PreparedGroup> = Vec::new();
            for kv in &page.kvs {
                let Some(group) = self.reencrypted(kv)? else { continue };
                if batch.iter().chain([&group]).map(PreparedGroup::bytes).sum::<usize>() > MAX_BYTES {
                    self.send(&std::mem::take(&mut batch)).await?;
                }
                batch.push(group);
            }
            self.send(&batch).await?;
            match page.kvs.last() {
                Some(last) if page.more => next = [&last.key[..], &[0]].concat().into(),
                _ => break,
            }
        }
        Ok(())
    }

    /// `None` for a Secret that has the current key already, or cannot be decrypted.
    fn reencrypted(&self, kv: &KeyValue) -> Result<Option<PreparedGroup>, StatusError> {
        let Ok(key) = str::from_utf8(&kv.key) else { return Ok(None) };
        let plaintext = match self.keyring.decrypt(key, &kv.value) {
            Ok(plaintext) if plaintext.key.as_deref() != self.keyring.current() => plaintext,
            _ => return Ok(None),
        };
        let value = self.keyring.encrypt(key, &plaintext.bytes).map_err(status::internal_error)?;
        Ok(value.map(|value| PreparedGroup {
            conditions: vec![
                Condition { key: key.to_owned(), revision: kv.mod_revision },
                Condition { key: DATA_KEYS.to_owned(), revision: self.keyring.revision },
            ],
            changes: vec![Change::Put { key: key.to_owned(), value: value.into(), lease: kv.lease }],
        }))
    }

    /// Conflicts need no retry. Either the Secret was just written with the current key, or the keys have changed, which
    /// ends this attempt at its next report.
    async fn send(&self, groups: &[PreparedGroup]) -> Result<(), StatusError> {
        if groups.is_empty() {
            return Ok(());
        }
        let sent = self.registry.committer.send(groups, commit::encode(groups), false).await;
        sent.map(drop).map_err(|error| unavailable(&error))
    }

    async fn purge(&mut self, member: &Member) -> Result<(), StatusError> {
        let name = &member.health.name;
        self.progress.step = format!("purging old versions from member {name}");
        let Some(server) = &member.server else {
            let error = &member.health.error;
            return Err(status::service_unavailable(format!("{name} is unreachable ({error}); start it or remove it")));
        };
        // A physical compaction waits only for the member that receives it, and each one needs a new revision.
        let revision = self.report().await?;
        tokio::time::sleep(SETTLE).await;
        let purge = async {
            KvClient::new(server.line.clone()).compact(pb::CompactionRequest { revision, physical: true }).await?;
            MaintenanceClient::new(server.line.clone()).defragment(pb::DefragmentRequest {}).await
        };
        match tokio::time::timeout(PURGE_TIMEOUT, purge).await {
            Ok(result) => result.map(drop).map_err(|error| unavailable(&error)),
            Err(_) => Err(status::timeout(format!("{name} has not finished its defragmentation"), 1)),
        }
    }

    async fn begin(&mut self, step: String) -> Result<i64, StatusError> {
        self.progress.step = step;
        self.report().await
    }

    /// Returns the revision of the report.
    async fn report(&self) -> Result<i64, StatusError> {
        let written = self.registry.records().commit(self.unchanged().put(PROGRESS, &self.progress)).await?;
        written.ok_or_else(|| status::failure(409, "Conflict", "another server has changed the data keys"))
    }

    fn unchanged(&self) -> Transaction {
        Transaction::default().require(DATA_KEYS, self.keyring.revision)
    }
}
