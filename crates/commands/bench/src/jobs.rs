//! `raftsman bench jobs`: how fast Jobs go from submission to Complete.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::job_state::JobState;
use api::meta::Object;
use clap::Args;
use cli::Progress;
use cli::connection::{Connection, Session};
use client::watch::{Event, Watch, WatchOptions};
use exit_code::Failure;
use proto::batch_v1::{Job, JobSpec};
use proto::core_v1::{Container, Pod, PodSpec, PodTemplateSpec};
use proto::meta_v1::ObjectMeta;

use super::memory;
use super::objects::RUN_LABEL;

#[derive(Debug, Args)]
pub struct JobsArgs {
    #[command(flatten)]
    connection: Connection,
    /// Total number of Pods (at least --jobs)
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(i32).range(1..))]
    pods: i32,
    /// Maximum number of active Pods per Job (at least 1)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..))]
    parallelism: i32,
    /// Number of Jobs to spread the Pods over (at least 1)
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    jobs: i32,
    /// Create Indexed Jobs (completionMode: Indexed)
    #[arg(long)]
    indexed: bool,
    /// Also watch the Pods, and print the delay between a Job's last Pod succeeding and the Job completing
    #[arg(long)]
    lag: bool,
    /// Run time and exit code of Pods on simulated nodes, as run=DURATION,exit=CODE (the raftsman.io/simulate
    /// annotation)
    #[arg(long, default_value = "run=0ms,exit=0")]
    simulate: String,
    /// Keep the Jobs instead of deleting them afterwards
    #[arg(long)]
    keep: bool,
    /// Fail if the Jobs have not finished after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    limit: u64,
}

pub async fn run(args: JobsArgs) -> Result<(), Failure> {
    if args.pods < args.jobs {
        return Err(Failure::Usage("--pods must be at least --jobs, because each Job needs a Pod".into()));
    }
    let session = args.connection.open()?;
    let run = super::objects::new_run();
    let options = WatchOptions {
        namespace: session.namespace.clone(),
        label_selector: format!("{RUN_LABEL}={run}"),
        ..Default::default()
    };
    let mut pods = Successes::default();
    if args.lag {
        let field_selector = "status.phase=Succeeded".to_owned();
        let options = WatchOptions { field_selector, ..options.clone() };
        pods.watch = Some(session.client.watch::<Pod>(options).await?);
    }
    let mut watch = session.client.watch::<Job>(options).await?;
    let begun = Instant::now();
    let submitting = submit(&session, &args, &run);
    let limit = Duration::from_secs(args.limit);
    let jobs = async { tokio::try_join!(submitting, finished(&mut watch, &args, begun)) };
    let all = async {
        tokio::select! {
            ended = jobs => ended,
            broken = pods.follow(begun) => Err(broken),
        }
    };
    let ((), ends) = tokio::time::timeout(limit, all)
        .await
        .map_err(|_| Failure::Failed(format!("not all Jobs had finished after {} s", args.limit)))??;
    report(&session, &args, begun.elapsed(), &ends);
    if args.lag {
        pods.report(&ends);
    }
    if !args.keep {
        super::objects::remove::<Job>(&session, &run).await?;
    }
    Ok(())
}

async fn submit(session: &Session, args: &JobsArgs, run: &str) -> Result<(), Failure> {
    let jobs = (0..args.jobs).map(|number| {
        let pods = args.pods / args.jobs + i32::from(number < args.pods % args.jobs);
        job(session, args, run, number, pods)
    });
    super::objects::create_all(session, jobs).await
}

fn job(session: &Session, args: &JobsArgs, run: &str, number: i32, pods: i32) -> Job {
    let container =
        Container { name: "main".into(), image: "bench".into(), command: vec!["true".into()], ..Default::default() };
    let annotations = BTreeMap::from([("raftsman.io/simulate".to_owned(), args.simulate.clone())]);
    let labels = BTreeMap::from([(RUN_LABEL.to_owned(), run.to_owned())]);
    Job {
        metadata: Some(ObjectMeta {
            name: format!("bench-{run}-{number}"),
            namespace: session.namespace.clone(),
            labels: labels.clone(),
            ..Default::default()
        }),
        spec: Some(JobSpec {
            completions: Some(pods),
            parallelism: Some(args.parallelism.min(pods)),
            completion_mode: args.indexed.then(|| "Indexed".to_owned()),
            template: Some(PodTemplateSpec {
                metadata: Some(ObjectMeta { annotations, labels, ..Default::default() }),
                spec: Some(PodSpec {
                    restart_policy: "Never".into(),
                    containers: vec![container],
                    ..Default::default()
                }),
            }),
            ..Default::default()
        }),
        status: None,
    }
}

/// When what has this name ended, after the start.
type Ends = BTreeMap<String, Duration>;

/// The Pods that succeed, as they are told.
#[derive(Default)]
struct Successes {
    watch: Option<Watch<Pod>>,
    /// Of each Job, the last.
    last: Ends,
}

impl Successes {
    /// Ends only when the watch breaks.
    async fn follow(&mut self, begun: Instant) -> Failure {
        let Some(watch) = &mut self.watch else { return std::future::pending().await };
        loop {
            let batch = match watch.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => return Failure::Unreachable("the server closed the watch".into()),
                Err(error) => return error.into(),
            };
            for event in batch.events {
                // What comes later, as MODIFIED, is that it was counted.
                let Event::Added(pod) = event else { continue };
                if let Some(job) = pod.controller() {
                    self.last.insert(job.name.clone(), begun.elapsed());
                }
            }
        }
    }

    fn report(&self, ends: &Ends) {
        let lag = |(job, end): (&String, &Duration)| Some(end.saturating_sub(*self.last.get(job)?));
        let mut lags: Vec<Duration> = ends.iter().filter_map(lag).collect();
        lags.sort();
        let at = |percent: usize| lags.get((lags.len() * percent / 100).min(lags.len().saturating_sub(1)));
        if let (Some(p50), Some(p99)) = (at(50), at(99)) {
            println!("last Pod Succeeded to Job Complete: p50 {} ms, p99 {} ms", p50.as_millis(), p99.as_millis());
        }
    }
}

/// Waits until all Jobs have ended; when each of them did.
async fn finished(watch: &mut Watch<Job>, args: &JobsArgs, begun: Instant) -> Result<Ends, Failure> {
    let mut ends = Ends::new();
    while let Some(batch) = watch.next().await? {
        for event in batch.events {
            let (Event::Added(job) | Event::Modified(job)) = event else { continue };
            let progress = Progress::of(&job);
            match progress.state {
                JobState::Complete => {
                    ends.entry(job.name().to_owned()).or_insert_with(|| begun.elapsed());
                }
                JobState::Failed => {
                    return Err(Failure::Failed(format!("{} failed: {}", job.name(), progress.message)));
                }
                _ => {}
            }
        }
        if ends.len() == usize::try_from(args.jobs).unwrap_or(usize::MAX) {
            return Ok(ends);
        }
    }
    Err(Failure::Unreachable("the server closed the watch".into()))
}

fn report(session: &Session, args: &JobsArgs, took: Duration, ends: &Ends) {
    let mut ends: Vec<&Duration> = ends.values().collect();
    ends.sort();
    let seconds = took.as_secs_f64();
    println!(
        "{} Pods of {} Jobs (parallelism {}) in {seconds:.1} s: {:.0} Pods/s, {:.1} Jobs/s",
        args.pods,
        args.jobs,
        args.parallelism,
        f64::from(args.pods) / seconds,
        f64::from(args.jobs) / seconds
    );
    if let (Some(middle), Some(last)) = (ends.get(ends.len() / 2), ends.last()) {
        println!("Job Complete after the start: p50 {:.1} s, last {:.1} s", middle.as_secs_f64(), last.as_secs_f64());
    }
    match memory::peak_of_server(&session.client.server().url) {
        Some(bytes) => println!("peak memory of the server process (VmHWM): {:.0} MB", bytes as f64 / 1e6),
        None => println!("peak memory of the server process: unknown, because it runs on another host"),
    }
}
