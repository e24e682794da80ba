//! Uploads the spool's entries, and asks whether those that only one server has taken have got their second copy.

use std::sync::Arc;
use std::time::Duration;

use client::Client;
use container_log::packed::{self, UPLOAD_RUNS_MAX};
use pacing::Backoff;
use prost::Message;
use proto::raftsman_v1::{LogCopyCheck, LogUpload, LogUploadResult, UploadLogsRequest};
use tokio::sync::Mutex;

use super::entry::{Entry, Shape};
use super::queue::Queue;
use super::spool::LogSpool;

/// A batch ends with the log or the part that reaches this size.
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// After a batch that emptied the spool, so that a busy node sends a few large requests and not one per container.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
const TRIM_EVERY: Duration = Duration::from_secs(1);
/// How long a stop of the agent, or the reclaiming of disk space, waits for uploads.
const FLUSH_WITHIN: Duration = Duration::from_secs(3);
/// Below the 30 seconds that systemd gives an agent to stop.
const STOP_WITHIN: Duration = Duration::from_secs(20);
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// The logs that are checked while none gets its copy, which may last for days.
const SAMPLE_RUNS: usize = 16;

/// The outcome of one batch.
#[derive(PartialEq)]
enum Sent {
    /// Nothing else was waiting.
    All,
    More,
    /// No run was acknowledged, for this reason.
    Failed(String),
}

pub struct Uploader {
    pub(super) client: Client,
    pub spool: Arc<LogSpool>,
    /// For each queue.
    sending: [Mutex<()>; 2],
    /// A step in the upload of a large log is done.
    pub(super) progress: tokio::sync::Notify,
}

impl Uploader {
    pub fn new(client: Client, spool: Arc<LogSpool>) -> Uploader {
        Uploader { client, spool, sending: Default::default(), progress: Default::default() }
    }

    /// Never ends.
    pub async fn run(&self) {
        tokio::join!(
            self.keep_uploading(Queue::Small),
            self.keep_uploading(Queue::Large),
            self.keep_checking(),
            self.keep_trimming()
        );
    }

    /// Uploads what is waiting, but gives up after a few seconds or at the first failure.
    pub async fn flush(&self) {
        // What is left stays in the spool.
        let _ = tokio::time::timeout(FLUSH_WITHIN, self.drain()).await;
    }

    /// The same for an agent that stops, and may never return. It goes on for as long as a server takes parts of a large log.
    pub async fn flush_at_stop(&self) {
        let stalled = async { while tokio::time::timeout(FLUSH_WITHIN, self.progress.notified()).await.is_ok() {} };
        tokio::select! {
            () = self.drain() => {}
            () = stalled => {}
            () = tokio::time::sleep(STOP_WITHIN) => {}
        }
    }

    async fn drain(&self) {
        // In this order, because a log can turn out to be large.
        for queue in [Queue::Small, Queue::Large] {
            while self.send(queue).await == Sent::More {}
        }
    }

    async fn keep_uploading(&self, queue: Queue) {
        let mut backoff = RETRY;
        // An outage is logged once, and only if it lasts.
        let mut is_logged = false;
        loop {
            match self.send(queue).await {
                Sent::Failed(cause) => {
                    self.spool.set_failure(queue, Some(&cause));
                    if backoff.is_at_max() && !std::mem::replace(&mut is_logged, true) {
                        tracing::warn!(cause, "cannot upload container logs to the archive; keeping them and retrying");
                    }
                    tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
                }
                sent => {
                    backoff.reset();
                    self.spool.set_failure(queue, None);
                    if std::mem::take(&mut is_logged) {
                        tracing::info!("container logs no longer wait for the archive");
                    }
                    if sent == Sent::All {
                        tokio::join!(self.spool.added[queue as usize].notified(), tokio::time::sleep(PAUSE));
                    }
                }
            }
        }
    }

    /// Beside the uploads, because one of them may hang until its timeout.
    async fn keep_trimming(&self) {
        loop {
            tokio::time::sleep(TRIM_EVERY).await;
            if self.spool.may_be_full() {
                self.spool.unblock(LogSpool::trim).await;
            }
        }
    }

    async fn keep_checking(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let mut count = SAMPLE_RUNS;
            while Box::pin(self.check_copies(count)).await {
                count = UPLOAD_RUNS_MAX;
            }
        }
    }

    /// Returns whether any of the next stored entries needs no further check.
    async fn check_copies(&self, count: usize) -> bool {
        let mut entries = self.spool.next(None, count);
        let check =
            |entry: &Entry| LogCopyCheck { run: Some(entry.run.clone()), has_parts: entry.shape != Shape::Small };
        let mut has_response = false;
        let mut has_progress = false;
        // Every server is asked about an absent log, because the one that has just evicted it is the first to know.
        for server in self.client.current_server_first() {
            if entries.is_empty() {
                return has_progress;
            }
            let request = UploadLogsRequest { uploads: Vec::new(), checks: entries.iter().map(check).collect() };
            let Ok(results) = self.client.upload_logs_to(&server, &request).await else { continue };
            // A server without a quorum says of every log that it needs a copy.
            let is_first = !std::mem::replace(&mut has_response, true);
            has_progress |= results.iter().any(|result| !result.needs_copy);
            let apply = move |spool: &LogSpool| {
                let mut absent = Vec::new();
                for (entry, result) in entries.into_iter().zip(results) {
                    match result {
                        LogUploadResult { needs_copy: true, .. } if is_first => spool.note_attempt(&entry),
                        LogUploadResult { needs_copy: true, .. } | LogUploadResult { retry: true, .. } => {
                            absent.push(entry)
                        }
                        _ => _ = spool.remove(&entry),
                    }
                }
                absent
            };
            entries = self.spool.unblock(apply).await;
        }
        if has_response {
            self.spool.unblock(move |spool| entries.iter().for_each(|entry| spool.note_lost(entry))).await;
        } else {
            // So that runs under the node's earlier name do not block the others.
            entries.iter().for_each(|entry| self.spool.note_attempt(entry));
        }
        has_progress
    }

    async fn send(&self, queue: Queue) -> Sent {
        let _sending = self.sending[queue as usize].lock().await;
        match queue {
            Queue::Small => Box::pin(self.send_batch()).await,
            Queue::Large => Box::pin(self.send_large()).await,
        }
    }

    async fn send_batch(&self) -> Sent {
        let entries = self.spool.next(Some(Queue::Small), UPLOAD_RUNS_MAX);
        let waiting = entries.len();
        if waiting == 0 {
            return Sent::All;
        }
        let Batch { entries, uploads, large } = self.spool.unblock(move |spool| pack_batch(spool, entries)).await;
        if entries.is_empty() {
            return if large > 0 { Sent::More } else { Sent::Failed("the logs cannot be read".to_owned()) };
        }
        let is_all = entries.len() + large == waiting && waiting < UPLOAD_RUNS_MAX;
        let results = match self.client.upload_logs(uploads).await {
            Ok(results) => results,
            Err(error) => vec![refusal(error.to_string()); entries.len()],
        };
        match self.settle(entries, results).await {
            Sent::All if !is_all => Sent::More,
            sent => sent,
        }
    }

    async fn send_large(&self) -> Sent {
        let Some(entry) = self.spool.next(Some(Queue::Large), 1).pop() else { return Sent::All };
        match self.upload_large(&entry).await {
            Ok(result) => match self.settle(vec![entry], vec![result]).await {
                Sent::All => Sent::More,
                sent => sent,
            },
            Err(error) => {
                let cause = format!("a log cannot be read: {error}");
                self.spool.unblock(move |spool| spool.note_unreadable(&entry, &error)).await;
                Sent::Failed(cause)
            }
        }
    }

    /// Applies one result to each entry. [`Sent::All`]: all of these were acknowledged.
    async fn settle(&self, entries: Vec<Entry>, results: Vec<LogUploadResult>) -> Sent {
        let metrics = &self.spool.metrics;
        let mut acknowledged = Vec::new();
        let mut failure = None;
        for (entry, result) in entries.into_iter().zip(results) {
            if result.retry {
                metrics.failed.inc();
                self.spool.note_attempt(&entry);
                failure = Some(result.message);
                continue;
            }
            if result.message.is_empty() {
                metrics.stored.inc();
            } else {
                metrics.discarded.inc();
                tracing::debug!(pod = entry.run.pod_uid, cause = result.message, "the server discarded a log");
            }
            acknowledged.push((entry, result.needs_copy));
        }
        let sent = match failure {
            Some(cause) if acknowledged.is_empty() => return Sent::Failed(cause),
            Some(_) => Sent::More,
            None => Sent::All,
        };
        let apply = move |spool: &LogSpool| {
            for (entry, needs_copy) in acknowledged {
                if needs_copy {
                    spool.note_stored(&entry);
                } else {
                    spool.remove(&entry);
                }
            }
        };
        self.spool.unblock(apply).await;
        sent
    }
}

/// The result of an upload that has to be repeated.
pub(super) fn refusal(cause: String) -> LogUploadResult {
    LogUploadResult { retry: true, message: cause, ..LogUploadResult::default() }
}

#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    uploads: Vec<LogUpload>,
    /// The entries that have moved to the other queue.
    large: usize,
}

/// Blocking.
fn pack_batch(spool: &LogSpool, entries: Vec<Entry>) -> Batch {
    let mut batch = Batch::default();
    let mut bytes = 0;
    for entry in entries {
        match entry.pack(packed::pack) {
            Ok(Some(log)) => {
                let upload = LogUpload { run: Some(entry.run.clone()), log: Some(log), is_part: false };
                bytes += upload.encoded_len();
                batch.entries.push(entry);
                batch.uploads.push(upload);
            }
            Ok(None) => {
                spool.update(&entry, |current| current.shape = Shape::NeedsParts);
                batch.large += 1;
            }
            Err(error) => spool.note_unreadable(&entry, &error),
        }
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    batch
}
