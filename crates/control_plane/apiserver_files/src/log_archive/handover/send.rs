//! The side of the member that is leaving.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::keys::{LOG_ARCHIVES, LOG_HANDOVERS};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{self, Transaction};
use container_log::packed::UPLOAD_BYTES_MAX;
use object_store::ObjectMeta;
use object_store::path::Path as Key;
use proto::raftsman_v1::{PeerLogCopy, PeerLogCopyRequest};
use tokio::time::{Instant, sleep};

use super::record::{Handover, Receipt, State};
use crate::blobs::holders::Holder;
use crate::blobs::store::cluster_prefix;
use crate::log_archive::copies::transfer::{self, BATCH_BYTES, BATCH_LOGS};
use crate::log_archive::name;
use crate::log_archive::sources::LogArchive;
use crate::log_archive::store::{self, Store};

const INTERVAL: Duration = Duration::from_secs(2);
const HEARTBEAT: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// How long a finished handover waits for the removal. Longer than any request that removes a member.
const DONE_TIMEOUT: Duration = Duration::from_secs(60);
/// The retries of a batch outlast an election, or the start of a server that has just joined.
const RETRY_FOR: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Never returns.
pub async fn run(archive: &LogArchive, store: &Store) {
    let mut reconciler = Reconciler::periodic("hand over the archived logs", INTERVAL).quiet();
    let mut task = Task { archive, store, refreshed: None, revision: 0, changed: Instant::now() };
    loop {
        reconciler.pass(task.reconcile()).await;
    }
}

struct Task<'a> {
    archive: &'a LogArchive,
    store: &'a Store,
    refreshed: Option<Instant>,
    /// The record's revision, and when this server first saw it.
    revision: i64,
    changed: Instant,
}

impl Task<'_> {
    async fn reconcile(&mut self) -> Result<(), StatusError> {
        let handles = &self.archive.handles;
        let Some(key) = self.archive.handover_key(self.store).await? else { return Ok(()) };
        for record in records::list::<Handover>(&handles.caches, LOG_HANDOVERS) {
            let unchanged = Transaction::default().require(&record.key, record.revision);
            if record.key != key {
                let holder = record.key.replacen(LOG_HANDOVERS, LOG_ARCHIVES, 1);
                if handles.caches.side.get(&holder).is_none() {
                    handles.records().commit(unchanged.require(&holder, 0).delete(&record.key)).await?;
                }
                continue;
            }
            if std::mem::replace(&mut self.revision, record.revision) != record.revision {
                self.changed = Instant::now();
            }
            match record.value.state {
                State::Requested | State::Copying { .. } => Box::pin(self.hand_over(&key)).await?,
                State::Done(_) if self.changed.elapsed() >= DONE_TIMEOUT => {
                    handles
                        .records()
                        .commit(unchanged.put(&key, &Handover { state: State::Idle, ..record.value }))
                        .await?;
                }
                State::Idle | State::Done(_) | State::Failed { .. } => {}
            }
        }
        if self.refreshed.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            self.archive.refresh_has_logs(self.store, &key).await?;
            self.refreshed = Some(Instant::now());
        }
        Ok(())
    }

    async fn hand_over(&self, key: &str) -> Result<(), StatusError> {
        let Task { archive, store, .. } = *self;
        let start = |record: &mut Handover| {
            if record.state == State::Requested {
                record.state = State::Copying { logs: 0 };
            }
        };
        if !matches!(archive.update_handover(key, start).await?.state, State::Copying { .. }) {
            return Ok(());
        }
        let copied = AtomicU64::new(0);
        let sender = Sender {
            archive,
            store,
            copied: &copied,
            receivers: BTreeSet::new(),
            failing: BTreeSet::new(),
            damaged: BTreeSet::new(),
        };
        let heartbeat = async {
            loop {
                sleep(HEARTBEAT).await;
                let state = State::Copying { logs: copied.load(Ordering::Relaxed) };
                if self.report(key, &state).await.is_ok_and(|record| record.state != state) {
                    return;
                }
            }
        };
        let outcome = tokio::select! {
            outcome = sender.send_all() => outcome,
            () = heartbeat => return Ok(()),
        };
        let state = match outcome {
            Ok(receipt) => {
                tracing::info!(logs = copied.load(Ordering::Relaxed), "handed the archived logs over to other servers");
                State::Done(receipt)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot hand the archived logs over to other servers");
                State::Failed { cause: error.message().to_owned() }
            }
        };
        self.report(key, &state).await.map(drop)
    }

    /// Has no effect once the request was withdrawn, even if there is a new one: logs may have arrived in between.
    async fn report(&self, key: &str, state: &State) -> Result<Handover, StatusError> {
        let advance = |record: &mut Handover| {
            if matches!(record.state, State::Copying { .. }) {
                record.state = state.clone();
            }
        };
        self.archive.update_handover(key, advance).await
    }
}

/// One pass over the archive.
struct Sender<'a> {
    archive: &'a LogArchive,
    store: &'a Store,
    copied: &'a AtomicU64,
    /// The locations that have taken logs.
    receivers: BTreeSet<String>,
    /// The locations that have returned an error, and are asked last.
    failing: BTreeSet<String>,
    damaged: BTreeSet<Key>,
}

impl Sender<'_> {
    async fn send_all(mut self) -> Result<Receipt, StatusError> {
        // Waits for the writes that began before the request.
        drop(self.archive.gate.writes.write().await);
        let cluster = cluster_prefix(&self.archive.handles)?;
        let mut objects = self.store.logs(&cluster).await.map_err(|error| self.failed(&error))?;
        let mut batch = Vec::new();
        while let Some(object) = self.store.next(&mut objects).await.map_err(|error| self.failed(&error))? {
            batch.push(object);
            if batch.len() == BATCH_LOGS || batch.iter().map(|object| object.size).sum::<u64>() >= BATCH_BYTES {
                self.send_batch(std::mem::take(&mut batch)).await?;
            }
        }
        self.send_batch(batch).await?;
        Ok(Receipt { receivers: self.receivers, damaged: self.damaged.len() })
    }

    async fn send_batch(&mut self, objects: Vec<ObjectMeta>) -> Result<(), StatusError> {
        let mut failing_since = None;
        loop {
            // For each attempt, because the retention may have deleted some.
            let mut logs = Vec::new();
            for object in &objects {
                logs.extend(self.describe(object).await.map_err(|error| self.failed(&error))?);
            }
            let count = logs.len() as u64;
            match self.distribute(logs).await {
                Ok(()) => {
                    self.copied.fetch_add(count, Ordering::Relaxed);
                    return Ok(());
                }
                Err(error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= RETRY_FOR {
                        return Err(error);
                    }
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// `None`: the log is gone, or too damaged for anyone to read.
    async fn describe(&mut self, object: &ObjectMeta) -> Result<Option<PeerLogCopy>, store::Error> {
        let has_valid_size = (1..=UPLOAD_BYTES_MAX as u64).contains(&object.size);
        if has_valid_size && name::digest_in(name::last(&object.location)).is_some() {
            return Ok(self.store.head(&object.location).await?.map(|part| transfer::by_key(&part)));
        }
        let header = if has_valid_size {
            self.store.header(&self.store.client().await?, object.location.clone()).await
        } else {
            Err(store::Error::Damaged(object.location.clone()))
        };
        let part = |position| object.location.as_ref().split('/').nth(position).unwrap_or_default();
        match header {
            Ok(Some(run)) if name::validate(&run).is_ok() && run.job_uid == part(2) => Ok(Some(PeerLogCopy {
                namespace_uid: part(1).to_owned(),
                run: Some(run),
                // Servers of 0.5.0 know no keys.
                key: String::new(),
                ..transfer::by_key(object)
            })),
            Ok(Some(_)) | Err(store::Error::Damaged(_)) => {
                tracing::warn!(object = %object.location, "not handing over a damaged log");
                self.damaged.insert(object.location.clone());
                Ok(None)
            }
            Ok(None) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Offers the logs to one server after the other, until all are stored.
    async fn distribute(&mut self, logs: Vec<PeerLogCopy>) -> Result<(), StatusError> {
        let source = self.store.id().await.map_err(|error| self.failed(&error))?.to_owned();
        let mut request = PeerLogCopyRequest { source, logs, is_upload: false };
        let mut locations = self.archive.other_locations().await;
        // The newest archive is that of the replacement, which has the most room and is the last to be replaced.
        locations.sort_by_key(|holders| (self.failing.contains(&holders[0].location), Reverse(holders[0].since)));
        let mut problems = Vec::new();
        for holders in &locations {
            if !request.logs.is_empty() {
                problems.push(self.offer(holders, &mut request).await);
            }
        }
        if request.logs.is_empty() {
            Ok(())
        } else if problems.is_empty() {
            Err(status::service_unavailable("no other server has a --log-archive"))
        } else {
            problems.dedup();
            Err(status::service_unavailable(problems.join("; ")))
        }
    }

    /// Removes the logs that this location stores from the request, and returns why any are left.
    async fn offer(&mut self, holders: &[Holder], request: &mut PeerLogCopyRequest) -> String {
        let location = holders[0].location.clone();
        let offered = request.logs.len();
        match self.archive.offer(holders, request).await {
            Ok(problem) => {
                if request.logs.len() < offered {
                    self.receivers.insert(location);
                }
                problem
            }
            Err(error) => {
                self.failing.insert(location);
                error.message().to_owned()
            }
        }
    }

    fn failed(&self, error: &store::Error) -> StatusError {
        self.archive.failed(self.store, error)
    }
}
