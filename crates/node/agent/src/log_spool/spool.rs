//! The runs that wait for their upload or their second copy.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use api::pod_end::EndReason;
use chrono::{DateTime, TimeDelta, Utc};
use pacing::Throttle;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use proto::raftsman_v1::{LogRun, PendingLogs};
use tokio::sync::Notify;

use super::bound::Bound;
use super::entry::{self, Entry};
use super::metrics::Metrics;
use super::queue::Queue;
use crate::runtime::LOG_RUN_DONE;
use crate::runtime::listing::{is_plain, names};
use crate::types::{Exit, StartId};

/// A log that has waited this long for its upload is a backlog.
const BACKLOG_AFTER: TimeDelta = TimeDelta::seconds(30);
const FAILURE_BYTES_MAX: usize = 768;

pub struct LogSpool {
    dir: PathBuf,
    pods: PathBuf,
    pub(super) bound: Bound,
    /// Held while one entry's files change, and only on blocking threads.
    pub(super) files: Mutex<()>,
    state: Mutex<State>,
    /// For each queue.
    pub(super) added: [Notify; 2],
    pub(super) metrics: Metrics,
}

#[derive(Default)]
struct State {
    /// Runs of Jobs' Pods that have not ended.
    running: HashMap<StartId, LogRun>,
    entries: HashMap<StartId, Entry>,
    /// The exits that were reported for runs whose own were lost. A later upload with the same exit replaces the first.
    reported_exits: HashMap<StartId, Exit>,
    /// By the UID of the Pod. Each entry has that of its Pod.
    end_reasons: HashMap<String, EndReason>,
    weight: u64,
    /// The entries that an earlier agent left have been read.
    is_loaded: bool,
    warnings: Throttle,
    /// For each queue, why its latest upload failed.
    failures: [Option<String>; 2],
}

impl LogSpool {
    /// `bytes_max` bounds the logs that only the spool still has. Without it, they stay until the disk is short.
    pub fn new(data_dir: &Path, bytes_max: Option<u64>, registry: &mut Registry) -> Arc<LogSpool> {
        let (dir, pods, metrics) = (data_dir.join("log-spool"), data_dir.join("pods"), Metrics::register(registry));
        let (files, state, added) = Default::default();
        let bound = bytes_max.map_or(Bound::Runs, Bound::Bytes);
        Arc::new(LogSpool { dir, pods, bound, files, state, added, metrics })
    }

    /// Runs one of the methods that block on a thread of its own.
    pub async fn unblock<T: Send + 'static>(self: &Arc<Self>, work: impl FnOnce(&LogSpool) -> T + Send + 'static) -> T {
        let spool = self.clone();
        threads::blocking(move || work(&spool)).await.expect("handling the spool's files does not panic")
    }

    pub(super) fn run_dir(&self, id: &StartId) -> PathBuf {
        self.pods.join(&id.pod_uid).join(&id.container).join(id.number.to_string())
    }

    pub(super) fn entry_dir(&self, id: &StartId) -> PathBuf {
        self.dir.join(format!("{}.{}.{}", id.pod_uid, id.container, id.number))
    }

    /// Notes a run that this agent has just started, and that therefore has no description yet. Blocking.
    pub fn track_new(&self, run: LogRun) {
        let id = entry::id_of(&run);
        let _files = self.files.lock();
        self.describe(&id, &run);
        self.take(&id, run);
    }

    /// Notes a run that an earlier agent or worker started. Blocking.
    pub fn track(&self, run: LogRun) {
        let (id, _files) = (entry::id_of(&run), self.files.lock());
        let dir = self.run_dir(&id);
        if entry::is_done(&dir) {
            return;
        }
        if entry::description(&dir).is_none() {
            self.describe(&id, &run);
        }
        self.take(&id, run);
    }

    /// On a full disk, the description in memory serves until the agent restarts.
    pub(super) fn describe(&self, id: &StartId, run: &LogRun) {
        if entry::describe(&self.run_dir(id), run).is_err() {
            tracing::debug!(pod = run.pod, "cannot write the description of a container's log");
        }
    }

    /// Spools a run if it has ended, and if [`LogSpool::track`] was called for it by any agent. Blocking.
    pub fn collect(&self, id: &StartId) {
        let _files = self.files.lock();
        if let Some(run) = self.tracked(id) {
            self.take(id, run);
        }
    }

    /// The same for a run whose exit cannot be written to the disk. It is uploaded from its Pod's directory. Blocking.
    pub fn collect_unrecorded(&self, id: &StartId, exit: Exit) {
        // It writes nothing, and must not wait for `files`, whose holder may hang on a frozen disk.
        self.state.lock().reported_exits.insert(id.clone(), exit.clone());
        // A log that cannot be read now is collected when the disk works again.
        if let Some(Ok(entry)) = self.tracked(id).map(|run| Entry::unrecorded(&self.run_dir(id), run, exit)) {
            self.insert(entry);
        }
    }

    fn tracked(&self, id: &StartId) -> Option<LogRun> {
        let (dir, running) = (self.run_dir(id), self.state.lock().running.get(id).cloned());
        running.or_else(|| entry::description(&dir).filter(|_| !entry::is_done(&dir)))
    }

    /// Calls [`LogSpool::collect`] for all runs of a Pod. Blocking.
    pub fn collect_pod(&self, pod_uid: &str) {
        self.runs_of(pod_uid).iter().for_each(|id| self.collect(id));
    }

    /// The same for all Pods. Blocking.
    pub fn collect_all(&self) {
        names(&self.pods).unwrap_or_default().iter().for_each(|uid| self.collect_pod(uid));
    }

    /// The last step before a deleted Pod's directory is removed. Blocking.
    pub fn release_pod(&self, pod_uid: &str) {
        self.restate(pod_uid);
        for id in self.runs_of(pod_uid) {
            self.collect(&id);
            // Now, because a rename after the upload could disturb the removal.
            let _files = self.files.lock();
            entry::mark_done(&self.run_dir(&id));
        }
        let mut state = self.state.lock();
        state.running.retain(|id, _| id.pod_uid != pod_uid);
        state.reported_exits.retain(|id, _| id.pod_uid != pod_uid);
        state.end_reasons.remove(pod_uid);
    }

    pub(super) fn end_reason(&self, pod_uid: &str) -> Option<EndReason> {
        self.state.lock().end_reasons.get(pod_uid).copied()
    }

    /// Changes only what is in memory. Returns whether the reason is new.
    pub(super) fn set_end_reason(&self, pod_uid: &str, reason: EndReason) -> bool {
        let mut state = self.state.lock();
        if state.end_reasons.insert(pod_uid.to_owned(), reason) == Some(reason) {
            return false;
        }
        for entry in state.entries.values_mut().filter(|entry| entry.run.pod_uid == pod_uid) {
            self.change(entry, |entry| entry.set_end_reason(reason.word()));
        }
        true
    }

    /// Gives up a run that is not among the entries. The caller holds `files`.
    pub(super) fn discard(&self, id: &StartId) {
        entry::mark_done(&self.run_dir(id));
        self.remove_files(&self.entry_dir(id));
    }

    /// Whether the run waits for upload and is known to fit into the archive. This needs no disk.
    pub fn surely_fits_archive(&self, id: &StartId) -> bool {
        self.state.lock().entries.get(id).is_some_and(Entry::surely_fits_archive)
    }

    /// Whether the archive may take only a part of one of the Pod's logs. Blocking.
    pub fn exceeds_archive(&self, pod_uid: &str) -> bool {
        self.runs_of(pod_uid).iter().any(|id| entry::exceeds_archive(&self.run_dir(id)))
    }

    /// Whether the Pod has runs, and all of them have ended, left the spool, and fit into the archive. Blocking.
    pub fn is_done_with(&self, pod_uid: &str) -> bool {
        let runs = self.runs_of(pod_uid);
        let is_done = |dir: PathBuf| dir.join(LOG_RUN_DONE).exists() && !entry::exceeds_archive(&dir);
        !runs.is_empty() && runs.iter().map(|id| self.run_dir(id)).all(is_done)
    }

    /// Whether uploads lag so much that deleting finished Pods could push their logs out of the spool.
    pub fn has_backlog(&self, now: DateTime<Utc>) -> bool {
        let (state, overdue) = (self.state.lock(), (now - BACKLOG_AFTER).timestamp_nanos_opt().unwrap_or_default());
        let waiting = || state.entries.values().filter(|entry| !entry.is_stored);
        waiting().map(|entry| self.bound.weight(entry)).sum::<u64>() > self.bound.limit() / 2
            || waiting().any(|entry| entry.finished_ns < overdue)
    }

    /// Why the latest upload failed; `None` after a success.
    pub fn last_failure(&self) -> Option<String> {
        self.state.lock().failures.iter().find_map(Clone::clone)
    }

    pub(super) fn set_failure(&self, queue: Queue, cause: Option<&str>) {
        self.state.lock().failures[queue as usize] = cause.map(|cause| api::text::line(cause, FAILURE_BYTES_MAX));
    }

    pub(super) fn runs_of(&self, pod_uid: &str) -> Vec<StartId> {
        let (pod, mut runs) = (self.pods.join(pod_uid), Vec::new());
        for container in names(&pod).unwrap_or_default() {
            let numbers = names(&pod.join(&container)).unwrap_or_default();
            let id = |number| StartId { pod_uid: pod_uid.to_owned(), container: container.clone(), number };
            runs.extend(numbers.iter().filter_map(|name| name.parse().ok()).map(id));
        }
        runs
    }

    /// The caller holds `files`.
    fn take(&self, id: &StartId, run: LogRun) {
        let has_exit_record = self.state.lock().entries.get(id).map(|entry| entry.has_exit_record);
        if has_exit_record == Some(true) {
            return;
        }
        let reported = self.state.lock().reported_exits.get(id).cloned();
        match Entry::read_with_exit(&self.run_dir(id), run.clone(), reported) {
            Ok(None) if has_exit_record.is_some() => {}
            Ok(None) => drop(self.state.lock().running.insert(id.clone(), run)),
            Ok(Some(mut entry)) => {
                // The log is then uploaded from the Pod's directory, if that lasts long enough.
                if let Err(error) = entry.link(self.entry_dir(id)) {
                    tracing::debug!(pod = run.pod, %error, "cannot link a container's log into the spool");
                    self.remove_files(&self.entry_dir(id));
                }
                self.insert(entry);
            }
            Err(error) => {
                self.state.lock().running.remove(id);
                entry::mark_done(&self.run_dir(id));
                self.count_error(&error);
            }
        }
    }

    /// Spools a run that had no shim: it could not be created, or it is simulated. `log` is in the shim's format. Blocking.
    pub fn add(&self, run: LogRun, exit: &Exit, log: &[u8]) {
        if !is_plain(&run.pod_uid) || !is_plain(&run.container) {
            return;
        }
        let (dir, _files) = (self.entry_dir(&entry::id_of(&run)), self.files.lock());
        match entry::write(&dir, &run, exit, log).and_then(|()| Entry::read(&dir, run)) {
            Ok(entry) => entry.into_iter().for_each(|entry| self.insert(entry)),
            Err(error) => {
                self.remove_files(&dir);
                self.count_error(&error);
            }
        }
    }

    /// Reads the entries that an earlier agent left. Blocking.
    pub fn load(&self) {
        for name in names(&self.dir).unwrap_or_default() {
            let (dir, _files) = (self.dir.join(name), self.files.lock());
            match entry::description(&dir).and_then(|run| Entry::read(&dir, run).ok()?) {
                Some(mut entry) => {
                    entry.is_stored = entry.has_stored_mark();
                    self.insert(entry);
                }
                // It has been uploaded since the listing.
                None if !dir.exists() => {}
                None => {
                    // Otherwise the Pod's directory still has the log, or it was uploaded.
                    if fs::metadata(dir.join("exit")).is_ok_and(|exit| exit.nlink() == 1) {
                        self.count_error(&io::Error::other(format!("{} is damaged", dir.display())));
                    }
                    self.remove_files(&dir);
                }
            }
        }
        self.state.lock().is_loaded = true;
    }

    /// Moves the run from `running` to `entries` in one step, so that [`LogSpool::pending`] never misses it.
    pub(super) fn insert(&self, mut entry: Entry) {
        let mut state = self.state.lock();
        if let Some(reason) = state.end_reasons.get(&entry.run.pod_uid) {
            entry.set_end_reason(reason.word());
        }
        state.running.remove(&entry.id());
        state.weight += self.bound.weight(&entry);
        self.metrics.single_copy.inc_by(entry.is_stored.into());
        let queue = entry.queue();
        self.metrics.bytes.inc_by(entry.size.bytes.cast_signed());
        if let Some(replaced) = state.entries.insert(entry.id(), entry) {
            self.subtract(&mut state, &replaced);
        }
        self.metrics.runs.set(state.entries.len() as i64);
        self.wake(queue);
    }

    fn wake(&self, queue: Option<Queue>) {
        if let Some(queue) = queue {
            self.added[queue as usize].notify_one();
        }
    }

    /// Changes the entry of which `entry` is a copy. Returns false if that has been removed, or needs another upload.
    pub(super) fn update(&self, entry: &Entry, change: impl FnOnce(&mut Entry)) -> bool {
        let mut state = self.state.lock();
        let Some(current) = state.entries.get_mut(&entry.id()).filter(|current| !has_changed(current, entry)) else {
            return false;
        };
        self.change(current, change);
        true
    }

    fn change(&self, entry: &mut Entry, change: impl FnOnce(&mut Entry)) {
        let queue = entry.queue();
        self.metrics.single_copy.dec_by(entry.is_stored.into());
        change(entry);
        self.metrics.single_copy.inc_by(entry.is_stored.into());
        self.wake(entry.queue().filter(|new| Some(*new) != queue));
    }

    fn subtract(&self, state: &mut State, entry: &Entry) {
        state.weight -= self.bound.weight(entry);
        self.metrics.single_copy.dec_by(entry.is_stored.into());
        self.metrics.bytes.dec_by(entry.size.bytes.cast_signed());
        self.metrics.runs.set(state.entries.len() as i64);
    }

    /// Forgets a run that was uploaded or is dropped. Returns whether it was there. Blocking.
    pub(super) fn remove(&self, entry: &Entry) -> bool {
        let id = entry.id();
        // Without an exit record the disk may be frozen, and a write or the lock would hold up all further uploads.
        let _files = entry.has_exit_record.then(|| self.files.lock());
        let mut state = self.state.lock();
        if state.entries.get(&id).is_none_or(|current| has_changed(current, entry)) {
            return false;
        }
        let removed = state.entries.remove(&id).expect("it was just found");
        self.subtract(&mut state, &removed);
        drop(state);
        if entry.has_exit_record {
            self.discard(&id);
        }
        true
    }

    fn remove_files(&self, dir: &Path) {
        // First, so that a crash leaves an incomplete entry and not a shortened log.
        let _ = fs::remove_file(dir.join("exit"));
        if let Err(error) = fs::remove_dir_all(dir)
            && dir.exists()
            && self.state.lock().warnings.allows(Instant::now())
        {
            tracing::warn!(path = %dir.display(), %error, "cannot remove a log from the spool");
        }
    }

    /// The next `count` entries of a queue, or else of the stored ones: the oldest, but those with more attempts come later.
    pub(super) fn next(&self, queue: Option<Queue>, count: usize) -> Vec<Entry> {
        let state = self.state.lock();
        let mut entries: Vec<&Entry> = state.entries.values().filter(|entry| entry.queue() == queue).collect();
        entries.sort_unstable_by_key(|entry| (entry.attempts, entry.finished_ns));
        entries.into_iter().take(count).cloned().collect()
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.state.lock().entries.values().cloned().collect()
    }

    /// Whether its files are in the spool's directory, and not in its Pod's.
    pub(super) fn owns(&self, entry: &Entry) -> bool {
        entry.dir.starts_with(&self.dir)
    }

    pub fn holds(&self, id: &StartId) -> bool {
        self.state.lock().entries.contains_key(id)
    }

    /// The directory with the log of a run that waits for upload.
    pub fn find(&self, namespace: &str, id: &StartId) -> Option<PathBuf> {
        let state = self.state.lock();
        state.entries.get(id).filter(|entry| entry.run.namespace == namespace).map(|entry| entry.dir.clone())
    }

    /// Up to `count` runs of a Job that are running here or wait for upload.
    pub fn pending(&self, namespace: &str, job_uid: &str, count: usize) -> PendingLogs {
        let state = self.state.lock();
        let all = state.running.values().chain(state.entries.values().map(|entry| &entry.run));
        let mut matching = all.filter(|run| run.job_uid == job_uid && run.namespace == namespace);
        let runs = matching.by_ref().take(count).cloned().collect();
        PendingLogs { runs, truncated: matching.next().is_some() || !state.is_loaded }
    }

    pub(super) fn may_be_full(&self) -> bool {
        self.state.lock().weight > self.bound.limit()
    }

    pub(super) fn count_error(&self, error: &io::Error) {
        self.count_drops(1, &self.metrics.dropped_for_error, &error.to_string());
    }

    pub(super) fn count_drops(&self, runs: u64, counter: &Counter, cause: &str) {
        counter.inc_by(runs);
        if runs > 0 && self.state.lock().warnings.allows(Instant::now()) {
            tracing::warn!(total = counter.get(), cause, "dropped container logs that were not archived");
        }
    }
}

/// If the disk has recovered meanwhile, the whole log still needs its upload. So does a run with a new reason.
fn has_changed(current: &Entry, earlier: &Entry) -> bool {
    current.has_exit_record != earlier.has_exit_record || current.run.end_reason != earlier.run.end_reason
}
