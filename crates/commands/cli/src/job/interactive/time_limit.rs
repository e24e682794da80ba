//! Warns of a detached shell that nothing would ever end.

use api::meta::Object;
use api::own_limit::OwnLimit;
use api::queue;
use api::queue_policy::{DEFAULT_RUN_TIME, MAX_RUN_TIME, PREFIX};
use proto::batch_v1::Job;
use proto::raftsman_v1::QueueSummary;

use crate::connection::Session;
use crate::workload::delivery::report;

pub async fn warn_if_missing(session: &Session, job: &Job) {
    if OwnLimit::of_job(job) != OwnLimit::Unlimited {
        return;
    }
    if let Some(place) = queue::of_job(job) {
        // Whether a queue that cannot be read has a limit is unknown.
        let Ok(queues) = session.client.list_queues(job.namespace()).await else { return };
        let is_its = |summary: &&QueueSummary| summary.local_queues.iter().any(|local| local.name == place.name);
        if queues.iter().find(is_its).is_some_and(limits_run_time) {
            return;
        }
    }
    let remedy = "start it with --timeout, such as --timeout 8h";
    report(
        "Warning",
        &format!("Job {} has no time limit, so it holds its resources until it is ended; {remedy}", job.name()),
    );
}

fn limits_run_time(queue: &QueueSummary) -> bool {
    [DEFAULT_RUN_TIME, MAX_RUN_TIME].iter().any(|key| queue.settings.contains_key(key.trim_start_matches(PREFIX)))
}
