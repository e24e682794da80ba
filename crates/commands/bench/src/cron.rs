//! `raftsman bench cron`: how long after their minute the Jobs of many CronJobs are there.

use std::collections::BTreeMap;
use std::time::Duration;

use api::kind::Kind;
use api::time::{Instant, parse_rfc3339};
use api::{cron_run, duration};
use chrono::{TimeDelta, Utc};
use clap::Args;
use cli::connection::{Connection, Session};
use client::watch::{Event, Metadata, Watch, WatchOptions};
use exit_code::Failure;
use proto::batch_v1::{CronJob, CronJobSpec, Job, JobSpec, JobTemplateSpec};
use proto::core_v1::{Container, PodSpec, PodTemplateSpec};
use proto::meta_v1::ObjectMeta;

use super::memory;
use super::objects::RUN_LABEL;

/// The first minute that is measured begins no sooner: the controllers have seen all CronJobs by then.
const PREPARATION: TimeDelta = TimeDelta::seconds(5);

#[derive(Debug, Args)]
pub struct CronArgs {
    #[command(flatten)]
    connection: Connection,
    /// Number of CronJobs that are due every minute (1 to 100000)
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    cron_jobs: u32,
    /// Number of minutes to measure (1 to 60)
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=60))]
    minutes: u32,
    /// Keep the CronJobs instead of deleting them afterwards
    #[arg(long)]
    keep: bool,
}

pub async fn run(args: CronArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let run = super::objects::new_run();
    super::objects::create_all(&session, (0..args.cron_jobs).map(|number| cron_job(&session, &run, number))).await?;
    let measured = measure(&session, &args, &run).await;
    if !args.keep {
        super::objects::remove::<CronJob>(&session, &run).await?;
    }
    measured
}

/// Its Jobs are suspended: what is measured is the start alone.
fn cron_job(session: &Session, run: &str, number: u32) -> CronJob {
    let container = Container { name: "main".into(), image: "bench".into(), ..Default::default() };
    let pod = PodSpec { restart_policy: "Never".into(), containers: vec![container], ..Default::default() };
    let job = JobSpec {
        suspend: Some(true),
        template: Some(PodTemplateSpec { spec: Some(pod), ..Default::default() }),
        ..Default::default()
    };
    let labels = BTreeMap::from([(RUN_LABEL.to_owned(), run.to_owned())]);
    let metadata = Some(ObjectMeta { labels: labels.clone(), ..Default::default() });
    CronJob {
        metadata: Some(ObjectMeta {
            name: format!("bench-{run}-{number}"),
            namespace: session.namespace.clone(),
            labels,
            ..Default::default()
        }),
        spec: Some(CronJobSpec {
            schedule: "* * * * *".into(),
            job_template: Some(JobTemplateSpec { metadata, spec: Some(job) }),
            ..Default::default()
        }),
        status: None,
    }
}

async fn measure(session: &Session, args: &CronArgs, run: &str) -> Result<(), Failure> {
    let options = WatchOptions {
        namespace: session.namespace.clone(),
        label_selector: format!("{RUN_LABEL}={run}"),
        ..Default::default()
    };
    // The members may be on this machine, so this program leaves them what it can.
    let mut watch = session.client.watch_as::<Metadata>(Job::INFO, options).await?;
    let ready = (Utc::now() + PREPARATION).timestamp();
    let mut minute = Instant::from_timestamp(ready - ready.rem_euclid(60) + 60, 0).unwrap_or_default();
    for _ in 0..args.minutes {
        eprintln!("{} CronJobs are due in {}.", args.cron_jobs, duration::human(minute - Utc::now()));
        let limit = (minute - Utc::now()).to_std().unwrap_or_default() + Duration::from_secs(60);
        let delays = tokio::time::timeout(limit, delays(&mut watch, args.cron_jobs as usize, minute)).await;
        let delays = delays.map_err(|_| Failure::Failed("not all Jobs were created within a minute".into()))??;
        let at = |percent: usize| delays[(delays.len() * percent / 100).min(delays.len() - 1)].num_milliseconds();
        println!(
            "delay from scheduled time to creation of {} Jobs: p50 {} ms, p99 {} ms, last {} ms",
            delays.len(),
            at(50),
            at(99),
            at(100)
        );
        minute += TimeDelta::minutes(1);
    }
    if let Some(bytes) = memory::peak_of_server(&session.client.server().url) {
        println!("peak memory of the server process (VmHWM): {:.0} MB", bytes as f64 / 1e6);
    }
    Ok(())
}

/// How long after `minute` each of its Jobs is seen, the quickest first.
async fn delays(watch: &mut Watch<Metadata>, count: usize, minute: Instant) -> Result<Vec<TimeDelta>, Failure> {
    let mut delays = Vec::with_capacity(count);
    while delays.len() < count {
        let Some(batch) = watch.next().await? else {
            return Err(Failure::Unreachable("the server closed the watch".into()));
        };
        let delay = Utc::now() - minute;
        for event in batch.events {
            let Event::Added(job) = event else { continue };
            let scheduled =
                job.metadata.as_ref().and_then(|about| about.annotations.get(cron_run::SCHEDULED_TIMESTAMP));
            if scheduled.and_then(|time| parse_rfc3339(time)) == Some(minute) {
                delays.push(delay);
            }
        }
    }
    delays.sort_unstable();
    Ok(delays)
}
