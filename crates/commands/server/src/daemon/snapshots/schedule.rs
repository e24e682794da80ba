//! The loop that decides when this server takes a snapshot, and reports the outcome.

use std::time::Duration;

use apiserver::ClusterClock;
use chrono::{DateTime, Utc};
use tokio::time::Instant;
use tonic::{Code, Status};
use tracing::Instrument;
use transport::Line;

use super::coordination::{Keys, State};
use super::files::{Files, Snapshot};
use super::flags::Settings;
use super::metrics::Metrics;
use super::retention;
use super::take::{self, Error};
use crate::backup::location::Location;
use crate::backup::name::Name;
use crate::backup::status::{self, Failed, FileState, Record, Taken};

/// How often a server checks on another one that is taking the snapshot.
const POLL: Duration = Duration::from_secs(1);
/// Longer than [`POLL`], so that another server gets its turn after a failure.
const RETRY_FIRST: Duration = Duration::from_secs(3);
const RETRY_MAX: Duration = Duration::from_secs(300);
const KEYRING_WAIT: Duration = Duration::from_secs(60);
/// How often a server checks that the last snapshot still exists. Requests to a bucket cost money. A step of the clock or a
/// suspended machine delays a snapshot by no more than this.
const CHECK_DIRECTORY: Duration = Duration::from_secs(5);
const CHECK_BUCKET: Duration = Duration::from_secs(30);

pub struct Schedule {
    settings: Settings,
    files: Files,
    server: String,
    store: Line,
    keys: Keys,
    clock: ClusterClock,
    metrics: Metrics,
}

enum Progress {
    /// The scheduled time has its snapshot.
    Done,
    /// Another server is taking it.
    Waiting,
}

/// The outcome of another attempt at the files of the last snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    /// It has them all, or it is another server's.
    Done,
    Incomplete,
    /// The cluster has deleted one of them since, so only a new snapshot can be complete.
    Outdated,
}

/// When to make that attempt.
#[derive(Clone, Copy)]
struct NextRepair {
    at: Instant,
    delay: Duration,
}

impl NextRepair {
    fn after(delay: Duration) -> NextRepair {
        NextRepair { at: Instant::now() + delay, delay }
    }
}

/// Whether the latest scheduled time still needs a snapshot. Earlier times that were missed need none of their own.
fn is_due(last: Option<DateTime<Utc>>, scheduled: DateTime<Utc>, now: DateTime<Utc>) -> bool {
    last.is_none_or(|last| last < scheduled || api::clock::is_future(last, now))
}

impl Schedule {
    pub fn new(
        settings: Settings,
        files: Files,
        server: String,
        store: Line,
        clock: ClusterClock,
        metrics: Metrics,
    ) -> Schedule {
        let keys = Keys::new(store.clone(), &settings.destination_id);
        Schedule { settings, files, server, store, keys, clock, metrics }
    }

    pub async fn run(self) {
        self.wait_for_keyring().await;
        self.clock.known().await;
        let (mut done, mut retry) = (None, RETRY_FIRST);
        let check = if matches!(self.settings.destination, Location::S3(_)) { CHECK_BUCKET } else { CHECK_DIRECTORY };
        // A time's snapshot is replaced only once, because something may delete or move every snapshot as soon as it is written.
        let mut replaced = None;
        // An outdated one too, because running tasks may keep replacing their checkpoints.
        let mut outdated = None;
        let mut next_repair: Option<NextRepair> = None;
        let mut is_forced = false;
        loop {
            let mut pause = check;
            let latest = self.settings.schedule.latest(self.clock.now());
            // The check must not delay the first attempt at a snapshot that is due.
            let lost = if latest == done || retry > RETRY_FIRST { self.detect_loss().await } else { Ok(false) };
            let is_lost =
                lost.inspect_err(|error| tracing::debug!(%error, "cannot check the last snapshot")).unwrap_or(false);
            if is_lost && done == latest && replaced != latest {
                (done, replaced) = (None, latest);
            }
            if let Some(scheduled) = latest.filter(|_| latest == done)
                && let Some(due) = next_repair.take_if(|next| next.at <= Instant::now())
            {
                let repair = self.repair(scheduled).await.unwrap_or_else(|status| {
                    tracing::debug!("cannot retry the files of the last snapshot: {}", status.message());
                    Repair::Incomplete
                });
                if repair == Repair::Outdated && outdated != latest {
                    (done, outdated) = (None, latest);
                    is_forced = true;
                } else if repair != Repair::Done {
                    next_repair = Some(NextRepair::after(RETRY_MAX.min(due.delay * 2)));
                }
            }
            if let Some(scheduled) = latest.filter(|_| latest != done) {
                let span = tracing::info_span!("snapshot", scheduled = %status::timestamp(scheduled));
                match self.serve(scheduled, is_forced && outdated == latest).instrument(span).await {
                    Ok(Progress::Done) => {
                        (done, retry) = (latest, RETRY_FIRST);
                        is_forced = false;
                        next_repair = Some(NextRepair::after(RETRY_FIRST));
                    }
                    Ok(Progress::Waiting) => pause = POLL,
                    Err(error) => {
                        self.report(&error);
                        (pause, retry) = (retry, RETRY_MAX.min(retry * 2));
                    }
                }
            }
            if let Some(next) = next_repair.filter(|_| latest.is_some() && latest == done) {
                pause = pause.min(next.at.saturating_duration_since(Instant::now()));
            }
            let next = latest.and_then(|latest| self.settings.schedule.next_after(latest));
            let until_next = next.map_or(RETRY_MAX, |next| (next - self.clock.now()).to_std().unwrap_or_default());
            // After a failure the others go first, also if the next time has come.
            let least = if latest == done { Duration::ZERO } else { POLL };
            tokio::time::sleep(pause.min(until_next).max(least)).await;
        }
    }

    /// The API server of a new cluster stores the CAs in the background, and the first snapshot must contain them.
    async fn wait_for_keyring(&self) {
        let stored = async {
            while self.settings.is_managed() && !self.keys.has_keyring().await {
                tokio::time::sleep(POLL).await;
            }
        };
        if tokio::time::timeout(KEYRING_WAIT, stored).await.is_err() {
            tracing::warn!("cannot confirm that the CAs are in the store; snapshots may lack them");
        }
    }

    /// Whether the last snapshot no longer exists. Records that for `raftsman status`, which also makes its time due again.
    async fn detect_loss(&self) -> Result<bool, Error> {
        let state = self.keys.read().await?;
        let Some(record) = &state.record else { return Ok(false) };
        let Some(last) = &record.last else { return Ok(record.lost.is_some()) };
        let members = self.keys.members().await?;
        // The same path may be another directory here, so the check is left to the server that wrote the file.
        let is_ours = last.server == self.server || !members.contains(&last.server);
        let name = Name { scheduled: last.scheduled, cluster: state.cluster };
        let is_lost = last.is_gone_with_server(&members) || (is_ours && !take::exists(&self.settings, name).await?);
        // The holder of the claim applies the retention before it records its snapshot.
        if !is_lost || self.keys.is_claimed().await? {
            return Ok(false);
        }
        self.keys.write(&state, &Record { last: None, lost: Some(last.clone()), ..record.clone() }).await?;
        tracing::warn!("the last snapshot, {} from {}, no longer exists", last.location, last.server);
        Ok(true)
    }

    fn report(&self, error: &Error) {
        self.metrics.failures.inc();
        tracing::error!("scheduled snapshot failed: {error}");
    }

    /// Copies the files that the snapshot of this time lacks, if this server has taken it.
    async fn repair(&self, scheduled: DateTime<Utc>) -> Result<Repair, Status> {
        let state = self.keys.read().await?;
        let Some(record @ Record { last: Some(last), .. }) = &state.record else { return Ok(Repair::Done) };
        if last.files == FileState::Complete || last.server != self.server || last.scheduled != scheduled {
            return Ok(Repair::Done);
        }
        let Some(claim) = self.keys.claim(&state, &self.server).await? else { return Ok(Repair::Incomplete) };
        let name = Name { scheduled, cluster: state.cluster };
        let snapshot = Snapshot { name, bytes: last.bytes, revision: last.revision };
        let files = tokio::select! {
            files = self.files.retry(&self.settings, &self.store, snapshot, self.clock.now()) => files,
            never = self.keys.renew(Some(claim)) => match never {},
        };
        let mut recorded = Ok(());
        if files != last.files {
            let last = Some(Taken { files: files.clone(), ..last.clone() });
            recorded = self.keys.write(&state, &Record { last, ..record.clone() }).await;
        }
        self.keys.release(claim).await;
        recorded?;
        self.report_files(&last.location, &files);
        if files == FileState::Complete {
            tracing::info!("copied the remaining files of the snapshot {}", last.location);
            return Ok(Repair::Done);
        }
        for key in self.files.missing_records() {
            if !self.keys.exists(key.into()).await? {
                return Ok(Repair::Outdated);
            }
        }
        Ok(Repair::Incomplete)
    }

    fn report_files(&self, location: &str, files: &FileState) {
        if let FileState::Incomplete(problem) = files {
            self.metrics.failures.inc();
            tracing::error!("the backup {location} is incomplete: {problem}");
        }
    }

    /// `is_forced`: the time gets another snapshot, even if it has one.
    async fn serve(&self, scheduled: DateTime<Utc>, is_forced: bool) -> Result<Progress, Error> {
        let state = self.keys.read().await?;
        let last = state.record.as_ref().and_then(|record| record.last.as_ref());
        last.inspect(|last| self.metrics.set_last(last));
        if !is_forced && !is_due(last.map(|last| last.scheduled), scheduled, self.clock.now()) {
            return Ok(Progress::Done);
        }
        let claim = match self.keys.claim(&state, &self.server).await {
            Ok(None) => return Ok(Progress::Waiting),
            Ok(claim) => claim,
            // The NOSPACE alarm rejects writes. Several snapshots of that time are better than none.
            Err(status) if status.code() == Code::ResourceExhausted => None,
            Err(status) => return Err(status.into()),
        };
        let outcome = tokio::select! {
            outcome = self.take_and_record(&state, Name { scheduled, cluster: state.cluster }) => outcome,
            never = self.keys.renew(claim) => match never {},
        };
        if let Some(claim) = claim {
            self.keys.release(claim).await;
        }
        outcome.map(|()| Progress::Done)
    }

    async fn take_and_record(&self, state: &State, name: Name) -> Result<(), Error> {
        let taken = take::take(&self.settings, &self.store, &self.files, name, &self.server, self.clock.now()).await;
        // Also after a failure, because a lower --snapshot-retention may be the way to make room.
        let is_complete = taken.as_ref().is_ok_and(|taken| taken.files == FileState::Complete);
        let pruned = retention::prune(&self.settings, name, is_complete, self.clock.now()).await;
        let previous = state.record.as_ref().and_then(|record| record.last.clone());
        let now = self.clock.now();
        let failed = |error: &Error| Failed { time: now, server: self.server.clone(), error: error.to_string() };
        let record = Record {
            version: status::VERSION,
            destination: self.settings.destination.to_string(),
            last: taken.as_ref().ok().cloned().or(previous),
            lost: state.record.as_ref().and_then(|record| record.lost.clone()).filter(|_| taken.is_err()),
            failure: taken.as_ref().err().or(pruned.as_ref().err()).map(failed),
            next: self.settings.schedule.next_after(now).unwrap_or(now),
        };
        if let Err(status) = self.keys.write(state, &record).await {
            tracing::warn!("cannot record the outcome of the snapshot for `raftsman status`: {}", status.message());
        }
        let taken = taken?;
        let Taken { location, bytes, revision, .. } = &taken;
        tracing::info!(bytes, revision, "saved the snapshot {location}");
        self.report_files(location, &taken.files);
        self.metrics.taken.inc();
        self.metrics.set_last(&taken);
        pruned.unwrap_or_else(|error| self.report(&error));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;

    use super::*;

    #[test]
    fn a_time_is_served_once_and_a_wrong_clock_does_not_stop_the_schedule() {
        let minute = |minute| DateTime::UNIX_EPOCH + TimeDelta::minutes(minute);
        let due = |last: Option<i64>| is_due(last.map(minute), minute(60), minute(119));
        assert!(due(None) && due(Some(0)), "never taken, or missed");
        assert!(!due(Some(60)));
        assert!(!due(Some(120)), "another server's clock is a minute ahead");
        assert!(due(Some(100_000)));
    }
}
