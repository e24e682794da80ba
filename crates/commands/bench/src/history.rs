//! `raftsman bench history`: the time of `job history` over many records.

use std::ops::Range;
use std::time::{Duration, Instant};

use api::kind::Kind;
use api::meta::Object;
use api::{condition, job_record, time};
use clap::{Args, value_parser};
use cli::connection::{Connection, Session};
use client::commit::{Group, GroupResult, Write};
use exit_code::Failure;
use futures::{StreamExt, TryStreamExt};
use proto::batch_v1::{Job, JobSpec, JobStatus};
use proto::core_v1::{Container, Namespace, PodSpec, PodTemplateSpec};
use proto::meta_v1::{DeleteOptions, ObjectMeta};
use proto::raftsman_v1::HistoryListRequest;

/// Jobs in one Commit. With their records they fit etcd's limit.
const BATCH: u32 = 50;
/// One in this many Jobs fails. The others are deleted unfinished.
const FAILS_EVERY: u32 = 10;
const SAMPLES: usize = 21;

#[derive(Debug, Args)]
pub struct HistoryArgs {
    #[command(flatten)]
    connection: Connection,
    /// Number of records to create, in a new namespace
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u32).range(1..=10_000_000))]
    records: u32,
    /// Keep the namespace and its records
    #[arg(long)]
    keep: bool,
}

pub async fn run(args: HistoryArgs) -> Result<(), Failure> {
    let name = format!("bench-{}", super::objects::new_run());
    let session = args.connection.open()?.in_namespace(&name);
    let metadata = Some(ObjectMeta { name, ..Default::default() });
    let namespace = session.client.create(Namespace { metadata, ..Default::default() }).await?;
    let result = measure(&session, args.records).await;
    if !args.keep {
        session.delete(&namespace, "Background").await?;
    }
    result
}

async fn measure(session: &Session, records: u32) -> Result<(), Failure> {
    let begun = Instant::now();
    let batches = (0..records).step_by(BATCH as usize).map(|first| record(session, first..records.min(first + BATCH)));
    futures::stream::iter(batches).buffer_unordered(super::objects::CALLS_AT_ONCE).try_collect::<()>().await?;
    let all = HistoryListRequest { namespace: session.namespace.clone(), ..Default::default() };
    let page = session.client.job_history(all.clone()).await?;
    let (stored, seconds) = (page.records.len() as u64 + page.remaining, begun.elapsed().as_secs_f64());
    println!("{stored} of {records} records stored in namespace {} in {seconds:.1} s", session.namespace);
    let failed = HistoryListRequest { results: vec![job_record::FAILED.to_owned()], ..all.clone() };
    let named = HistoryListRequest { name: "job-0".to_owned(), ..all.clone() };
    for (command, request) in [("history --failed", failed), ("history", all), ("history NAME", named)] {
        let (mut times, mut matches) = (Vec::new(), 0);
        for _ in 0..SAMPLES {
            let begun = Instant::now();
            let page = session.client.job_history(request.clone()).await?;
            times.push(begun.elapsed());
            matches = page.records.len() as u64 + page.remaining;
        }
        times.sort_unstable();
        let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
        let (median, max) = (milliseconds(times[SAMPLES / 2]), milliseconds(times[SAMPLES - 1]));
        println!("{command}: {matches} matches, first page in p50 {median:.1} ms, max {max:.1} ms");
    }
    Ok(())
}

/// Creates Jobs that no controller runs, lets some fail, and deletes them.
async fn record(session: &Session, numbers: Range<u32>) -> Result<(), Failure> {
    let jobs: Vec<Job> = numbers.map(|number| job(&session.namespace, number)).collect();
    let now = session.client.now();
    let failed = JobStatus {
        start_time: Some(time::to_time(now)),
        failed: 1,
        conditions: ["FailureTarget", "Failed"]
            .map(|kind| condition::job(kind, true, "BackoffLimitExceeded", "", now))
            .into(),
        ..Default::default()
    };
    let fail = |job: &Job| Write::update_status(Job { status: Some(failed.clone()), ..job.clone() });
    let options = DeleteOptions { propagation_policy: Some("Background".to_owned()), ..Default::default() };
    let steps: [Vec<Write>; 3] = [
        jobs.iter().cloned().map(Write::create).collect(),
        jobs.iter().step_by(FAILS_EVERY as usize).map(fail).collect(),
        jobs.iter().map(|job| Write::delete(Job::INFO, job.namespace(), job.name(), options.clone())).collect(),
    ];
    for writes in steps {
        for result in session.client.commit(vec![Group { writes, ..Default::default() }]).await? {
            match result {
                GroupResult::Committed { .. } => {}
                GroupResult::Refused { status, .. } => return Err(Failure::Failed(status.message)),
                GroupResult::Unknown { error } => return Err(Failure::Unreachable(error)),
            }
        }
    }
    Ok(())
}

fn job(namespace: &str, number: u32) -> Job {
    let container = Container { name: "main".into(), image: "bench".into(), ..Default::default() };
    let pod = PodSpec { restart_policy: "Never".into(), containers: vec![container], ..Default::default() };
    Job {
        metadata: Some(ObjectMeta {
            name: format!("job-{number}"),
            namespace: namespace.to_owned(),
            ..Default::default()
        }),
        spec: Some(JobSpec {
            managed_by: Some(super::objects::RUN_LABEL.to_owned()),
            template: Some(PodTemplateSpec { metadata: None, spec: Some(pod) }),
            ..Default::default()
        }),
        status: None,
    }
}
