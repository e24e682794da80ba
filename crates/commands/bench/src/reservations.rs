//! `raftsman bench reservations`: what large Jobs gain, and the cluster loses, when they reserve nodes.
//!
//! Small Pods keep the cluster full, while Jobs that need a whole node arrive at a fixed rate. Run it once for each
//! value of the server's `--reserve-after`.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use api::meta::Object;
use clap::{Args, value_parser};
use cli::connection::Connection;
use client::watch::{Event, Watch};
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use tokio::time::Instant;

use super::simulation::{self, Simulation, next_events};

/// The run times of the small Pods, one Job for each. They differ so that a node's Pods do not end together.
const SMALL_RUN_MS: [u64; 5] = [1100, 1900, 2900, 4100, 5300];
const LARGE_RUN_MS: u64 = 3000;
const LARGE_EVERY: Duration = Duration::from_secs(2);
const LARGE: &str = "large";
/// How long the cluster may take to fill, and the large Jobs to complete once the small ones are gone.
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub struct ReservationsArgs {
    #[command(flatten)]
    connection: Connection,
    /// How long to measure
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Give the Pods an activeDeadlineSeconds, so that short ones can be backfilled onto reserved nodes
    #[arg(long)]
    deadlines: bool,
}

pub async fn run(args: ReservationsArgs) -> Result<(), Failure> {
    let simulation = Simulation::start(&args.connection).await?;
    let measured = measure(&simulation, &args).await;
    measured.and(simulation.remove().await)
}

async fn measure(simulation: &Simulation, args: &ReservationsArgs) -> Result<(), Failure> {
    let session = &simulation.session;
    let mut pods = Pods::new(session.client.watch(simulation.watch_options("")).await?);
    let mut small = Vec::new();
    for run_ms in SMALL_RUN_MS {
        let mut job = job(simulation, args, format!("small-{run_ms}"), simulation.small_cpu(), run_ms);
        let spec = job.spec.get_or_insert_default();
        spec.completions = Some(i32::MAX);
        spec.parallelism = i32::try_from(simulation.capacity() / 2).ok();
        small.push(session.client.create(job).await?);
    }
    pods.follow_until("the cluster was not full", |pods| pods.started >= simulation.capacity()).await?;

    let begun = Instant::now();
    let end = begun + Duration::from_secs(args.seconds);
    let (earlier_work, mut submitted, mut next) = (pods.work(), HashMap::new(), begun);
    while next < end {
        let name = format!("{LARGE}-{}", submitted.len());
        submitted.insert(name.clone(), Instant::now());
        session.client.create(job(simulation, args, name, simulation.node_cpu, LARGE_RUN_MS)).await?;
        next += LARGE_EVERY;
        while let Ok(followed) = tokio::time::timeout_at(next.min(end), pods.follow()).await {
            followed?;
        }
    }
    let utilization = (pods.work() - earlier_work) / begun.elapsed().as_secs_f64() / simulation.capacity() as f64;
    println!("utilization: {:.1} % of {} nodes over {} s", 100.0 * utilization, simulation.nodes.len(), args.seconds);
    let mut waits: Vec<Duration> = pods.large_started.iter().map(|(job, at)| *at - submitted[job]).collect();
    waits.sort_unstable();
    print!("whole-node Jobs: {} of {} started", waits.len(), submitted.len());
    match waits.get(waits.len() / 2).zip(waits.last()) {
        Some((median, max)) => println!(", after p50 {:.1} s, max {:.1} s", median.as_secs_f64(), max.as_secs_f64()),
        None => println!(),
    }

    for job in &small {
        session.delete(job, "Background").await?;
    }
    pods.follow_until("the whole-node Jobs had not succeeded", |pods| pods.large_succeeded.len() == submitted.len())
        .await
}

fn job(simulation: &Simulation, args: &ReservationsArgs, name: String, cpu: i64, run_ms: u64) -> Job {
    let mut pod = simulation::pod_spec(simulation::resources(cpu, 1024));
    // Deadlines count in whole seconds, from a start time that is rounded down.
    pod.active_deadline_seconds = args.deadlines.then_some(run_ms.cast_signed() / 1000 + 3);
    let mut job = simulation::job(simulation.metadata(name), pod, run_ms);
    job.spec.get_or_insert_default().backoff_limit = Some(i32::MAX);
    job
}

/// Follows the Pods, and sums up their run time. A small Pod takes one slot, and a large one all of its node's.
struct Pods {
    watch: Watch<Pod>,
    /// The slots of each running Pod, and when it started.
    running: HashMap<String, (i64, Instant)>,
    started: i64,
    /// The slot-seconds of the Pods that have ended.
    finished_work: f64,
    /// By the name of the Job.
    large_started: HashMap<String, Instant>,
    large_succeeded: HashSet<String>,
}

impl Pods {
    fn new(watch: Watch<Pod>) -> Pods {
        let (running, large_started, large_succeeded) = Default::default();
        Pods { watch, running, started: 0, finished_work: 0.0, large_started, large_succeeded }
    }

    /// The slot-seconds so far.
    fn work(&self) -> f64 {
        self.finished_work + self.running.values().map(work_of).sum::<f64>()
    }

    async fn follow_until(&mut self, problem: &str, is_done: impl Fn(&Pods) -> bool) -> Result<(), Failure> {
        let deadline = Instant::now() + TIMEOUT;
        while !is_done(self) {
            let followed = tokio::time::timeout_at(deadline, self.follow()).await;
            followed.map_err(|_| Failure::Failed(format!("{problem} after {} s", TIMEOUT.as_secs())))??;
        }
        Ok(())
    }

    /// Cancel-safe.
    async fn follow(&mut self) -> Result<(), Failure> {
        for event in next_events(&mut self.watch).await? {
            match event {
                Event::Added(pod) | Event::Modified(pod) => self.observe(&pod),
                Event::Deleted(pod) => self.end(&pod),
                Event::Bookmark { .. } => {}
            }
        }
        Ok(())
    }

    fn observe(&mut self, pod: &Pod) {
        let large_job = pod.controller().map(|job| &job.name).filter(|job| job.starts_with(LARGE));
        match pod.status.as_ref().map_or("", |status| &status.phase) {
            "Running" if !self.running.contains_key(pod.name()) => {
                let slots = if large_job.is_some() { simulation::PODS_PER_NODE } else { 1 };
                self.running.insert(pod.name().to_owned(), (slots, Instant::now()));
                self.started += 1;
                if let Some(job) = large_job {
                    self.large_started.entry(job.clone()).or_insert_with(Instant::now);
                }
            }
            "Succeeded" => {
                self.large_succeeded.extend(large_job.cloned());
                self.end(pod);
            }
            "Failed" => self.end(pod),
            _ => {}
        }
    }

    fn end(&mut self, pod: &Pod) {
        self.finished_work += self.running.remove(pod.name()).as_ref().map_or(0.0, work_of);
    }
}

fn work_of((slots, started): &(i64, Instant)) -> f64 {
    *slots as f64 * started.elapsed().as_secs_f64()
}
