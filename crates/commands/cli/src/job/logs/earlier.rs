//! Finds the Pods of the tasks that a retry has kept from earlier attempts.
//!
//! ```text
//!  sweep      ran 0-3, completed 0,1      logs of 0
//!  sweep-r1   ran 1-3, completed 0-2      logs of 1 and 2
//!  sweep-r2   ran 3,   completed 0-3      logs of 3
//! ```
//!
//! An attempt has kept an index if it counts it as completed without having a Pod for it. One that starts over keeps none.

use api::indexes::Indexes;
use api::meta::Object;
use api::{files, retry};
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::archive::{self, Inventory};
use super::{Options, Part, select};
use crate::connection::Session;
use crate::runs;

/// The Pods of earlier attempts that ran the tasks which `job` has kept, oldest attempt first. `known` has the Pods of `job`.
pub async fn kept_tasks(
    session: &Session,
    args: &Options,
    job: &Job,
    known: &Inventory,
) -> Result<Vec<Part>, client::Error> {
    if !args.spans_attempts || retry::known_as(job) == job.name() {
        return Ok(Vec::new());
    }
    let is_selected = |index: &i32| args.index.is_none_or(|selected| selected.cast_signed() == *index);
    let mut wanted = without_pods(&completed(job).iter().filter(is_selected).collect(), &known.pods);
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let run = runs::of_job(session, job).await?;
    let mut parts = Vec::new();
    for attempt in run.attempts().rev().skip_while(|attempt| attempt.uid() != job.uid()).skip(1) {
        // An attempt that starts over gets another ID, which tells it from a retry even after its Pods are gone.
        if wanted.is_empty() || files::results_id(attempt).is_some_and(|id| Some(id) != files::results_id(job)) {
            break;
        }
        let attempt = archive::with_template(session, attempt.clone()).await?;
        let known = archive::inventory(session, &attempt, args.index).await?;
        let part = Part::new(attempt, known, |pod| index(pod).is_some_and(|index| wanted.contains(index)));
        wanted = without_pods(&wanted, &part.pods);
        parts.push(part);
    }
    if !wanted.is_empty() {
        eprintln!(
            "raftsman: no logs were found for {} completed task(s) of Job {}: they were not archived or have expired",
            wanted.len(),
            job.name()
        );
    }
    parts.reverse();
    Ok(parts)
}

fn completed(job: &Job) -> Indexes {
    job.status.as_ref().map(|status| Indexes::known(&status.completed_indexes, i32::MAX)).unwrap_or_default()
}

fn index(pod: &Pod) -> Option<i32> {
    select::index(pod).map(u32::cast_signed)
}

fn without_pods(indexes: &Indexes, pods: &[Pod]) -> Indexes {
    let ran: Indexes = pods.iter().filter_map(index).collect();
    indexes.iter().filter(|&index| !ran.contains(index)).collect()
}
