//! Uploads the spool's entries in batches, one request at a time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use container_log::packed::{self, UPLOAD_RUNS_MAX};
use pacing::Backoff;
use prost::Message;
use proto::raftsman_v1::{LogUpload, PackedLog};
use tokio::sync::Mutex;

use super::entry::Entry;
use super::spool::LogSpool;

/// A batch ends with the log that reaches this size.
const BATCH_BYTES: usize = 1 << 20;
/// After a batch that emptied the spool, so that a busy node sends a few large requests and not one per container.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
const TRIM_EVERY: Duration = Duration::from_secs(1);
/// How long a stop of the agent, or the reclaiming of disk space, waits for uploads.
const FLUSH_WITHIN: Duration = Duration::from_secs(3);
/// A log that cannot be read is tried this often, because the node may only be out of file descriptors.
const READ_ATTEMPTS: u32 = 5;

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
    client: Client,
    pub spool: Arc<LogSpool>,
    sending: Mutex<()>,
}

impl Uploader {
    pub fn new(client: Client, spool: Arc<LogSpool>) -> Uploader {
        Uploader { client, spool, sending: Mutex::new(()) }
    }

    /// Never ends.
    pub async fn run(&self) {
        tokio::join!(self.keep_uploading(), self.keep_trimming());
    }

    /// Uploads what is waiting, but gives up after a few seconds or at the first failure.
    pub async fn flush(&self) {
        let drain = async { while self.send_batch().await == Sent::More {} };
        // What is left stays in the spool.
        let _ = tokio::time::timeout(FLUSH_WITHIN, drain).await;
    }

    async fn keep_uploading(&self) {
        // An outage is logged once, and only if it lasts.
        let (mut backoff, mut is_logged) = (RETRY, false);
        loop {
            match self.send_batch().await {
                Sent::Failed(cause) => {
                    self.spool.set_failure(Some(&cause));
                    if backoff.is_at_max() && !std::mem::replace(&mut is_logged, true) {
                        tracing::warn!(cause, "cannot upload container logs to the archive; keeping them and retrying");
                    }
                    tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
                }
                sent => {
                    backoff.reset();
                    self.spool.set_failure(None);
                    if std::mem::take(&mut is_logged) {
                        tracing::info!("container logs no longer wait for the archive");
                    }
                    if sent == Sent::All {
                        tokio::join!(self.spool.added.notified(), tokio::time::sleep(PAUSE));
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

    async fn send_batch(&self) -> Sent {
        let _sending = self.sending.lock().await;
        let entries = self.spool.next(UPLOAD_RUNS_MAX);
        let waiting = entries.len();
        if waiting == 0 {
            return Sent::All;
        }
        let (packed, uploads) = self.spool.unblock(move |spool| pack_batch(spool, entries)).await;
        if packed.is_empty() {
            return Sent::Failed("the logs cannot be read".to_owned());
        }
        let is_all = packed.len() == waiting && waiting < UPLOAD_RUNS_MAX;
        let (results, mut sent) = match self.client.upload_logs(uploads).await {
            Ok(results) => (results, Sent::Failed("the server sent no result".to_owned())),
            Err(error) => (Vec::new(), Sent::Failed(error.to_string())),
        };
        let count = packed.len();
        let metrics = &self.spool.metrics;
        let mut acknowledged = Vec::new();
        let mut results = results.into_iter();
        for entry in packed {
            match results.next() {
                Some(result) if !result.retry => {
                    if result.message.is_empty() {
                        metrics.stored.inc();
                    } else {
                        metrics.discarded.inc();
                        tracing::debug!(pod = entry.run.pod_uid, cause = result.message, "the server discarded a log");
                    }
                    acknowledged.push(entry);
                }
                result => {
                    metrics.failed.inc();
                    self.spool.note_attempt(&entry.id());
                    sent = result.map_or(sent, |result| Sent::Failed(result.message));
                }
            }
        }
        if !acknowledged.is_empty() {
            sent = if is_all && acknowledged.len() == count { Sent::All } else { Sent::More };
            self.spool.unblock(move |spool| acknowledged.iter().for_each(|entry| _ = spool.remove(entry))).await;
        }
        sent
    }
}

/// Blocking.
fn pack_batch(spool: &LogSpool, entries: Vec<Entry>) -> (Vec<Entry>, Vec<LogUpload>) {
    let mut packed = Vec::new();
    let mut uploads = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        match pack(&entry) {
            Ok(log) => {
                let upload = LogUpload { run: Some(entry.run.clone()), log: Some(log) };
                bytes += upload.encoded_len();
                packed.push(entry);
                uploads.push(upload);
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound && entry.attempts < READ_ATTEMPTS => {
                spool.note_attempt(&entry.id());
            }
            Err(error) => {
                if spool.remove(&entry) {
                    spool.count_error(&error);
                }
            }
        }
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    (packed, uploads)
}

fn pack(entry: &Entry) -> io::Result<PackedLog> {
    let files = shim::output::numbers(&entry.dir)?;
    let mut log = packed::pack(&entry.dir)?;
    log.crashed |= !entry.has_exit_record;
    // Afterward, so that a log which was deleted meanwhile is not archived as an empty one.
    let is_present = !entry.has_exit_record || entry.dir.join("exit").exists();
    let is_whole = !files.is_empty() && shim::output::numbers(&entry.dir)? == files && is_present;
    is_whole.then_some(log).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the log has been deleted"))
}
