//! `raftsman cron logs`: `job logs` for the latest run of a CronJob.

use api::advice::Command;
use api::job_record;
use api::job_state::{self, JobState};
use api::meta::Object;
use api::time;
use api::verdict::Verdict;
use clap::Args;
use client::ListOptions;
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::HistoryListRequest;

use crate::connection::{Connection, Session};
use crate::job::logs;
use crate::name;

/// Older servers order records by their end, and runs can overlap, so the first one need not be the latest run.
const RECORDS: u32 = 100;

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The CronJob's name
    #[arg(value_parser = name::cron_job)]
    name: String,
    /// Read the latest run that has failed
    #[arg(long)]
    failed: bool,
    #[command(flatten)]
    options: logs::Options,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(LogsArgs { name, failed, options, connection }: LogsArgs) -> Result<(), Failure> {
    let session = connection.open()?;
    let Session { client, namespace, .. } = &session;
    let mut live = client.list::<Job>(ListOptions::namespace(namespace)).await?.items;
    live.retain(|job| job_record::cron_job(job) == Some(&name));
    live.retain(|job| !failed || job_record::result(job) == Some(job_record::FAILED));
    let mut recorded = recorded(&session, &name, failed).await?;
    for jobs in [&mut live, &mut recorded] {
        jobs.retain(|job| !failed || Verdict::ended(job) != Some(Verdict::Skipped));
    }
    // Times have whole seconds. Of equal runs the last one wins, which is the one that ended last.
    let Some(latest) = live.iter().chain(recorded.iter().rev()).max_by_key(|job| rank(job, options.follow)) else {
        client.get::<CronJob>(namespace, &name).await?;
        return Err(Failure::Failed(match failed {
            true => format!("CronJob {name} has no failed runs"),
            false => {
                let run = Command::on("raftsman cron run", &name, namespace).words("--follow");
                format!("CronJob {name} has no runs; {run} starts one")
            }
        }));
    };
    let job = match live.iter().find(|job| job.uid() == latest.uid()) {
        Some(job) => job.clone(),
        None => client.job_record(namespace, latest.name(), latest.uid()).await?.job.unwrap_or_default(),
    };
    eprintln!("raftsman: using Job {} ({}) of CronJob {name}", job.name(), JobState::of(&job).word());
    logs::print_job(session, options, job).await
}

/// Newest first.
async fn recorded(session: &Session, name: &str, failed: bool) -> Result<Vec<Job>, client::Error> {
    let request = HistoryListRequest {
        namespace: session.namespace.clone(),
        cron_job: name.to_owned(),
        results: Vec::from_iter(failed.then(|| job_record::FAILED.to_owned())),
        limit: RECORDS,
        order_by: "scheduled".to_owned(),
        ..HistoryListRequest::default()
    };
    match session.client.job_history(request).await {
        Err(error) if error.is_unimplemented() => Ok(Vec::new()),
        page => Ok(page?.records.into_iter().filter_map(|record| record.job).collect()),
    }
}

/// The greatest is shown. A waiting run has no logs yet, but can be followed.
fn rank(job: &Job, follow: bool) -> impl Ord + use<> {
    let (status, is_finished) = (job.status.as_ref(), JobState::of(job).is_finished());
    let start = status.and_then(|status| time::opt(&status.start_time)).or(job.created_at());
    // A backfill or a retry of an earlier time starts last, but is not the latest run.
    let time = api::verdict::scheduled_time(job).or(start);
    (follow && !is_finished, is_finished || status.is_some_and(job_state::has_started), time, start, !is_finished)
}
