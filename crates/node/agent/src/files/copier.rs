//! Stores the checkpoint of a running Pod, without pausing it.
//!
//! ```text
//!  change ---> quiet, and no file open for writing ---> settled copy ---+--> upload ---> pause
//!         '--> no such moment for too long -----------> unsettled copy -'
//! ```
//!
//! A rank of a gang offers its copy instead, and uploads it when the Job controller asks for a set (`api::checkpoint_set`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::checkpoint::COPIES_SINCE;
use api::checkpoint_set::{Offer, Request};
use chrono::DateTime;
use parking_lot::Mutex;
use proto::core_v1::{Pod, PodCheckpointCopy};
use tokio::sync::watch;
use tokio::time::Instant;
use transfer::Progress;

use super::amender::Amender;
use super::attempt::Attempt;
use super::checkpoint::{self, Change};
use super::collected::MessageFiles;
use super::confined::Scan;
use super::copies::{PAUSE_FACTOR, QUIET_PART};
use super::error::Error;
use super::ledger::{Ledger, Taken};
use super::node::Files;

const OBSTACLE_MAX: usize = 1024;

/// What a Pod's worker knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyInput {
    pub request: Option<Request>,
    pub messages: MessageFiles,
}

/// When a directory that has changed is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Settled,
    /// Whatever the program is doing.
    Overdue,
    After(Duration),
}

/// `waited`: since the change was noticed. An attempt that has stored nothing has the most to lose, so it waits half as long.
fn due(scan: &Scan, waited: Duration, interval: Duration, is_first: bool) -> Due {
    let quiet = interval / QUIET_PART;
    if waited >= interval * if is_first { 1 } else { 2 } {
        Due::Overdue
    } else if scan.age >= quiet && !scan.has_writer {
        Due::Settled
    } else {
        Due::After(quiet.checked_sub(scan.age).filter(|left| !left.is_zero()).unwrap_or(quiet / 2))
    }
}

struct Copier<'a> {
    attempt: Attempt<'a>,
    interval: Duration,
    /// When a change was noticed that no copy has.
    changed_at: Option<Instant>,
    paused_until: Instant,
    obstacle: String,
    amender: Amender,
}

impl Copier<'_> {
    fn poll(&self) -> Duration {
        self.interval / QUIET_PART / 2
    }

    fn is_paused(&self) -> bool {
        Instant::now() < self.paused_until
    }

    fn is_changed(&self, scan: &Scan) -> bool {
        scan.has_files && self.attempt.ledger.version != Some(scan.version)
    }

    fn is_idle(&self) -> bool {
        self.attempt.start.gang.is_some_and(|before| !before.progress) && !self.attempt.ledger.has_saved
    }

    /// Returns the time until the next step.
    async fn step(&mut self, input: &CopyInput) -> Result<Duration, Error> {
        if let Some(request) = input.request.filter(|request| request.set != self.attempt.ledger.answered_set) {
            let answer = self.answer(request, &input.messages).await;
            self.attempt.ledger.answered_set = request.set;
            self.attempt.ledger.write(&self.attempt.volume).await?;
            answer?;
        }
        let copied = self.copy_if_due(&input.messages).await;
        // An older copy is better than none.
        if !self.attempt.is_rank() && self.attempt.ledger.unsent.is_some() && (copied.is_err() || !self.is_paused()) {
            self.upload(None).await?;
        }
        copied
    }

    async fn copy_if_due(&mut self, messages: &MessageFiles) -> Result<Duration, Error> {
        let mut scan = match self.attempt.scan(false).await {
            Err(_) if self.is_paused() => return Ok(self.poll()),
            scan => scan?,
        };
        if self.has_settled_since_copy(&scan).await? {
            self.attempt.forget_unsent();
        }
        if !self.is_changed(&scan) {
            self.changed_at = None;
            let Ledger { unsent, stored, .. } = &self.attempt.ledger;
            if unsent.is_none() && stored.as_ref().is_some_and(|stored| stored.copy.version == scan.version) {
                self.amender.step(&mut self.attempt, messages).await;
            }
            return Ok(self.poll());
        }
        self.amender.reset();
        let waited = self.changed_at.get_or_insert_with(Instant::now).elapsed();
        if self.is_paused() {
            return Ok(self.poll());
        }
        if scan.age >= self.interval / QUIET_PART {
            scan = self.attempt.scan(true).await?;
        }
        let due = due(&scan, waited, self.interval, self.attempt.ledger.taken == 0);
        if let Due::After(wait) = due {
            return Ok(wait.min(self.poll()));
        }
        let began = Instant::now();
        if self.has_only_touched_files().await {
            self.attempt.ledger.version = Some(scan.version);
        } else {
            self.attempt.take(scan, due == Due::Overdue, messages).await?;
        }
        if !self.is_changed(&scan) {
            self.changed_at = None;
        }
        // Otherwise the upload follows at once, and sets the pause.
        if self.attempt.is_rank() || self.attempt.ledger.unsent.is_none() {
            self.paused_until = Instant::now() + began.elapsed() * PAUSE_FACTOR;
        }
        Ok(self.poll())
    }

    /// Whether a rank's unsettled copy could be taken again as a settled one, which a set of several savers needs.
    async fn has_settled_since_copy(&self, scan: &Scan) -> Result<bool, Error> {
        let is_current = |copy: Taken| copy.is_unsettled && copy.version == scan.version;
        let is_candidate =
            self.attempt.is_rank() && !self.is_paused() && self.attempt.ledger.unsent.is_some_and(is_current);
        Ok(is_candidate && scan.age >= self.interval / QUIET_PART && !self.attempt.scan(true).await?.has_writer)
    }

    /// Whether the directory still has the content that it started with. A copy of that would push out older checkpoints.
    async fn has_only_touched_files(&self) -> bool {
        let Attempt { volume, ledger, .. } = &self.attempt;
        !ledger.has_saved
            && checkpoint::started_with_files(volume)
            && matches!(
                checkpoint::change(&self.attempt.packer(), volume, self.attempt.path()).await,
                Ok(Change::Unchanged)
            )
    }

    async fn upload(&mut self, set: Option<i64>) -> Result<(), Error> {
        let files = self.attempt.files;
        let _permit = files.copies.uploading.acquire().await.expect("the semaphore is never closed");
        // Waiting for the servers has cost no bandwidth.
        let began = Arc::new(Mutex::new(Instant::now()));
        let restarted = began.clone();
        let transfer = files.transfer.with_progress(Arc::new(move |progress: Progress| {
            if progress.retrying.is_some() {
                *restarted.lock() = Instant::now();
            }
        }));
        self.obstacle = self.attempt.upload(&transfer, set).await?.unwrap_or_default();
        self.paused_until = Instant::now() + self.interval.max(began.lock().elapsed() * PAUSE_FACTOR);
        Ok(())
    }

    /// Stores the rank's part of a set, unless its directory has changed since its offer.
    async fn answer(&mut self, request: Request, messages: &MessageFiles) -> Result<(), Error> {
        if self.is_idle() {
            if self.attempt.ledger.stored.is_none() {
                // It may only be slower than its peers at its first save.
                tokio::time::sleep(self.interval).await;
            }
            let scan = self.attempt.scan(false).await?;
            if self.is_changed(&scan) {
                return Ok(());
            }
            self.attempt.ledger.unsent = None;
            self.attempt.take(scan, false, messages).await?;
        } else if let Some(number) = request.copy {
            let version = self.attempt.scan(false).await?.version;
            let is_current = |copy: Taken| copy.number.cast_signed() == number && copy.version == version;
            if !self.attempt.ledger.unsent.is_some_and(is_current) {
                return Ok(());
            }
        }
        let uploaded = self.upload(Some(request.set)).await;
        // The servers may have sealed it for this set, so another set needs another copy.
        self.attempt.forget_unsent();
        uploaded
    }

    fn offer(&self) -> Option<(Offer, u32)> {
        if self.is_idle() {
            return self.changed_at.is_none().then_some((Offer::Idle, 0));
        }
        let copy = self.attempt.ledger.unsent.filter(|_| self.attempt.is_rank())?;
        let is_settled = !copy.is_unsettled && self.changed_at.is_none();
        Some((if is_settled { Offer::Settled } else { Offer::Unsettled }, copy.number))
    }

    fn report(&self) -> PodCheckpointCopy {
        let ledger = &self.attempt.ledger;
        let stored = ledger.stored.as_ref().map(|stored| stored.copy);
        let offer = self.offer();
        let to_time = |seconds| DateTime::from_timestamp(seconds, 0).map(api::time::to_time);
        let obstacle = if self.obstacle.is_empty() { &self.amender.obstacle } else { &self.obstacle };
        PodCheckpointCopy {
            time: stored.and_then(|copy| to_time(copy.time)),
            resumed_time: ledger.resumed.and_then(to_time),
            unsettled: stored.is_some_and(|copy| copy.is_unsettled),
            obstacle: api::text::line(obstacle, OBSTACLE_MAX),
            offer: offer.map_or("", |(offer, _)| offer.word()).to_owned(),
            offered_copy: offer.map_or(0, |(_, number)| number.cast_signed()),
            answered_set: ledger.answered_set,
        }
    }
}

impl Files {
    /// Whether every server knows copies. During an outage, that is what they said last.
    pub(super) async fn supports_copies(&self) -> bool {
        if !self.has_copies.load(Relaxed)
            && self.client.cluster_version().await.is_ok_and(|version| version >= COPIES_SINCE)
        {
            self.has_copies.store(true, Relaxed);
        }
        self.has_copies.load(Relaxed)
    }

    /// Runs until it is cancelled. No failure affects the Pod; each becomes the `obstacle` of its report.
    pub async fn keep_copying(
        &self,
        pod: &Pod,
        mut inputs: watch::Receiver<CopyInput>,
        reports: watch::Sender<PodCheckpointCopy>,
    ) {
        let interval = self.copies.settings.interval;
        // Most tasks have ended by then, or have nothing to copy yet.
        tokio::time::sleep(interval / QUIET_PART / 2).await;
        while !self.supports_copies().await {
            tokio::time::sleep(interval).await;
        }
        let attempt = loop {
            match Attempt::open(self, pod) {
                Ok(attempt) => break attempt,
                Err(error) => {
                    reports.send_modify(|report| report.obstacle = api::text::line(&error.to_string(), OBSTACLE_MAX))
                }
            }
            tokio::time::sleep(interval).await;
        };
        let mut copier = Copier {
            attempt,
            interval,
            changed_at: None,
            paused_until: Instant::now(),
            obstacle: String::new(),
            amender: Amender::new(interval),
        };
        let mut is_first = true;
        loop {
            let input = inputs.borrow_and_update().clone();
            let began = Instant::now();
            let wait = copier.step(&input).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot store the checkpoint of a running Pod");
                copier.obstacle = error.to_string();
                copier.paused_until = Instant::now() + interval.max(began.elapsed());
                copier.poll()
            });
            let report = copier.report();
            let is_news = std::mem::take(&mut is_first) || *reports.borrow() != report;
            if is_news {
                reports.send_replace(report);
            }
            if matches!(tokio::time::timeout(wait, inputs.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Frees the copy of a Pod from which no attempt will resume.
    pub fn discard_copy(&self, pod_uid: &str) {
        if let Err(error) = self.copies.discard(pod_uid) {
            tracing::warn!(pod = pod_uid, %error, "cannot remove the copy of a checkpoint");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_waits_for_a_quiet_moment_but_not_forever() {
        let seconds = Duration::from_secs;
        for (age, has_writer, waited, is_first, expected) in [
            (10, false, 10, false, Due::Settled),
            (7, false, 10, false, Due::After(seconds(3))),
            (30, true, 119, false, Due::After(seconds(5))),
            (0, true, 120, false, Due::Overdue),
            (0, false, 60, true, Due::Overdue),
        ] {
            let scan = Scan {
                version: 0,
                has_files: true,
                bytes: 0,
                changed: std::time::UNIX_EPOCH,
                age: seconds(age),
                has_writer,
            };
            assert_eq!(due(&scan, seconds(waited), seconds(60), is_first), expected, "{age} {waited}");
        }
    }
}
