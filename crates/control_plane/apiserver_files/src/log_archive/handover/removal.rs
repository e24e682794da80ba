//! The side of the removal: it requests the handover, and waits for it.

use std::collections::BTreeSet;
use std::time::Duration;

use api::log_run::{HANDOVER_IN_PROGRESS, RECOVERY_ADVICE};
use api::status::{self, StatusError};
use apiserver_core::model::keys::{LOG_ARCHIVES, LOG_HANDOVERS, VERSION};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::records::{self, Record, Records, Transaction};
use proto::BASELINE_CLUSTER_VERSION;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::record::{Handover, Receipt, State};
use crate::blobs::holders::{self, Holder};
use crate::log_archive::copies::{Coverage, LogCopies};

const POLL: Duration = Duration::from_millis(250);
/// A member that has not written its record for this long is not handing anything over.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than [`RESPONSE_TIMEOUT`], and well within the timeout of a request.
const WAIT: Duration = Duration::from_secs(12);

/// The member to remove.
#[derive(Clone, Copy)]
pub struct Leaving<'a> {
    pub name: &'a str,
    /// As `member list` shows it. A lost server must be removable without `--force`, which also skips the check of files.
    pub is_unreachable: bool,
}

/// A key of the store.
pub type Entry = Record<bytes::Bytes>;

/// The store, as an API server or a command reaches it.
pub trait RecordStore: Sync {
    /// A linearizable read.
    fn list(&self, prefix: &str) -> impl Future<Output = Result<Vec<Entry>, StatusError>> + Send;
    /// Writes the value as JSON if the key is still at this revision, and returns whether it was.
    fn swap(
        &self,
        key: &str,
        revision: i64,
        value: &Handover,
    ) -> impl Future<Output = Result<bool, StatusError>> + Send;
}

/// The store through an API server's cache.
pub struct CachedRecords<'a> {
    pub caches: &'a Caches,
    pub records: Records,
}

impl RecordStore for CachedRecords<'_> {
    async fn list(&self, prefix: &str) -> Result<Vec<Entry>, StatusError> {
        self.caches.consistent().await?;
        let entries = self.caches.side.entries(prefix).into_iter();
        Ok(entries.map(|(key, side)| Entry { key, value: side.value.clone(), revision: side.revision }).collect())
    }

    async fn swap(&self, key: &str, revision: i64, value: &Handover) -> Result<bool, StatusError> {
        Ok(self.records.commit(Transaction::default().require(key, revision).put(key, value)).await?.is_some())
    }
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum Refusal {
    #[error(
        "it has archived Job logs, but is not handing them over; check that it runs and has a quorum, and try again"
    )]
    Silent,
    #[error("its archived Job logs cannot be handed over: {0}; correct that or add a server, and try again")]
    Failed(String),
    #[error(
        "it is down, and no other server has taken {0} of its archived Job logs; start it, make room for them on another \
         server, and try again"
    )]
    OnlyCopies(u64),
    #[error(
        "it may have archived Job logs, and no server hands them over below cluster version {BASELINE_CLUSTER_VERSION}; upgrade every server"
    )]
    BelowBaseline,
}

impl Refusal {
    fn status(&self, member: &str) -> StatusError {
        status::failure(
            409,
            "Conflict",
            format!("cannot remove member {member}: {self}, or use --force to lose the logs"),
        )
    }
}

#[derive(Debug, PartialEq)]
enum Step {
    Request,
    Wait,
    /// Writes Done, so that the member accepts no logs for another minute.
    Proceed(Receipt),
    /// The member is down, and cannot hand anything over.
    Abandon,
    /// Writes Idle.
    Refuse(Refusal),
}

/// `staying` are the locations that remain. `is_first`: the record is from before this removal.
fn decide(
    member: Leaving,
    record: &Handover,
    staying: &BTreeSet<String>,
    is_first: bool,
    unchanged_for: Duration,
) -> Step {
    match &record.state {
        _ if !record.has_logs => Step::Proceed(Receipt::default()),
        State::Done(receipt) if receipt.receivers.is_subset(staying) => Step::Proceed(receipt.clone()),
        State::Failed { cause } if !is_first => Step::Refuse(Refusal::Failed(cause.clone())),
        State::Idle | State::Done(_) | State::Failed { .. } => Step::Request,
        // Only the caller may be unable to reach it, so it is asked all the same.
        State::Requested if member.is_unreachable && unchanged_for >= RESPONSE_TIMEOUT => Step::Abandon,
        State::Requested | State::Copying { .. } if unchanged_for >= RESPONSE_TIMEOUT => Step::Refuse(Refusal::Silent),
        State::Requested | State::Copying { .. } => Step::Wait,
    }
}

/// Returns when one of the `members` can be removed without losing a log, or is down. The result has warnings about logs that are left behind.
///
/// # Errors
/// 409, with the cause [`HANDOVER_IN_PROGRESS`] if the call should be repeated; those of the store.
pub async fn require_done(
    store: &impl RecordStore,
    member: Leaving<'_>,
    members: &[String],
) -> Result<Vec<String>, StatusError> {
    // The store refuses to remove its last member.
    if members.len() == 1 {
        return Ok(Vec::new());
    }
    let mut leaving = BTreeSet::new();
    let mut staying = BTreeSet::new();
    for entry in store.list(LOG_ARCHIVES).await? {
        let holder: Holder = records::decode(&entry.key, &entry.value)?;
        if holder.member && holder.name == member.name {
            leaving.insert(holder.location);
        } else if !holder.member || members.contains(&holder.name) {
            staying.insert(holder.location);
        }
    }
    let mut warnings = Vec::new();
    for location in leaving.difference(&staying) {
        // A member that holds the version below the baseline has no record that says whether it has logs.
        if get::<u32>(store, VERSION).await?.value >= BASELINE_CLUSTER_VERSION {
            warnings.extend(wait(store, member, members, location, &staying).await?);
        } else if member.is_unreachable {
            warnings.push(abandoned(member.name));
        } else {
            return Err(Refusal::BelowBaseline.status(member.name));
        }
    }
    Ok(warnings)
}

fn abandoned(member: &str) -> String {
    format!(
        "member {member} is down, so those of its archived Job logs that had no second copy are no longer available; \
         {RECOVERY_ADVICE}"
    )
}

/// The warning with which a member that is down is removed. Nodes still have the logs that were waiting for their copies.
fn without_handover(member: &str, coverage: Coverage) -> Result<Option<String>, Refusal> {
    match coverage {
        Coverage::Complete => Ok(None),
        Coverage::Unknown | Coverage::Waiting(_) => Ok(Some(abandoned(member))),
        Coverage::Single(logs) => Err(Refusal::OnlyCopies(logs)),
    }
}

async fn coverage(store: &impl RecordStore, members: &[String], location: &str) -> Result<Coverage, StatusError> {
    let mut copies = LogCopies::default();
    for prefix in LogCopies::PREFIXES {
        for entry in store.list(prefix).await? {
            copies.visit(&entry.key, &entry.value);
        }
    }
    Ok(copies.among(members).of_leaving(location))
}

async fn wait(
    store: &impl RecordStore,
    leaving: Leaving<'_>,
    members: &[String],
    location: &str,
    staying: &BTreeSet<String>,
) -> Result<Option<String>, StatusError> {
    let member = leaving.name;
    let key = holders::key(LOG_HANDOVERS, member, location);
    let started = Instant::now();
    let mut changed = started;
    let mut seen = None;
    loop {
        let Record { value, revision, .. } = get::<Handover>(store, &key).await?;
        let previous = seen.replace(revision);
        if previous != Some(revision) {
            changed = Instant::now();
        }
        let with = |state| Handover { state, has_logs: value.has_logs };
        match decide(leaving, &value, staying, previous.is_none(), changed.elapsed()) {
            Step::Wait => {}
            Step::Abandon => match without_handover(member, coverage(store, members, location).await?) {
                Ok(warning) => return Ok(warning),
                Err(refusal) => {
                    if store.swap(&key, revision, &with(State::Idle)).await? {
                        return Err(refusal.status(member));
                    }
                }
            },
            Step::Request => _ = store.swap(&key, revision, &with(State::Requested)).await?,
            Step::Proceed(receipt) => {
                let damaged = receipt.damaged;
                if store.swap(&key, revision, &with(State::Done(receipt))).await? {
                    return Ok((damaged > 0).then(|| {
                        format!("{damaged} damaged log(s) were not handed over; the log of server {member} names them")
                    }));
                }
            }
            Step::Refuse(refusal) => {
                if store.swap(&key, revision, &with(State::Idle)).await? {
                    return Err(refusal.status(member));
                }
            }
        }
        if started.elapsed() >= WAIT {
            let logs = if let State::Copying { logs } = value.state { logs } else { 0 };
            let message = format!(
                "member {member} can be removed once it has handed over its archived Job logs ({logs} copied so far)"
            );
            return Err(status::failure(409, "Conflict", message).caused_by(HANDOVER_IN_PROGRESS));
        }
        sleep(POLL).await;
    }
}

/// An absent key has the default value, at revision 0.
async fn get<T: DeserializeOwned + Default>(store: &impl RecordStore, key: &str) -> Result<Record<T>, StatusError> {
    Ok(match store.list(key).await?.into_iter().find(|entry| entry.key == key) {
        Some(entry) => Record { value: records::decode(key, &entry.value)?, key: entry.key, revision: entry.revision },
        None => Record { key: key.to_owned(), value: T::default(), revision: 0 },
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const RUNNING: Leaving = Leaving { name: "a", is_unreachable: false };
    const DOWN: Leaving = Leaving { name: "a", is_unreachable: true };

    fn set(names: &str) -> BTreeSet<String> {
        names.chars().map(String::from).collect()
    }

    #[test]
    fn a_removal_proceeds_only_if_the_remaining_servers_have_the_logs() {
        let receipt = |names| Receipt { receivers: set(names), damaged: 0 };
        let failed = || State::Failed { cause: "full".into() };
        for (state, is_first, seconds, expected) in [
            (State::Idle, true, 0, Step::Request),
            (State::Requested, false, 9, Step::Wait),
            (State::Requested, false, 10, Step::Refuse(Refusal::Silent)),
            (State::Copying { logs: 7 }, true, 0, Step::Wait),
            (State::Copying { logs: 7 }, false, 10, Step::Refuse(Refusal::Silent)),
            (State::Done(receipt("B")), true, 0, Step::Proceed(receipt("B"))),
            (State::Done(receipt("BX")), true, 0, Step::Request),
            (failed(), true, 0, Step::Request),
            (failed(), false, 0, Step::Refuse(Refusal::Failed("full".into()))),
        ] {
            let record = Handover { has_logs: true, state };
            assert_eq!(
                decide(RUNNING, &record, &set("BC"), is_first, Duration::from_secs(seconds)),
                expected,
                "{record:?}"
            );
        }
        assert_eq!(decide(RUNNING, &Handover::default(), &set(""), true, Duration::MAX), Step::Proceed(receipt("")));
    }

    #[test]
    fn a_member_that_is_down_is_removed_unless_it_died_while_copying() {
        let step = |state| decide(DOWN, &Handover { has_logs: true, state }, &set("B"), false, RESPONSE_TIMEOUT);
        assert_eq!(step(State::Requested), Step::Abandon);
        assert_eq!(step(State::Copying { logs: 1 }), Step::Refuse(Refusal::Silent));
    }

    #[test]
    fn a_member_that_is_down_stays_if_it_is_known_to_have_the_only_copies() {
        assert_eq!(without_handover("a", Coverage::Complete), Ok(None));
        assert_eq!(without_handover("a", Coverage::Unknown), Ok(Some(abandoned("a"))));
        assert_eq!(without_handover("a", Coverage::Single(3)), Err(Refusal::OnlyCopies(3)));
    }

    /// A cluster below the baseline, whose servers a and b have these locations.
    struct BelowBaseline([&'static str; 2]);

    impl RecordStore for BelowBaseline {
        async fn list(&self, prefix: &str) -> Result<Vec<Entry>, StatusError> {
            let holder =
                |(name, location)| json!({"name": name, "url": "", "location": location, "member": true, "expires": 0});
            let values = if prefix == VERSION {
                vec![json!(BASELINE_CLUSTER_VERSION - 1)]
            } else {
                ["a", "b"].into_iter().zip(self.0).map(holder).collect()
            };
            Ok(values
                .iter()
                .map(|value| Entry { key: prefix.into(), value: value.to_string().into(), revision: 1 })
                .collect())
        }

        async fn swap(&self, _: &str, _: i64, _: &Handover) -> Result<bool, StatusError> {
            unreachable!("no server would act on the request")
        }
    }

    #[tokio::test]
    async fn below_the_baseline_a_server_is_removed_only_if_it_is_down_or_its_archive_is_shared() {
        let members = ["a", "b"].map(String::from);
        require_done(&BelowBaseline(["bucket", "bucket"]), RUNNING, &members).await.unwrap();
        assert_eq!(require_done(&BelowBaseline(["A", "B"]), DOWN, &members).await.unwrap(), [abandoned("a")]);
        let refusal = require_done(&BelowBaseline(["A", "B"]), RUNNING, &members).await.unwrap_err();
        assert!(refusal.message().ends_with("upgrade every server, or use --force to lose the logs"));
    }
}
