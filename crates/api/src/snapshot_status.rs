//! The outcome of scheduled snapshots, as the servers record it in the store and `raftsman status` shows it.

use chrono::{DateTime, TimeDelta, Utc};
use serde::{Deserialize, Serialize};

/// One [`Record`] per destination is stored under this prefix.
pub const PREFIX: &str = "/registry/raftsman.io/snapshots/status/";
/// The format of a [`Record`].
pub const VERSION: u32 = 1;
/// How long after its scheduled time a snapshot may still be in progress without a warning.
const GRACE: TimeDelta = TimeDelta::minutes(30);
const REPLACEMENT: &str = "a server with that --snapshot-destination takes another, once per scheduled time; \
                           if none does, run `raftsman snapshot save`";
/// What to do about an incomplete backup.
const COMPLETION: &str = "the server keeps trying; remove the cause, or if the files are lost, upload them again or delete \
                          what needs them";

/// A snapshot that was written and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Taken {
    /// The scheduled time that it stands for. After a catch-up, this is earlier than `time`.
    pub scheduled: DateTime<Utc>,
    pub time: DateTime<Utc>,
    /// Its path on `server`, or its URL.
    pub location: String,
    pub server: String,
    pub bytes: u64,
    pub revision: i64,
    /// Whether it is on a disk of `server`, and so would be lost with it.
    pub local: bool,
    #[serde(default)]
    pub files: FileState,
}

/// Whether the uploads and results that belong to a snapshot have been copied with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FileState {
    /// A release that copies no files has taken it. Its server copies them after its upgrade.
    #[default]
    Unknown,
    Complete,
    /// What is missing, and why.
    Incomplete(String),
}

impl Taken {
    pub fn is_gone_with_server(&self, members: &[String]) -> bool {
        self.local && !members.contains(&self.server)
    }
}

/// An attempt that went wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failed {
    pub time: DateTime<Utc>,
    pub server: String,
    pub error: String,
}

/// The state of one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub version: u32,
    pub destination: String,
    pub last: Option<Taken>,
    /// The last snapshot, from when it was found missing until another is taken.
    pub lost: Option<Taken>,
    /// Set if the latest attempt failed, or could not delete old snapshots.
    pub failure: Option<Failed>,
    /// The first scheduled time after the latest attempt.
    pub next: DateTime<Utc>,
}

impl Record {
    /// `None` for a value of another format.
    pub fn decode(value: &[u8]) -> Option<Record> {
        serde_json::from_slice(value).ok().filter(|record: &Record| record.version == VERSION)
    }

    fn is_overdue(&self, now: DateTime<Utc>) -> bool {
        now - self.next > GRACE
    }
}

/// The backups of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The newest snapshot in any destination.
    pub last: Option<Taken>,
    /// Whether there are snapshots, but all would be lost with the servers.
    pub only_local: bool,
    pub warnings: Vec<String>,
}

/// Summarizes the values under [`PREFIX`]. `members`: the names of the current servers.
pub fn summarize(values: &[impl AsRef<[u8]>], members: &[String], now: DateTime<Utc>) -> Summary {
    let Assessment { last, only_local, failures, advice } = assess(values, members, now);
    Summary { last, only_local, warnings: failures.into_iter().chain(advice.map(str::to_owned)).collect() }
}

/// A [`Summary`] that tells what has gone wrong from what has not been set up.
pub(crate) struct Assessment {
    last: Option<Taken>,
    only_local: bool,
    pub failures: Vec<String>,
    pub advice: Option<&'static str>,
}

pub(crate) fn assess(values: &[impl AsRef<[u8]>], members: &[String], now: DateTime<Utc>) -> Assessment {
    let mut records: Vec<Record> = values.iter().filter_map(|value| Record::decode(value.as_ref())).collect();
    let mut failures = Vec::new();
    let latest = records.iter().filter_map(|record| Some(record.last.as_ref()?.time)).max();
    for record in &mut records {
        if let Some(Taken { location, server, time, .. }) = record.last.take_if(|it| it.is_gone_with_server(members))
            && Some(time) == latest
        {
            failures.push(format!(
                "the snapshot {location} is gone with server {server}, which is no longer a member; {REPLACEMENT}"
            ));
        }
    }
    let last = records
        .iter()
        .filter_map(|record| record.last.clone())
        .max_by_key(|taken| (taken.revision, taken.time, !taken.local));
    // No server has this destination any more: nobody tried it, although another destination was served later.
    let is_retired =
        |record: &Record| record.is_overdue(now) && last.as_ref().is_some_and(|last| last.time >= record.next);
    let active: Vec<&Record> = records.iter().filter(|record| !is_retired(record)).collect();
    let only_local = last.is_some() && active.iter().filter_map(|record| record.last.as_ref()).all(|taken| taken.local);

    for record in active {
        if let Some(Taken { location, server, .. }) = &record.lost {
            failures.push(format!("the last snapshot, {location} from {server}, no longer exists; {REPLACEMENT}"));
        }
        if let Some(Failed { time, server, error }) = &record.failure {
            failures.push(format!("the scheduled snapshot on {server} failed at {}: {error}", timestamp(*time)));
        }
        if let Some(Taken { location, server, files: FileState::Incomplete(problem), .. }) = &record.last {
            failures.push(format!("the backup {location} from {server} is incomplete: {problem}; {COMPLETION}"));
        }
        if let Some(taken) = record.last.as_ref().filter(|taken| crate::clock::is_future(taken.time, now)) {
            failures.push(format!(
                "the snapshot {} is dated in the future, so its age is unknown; check the clock of {}",
                taken.location, taken.server
            ));
        }
        if record.is_overdue(now) {
            failures.push(format!(
                "the snapshot to {} that was due at {} has not been taken; check the quorum and the logs of the servers",
                record.destination,
                timestamp(record.next)
            ));
        }
    }
    let advice = if last.is_none() && failures.is_empty() {
        Some("no scheduled snapshot has been taken; see --snapshot-schedule of `raftsman server`")
    } else {
        only_local.then_some(
            "snapshots are only local and would be lost with the servers; set --snapshot-destination to an s3:// URL or \
             a network file system",
        )
    };
    Assessment { last, only_local, failures, advice }
}

/// RFC 3339, to the second.
pub fn timestamp(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(hour: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::hours(hour)
    }

    /// An hourly destination that was last written at this hour.
    fn record(at: i64, local: bool) -> Record {
        let (time, location, server) = (hour(at), "file".to_owned(), "a".to_owned());
        let files = FileState::Complete;
        let taken = Taken { scheduled: time, time, location, server, bytes: 1, revision: 1, local, files };
        Record {
            version: VERSION,
            destination: "there".into(),
            last: Some(taken),
            lost: None,
            failure: None,
            next: hour(at + 1),
        }
    }

    fn summary(records: &[Record], at: i64) -> Summary {
        let values: Vec<Vec<u8>> = records.iter().map(|record| serde_json::to_vec(record).unwrap()).collect();
        summarize(&values, &["a".to_owned()], hour(at))
    }

    #[test]
    fn a_local_snapshot_is_gone_with_its_server() {
        for local in [true, false] {
            let summary = summarize(&[serde_json::to_vec(&record(1, local)).unwrap()], &["b".to_owned()], hour(1));
            assert_eq!((summary.last.is_none(), summary.warnings.concat().contains("is gone")), (local, local));
        }
    }

    #[test]
    fn warns_until_a_snapshot_is_off_the_servers() {
        assert!(summary(&[], 1).warnings[0].contains("no scheduled snapshot"));
        assert!(summary(&[record(1, true)], 1).warnings[0].contains("only local"));
        let both = summary(&[record(1, true), record(1, false)], 1);
        assert_eq!((both.warnings.len(), both.only_local), (0, false));
    }

    #[test]
    fn a_destination_that_no_server_uses_any_more_does_not_count() {
        assert_eq!(summary(&[record(1, true), record(9, false)], 9).warnings, Vec::<String>::new());
        assert!(summary(&[record(1, false), record(9, true)], 9).only_local);
    }

    #[test]
    fn failures_and_missed_times_are_reported() {
        assert!(summary(&[record(1, false)], 3).warnings[0].contains("due at 1970-01-01T02:00:00Z"));
        let failure = Some(Failed { time: hour(9), server: "b".into(), error: "no route".into() });
        let failing = Record { failure, next: hour(10), ..record(1, false) };
        let warnings = summary(&[failing, record(9, true)], 9).warnings;
        assert_eq!(warnings, ["the scheduled snapshot on b failed at 1970-01-01T09:00:00Z: no route"]);
    }

    #[test]
    fn an_incomplete_backup_is_the_last_one_and_is_reported() {
        let mut incomplete = record(1, false);
        incomplete.last.as_mut().unwrap().files = FileState::Incomplete("no room".into());
        let summary = summary(&[incomplete.clone()], 1);
        assert_eq!(summary.last, incomplete.last);
        assert!(summary.warnings[0].starts_with("the backup file from a is incomplete: no room;"), "{summary:?}");
    }

    #[test]
    fn a_snapshot_that_is_dated_in_the_future_is_reported_and_is_not_the_last() {
        let mut later = record(2, false);
        later.last.as_mut().unwrap().revision = 2;
        let summary = summary(&[record(25, false), later.clone()], 2);
        assert_eq!(summary.last, later.last);
        assert!(summary.warnings[0].contains("dated in the future"));
    }
}
