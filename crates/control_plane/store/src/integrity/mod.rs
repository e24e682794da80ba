//! Members compare their content: after each compaction every member hashes what can be read at the compacted
//! revision and reports it through the log. The leader compares the reports of one revision; who differs from the
//! majority gets a CORRUPT alarm, which every member sees at the same entry of the log. From then on the group
//! refuses changes, and that member gives nothing away at all.

mod judge;

use std::collections::BTreeSet;
use std::time::Duration;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use proto::raftsman_store_v1::HashReport;
use proto::raftsman_store_v1::command::Action;
use tokio::time::Instant;

use crate::machine::{Failure, Refused};
use crate::services::Context;

/// How often the reports are looked at.
const INTERVAL: Duration = Duration::from_secs(1);
/// A hash reads the whole state, so frequent compactions are sampled, to hash for about one in so many seconds.
const DUTY_CYCLE: u64 = 20;
/// How long Raft may take to report why its state machine has stopped.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Reports, compares and refuses for as long as it is polled. Returns when this member's state can't be read any more,
/// with the reason.
pub async fn watch(context: &Context) -> String {
    tokio::select! {
        reason = report(context) => reason,
        never = compare(context) => never,
        never = refuse(context) => never,
    }
}

/// Reports this member's hash after each compaction. A member that can't would never be found to differ.
async fn report(context: &Context) -> String {
    let mut pruned = context.pruned.clone();
    let (mut previous, mut took) = (Instant::now(), Duration::ZERO);
    while pruned.changed().await.is_ok() {
        let interval = std::mem::replace(&mut previous, Instant::now()).elapsed();
        let revision = *pruned.borrow_and_update();
        // At a start it tells of the last compaction, of none by 0, which would hash what is newest at that moment.
        if revision <= 0 || context.node.members().len() < 2 || !is_sampled(revision, took, interval) {
            continue;
        }
        let (view, begun) = (context.view.clone(), Instant::now());
        let hashed = threads::blocking(move || view.hash(revision)).await;
        took = begun.elapsed();
        let hash = match hashed {
            // A later compaction came between: it has a report of its own.
            Ok(Ok(hash)) if hash.compacted != revision => continue,
            Ok(Err(Refused::Failure(Failure::Compacted))) => continue,
            Ok(Ok(hash)) => hash.hash,
            Ok(Err(error)) => return format!("cannot hash the data up to revision {revision}: {error}"),
            Err(error) => return format!("cannot hash the data up to revision {revision}: {error}"),
        };
        let report = HashReport { member_id: context.node.id(), revision, hash };
        if let Err(error) = context.node.propose(Action::HashReport(report)).await {
            tracing::debug!("cannot report the hash of revision {revision}: {error}");
        }
    }
    // The cause decides whether the member restarts. Unless the pruner has failed, it has ended with the state machine.
    if let Some(failure) = context.prune_failure.get() {
        return failure.clone();
    }
    let cause = tokio::time::timeout(CAUSE_TIMEOUT, context.node.failed()).await;
    cause.unwrap_or_else(|_| "the state machine has stopped".into())
}

/// Whether to hash a compaction that came `interval` after the previous one, if the last hash `took` so long. Only hashes of one
/// revision can be compared, so a faster member samples all that a slower one does.
fn is_sampled(revision: i64, took: Duration, interval: Duration) -> bool {
    let stride = (took.as_secs() * DUTY_CYCLE / interval.as_secs().max(1)).next_power_of_two();
    u64::from(crc32c::crc32c(&revision.to_le_bytes())).is_multiple_of(stride)
}

/// Compares the reports, where this member leads.
async fn compare(context: &Context) -> ! {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if context.node.status().leadership.leader != Some(context.node.id()) {
            continue;
        }
        let members: BTreeSet<u64> = context.node.members().into_iter().map(|member| member.id).collect();
        let (reports, alarms) = {
            let group = context.view.shared().group.read();
            (group.reports.clone(), group.alarms.clone())
        };
        for accused in judge::accused(&members, &reports) {
            if alarms.contains(&(accused, AlarmType::Corrupt as i32)) {
                continue;
            }
            let alarm = AlarmRequest {
                action: AlarmAction::Activate as i32,
                member_id: accused,
                alarm: AlarmType::Corrupt as i32,
            };
            match context.node.propose(Action::Alarm(alarm)).await {
                Ok(_) => tracing::error!(
                    "the data of member {accused:x} differs from the majority's; remove the member, which clears the \
                     alarm, then delete its data directory and add it again"
                ),
                Err(error) => tracing::warn!("cannot raise the CORRUPT alarm: {error}"),
            }
        }
    }
}

/// Ends this member's watches when it is the one that differs. Reads and new watches ask for themselves.
async fn refuse(context: &Context) -> ! {
    loop {
        if context.is_corrupt() {
            context.hub.clear();
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_different_speeds_hash_the_same_compactions() {
        let sample = |took| -> BTreeSet<i64> {
            (0..800).filter(|at| is_sampled(*at, Duration::from_millis(took), Duration::from_secs(15))).collect()
        };
        assert_eq!(sample(900).len(), 800);
        assert!((80..120).contains(&sample(5000).len()) && sample(5000).is_subset(&sample(3000)));
    }
}
