//! `raftsman bench age`: whether a server's cost levels off as finished work accumulates. The benchmark deletes nothing.

use std::time::Instant;

use api::retirement;
use clap::{Args, value_parser};
use client::Client;
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::Namespace;
use serde_json::json;

use super::cluster::{Cluster, ClusterArgs};
use super::failed_array::FailedArray;
use super::report::Report;
use super::workload;

const HEADER: &str =
    "PHASE   SECONDS      TASKS TASKS/S CPU-MS/TASK RSS-MB PEAK-MB STORE-MB LIVE-MB    PODS    JOBS  EVENTS RECORDS";

#[derive(Debug, Args)]
pub struct AgeArgs {
    /// Number of tasks to run in arrays
    #[arg(long, value_name = "N", default_value_t = 5_000_000, value_parser = value_parser!(i32).range(0..))]
    tasks: i32,
    /// Number of tasks in each array, which is one row of the report
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(i32).range(1..))]
    array_size: i32,
    /// Number of one-Pod Jobs to run after the arrays
    #[arg(long, value_name = "N", default_value_t = 500_000, value_parser = value_parser!(i32).range(0..))]
    jobs: i32,
    /// Number of one-Pod Jobs in each row of the report
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = value_parser!(i32).range(1..))]
    jobs_per_row: i32,
    /// Comma-separated sizes of the arrays that run first, and in which every seventh index fails; 0 for none
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "100,5000", value_parser = value_parser!(i32).range(0..=10_000))]
    early_arrays: Vec<i32>,
    /// Repeat the arrays and the Jobs until interrupted, and never restart the server
    #[arg(long)]
    forever: bool,
    /// Number of simulated nodes
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u16).range(1..=4000))]
    nodes: u16,
    /// Use the nodes of `bench nodes`, with their own connections, Events, tokens and log uploads
    #[arg(long)]
    separate_agents: bool,
    /// Retirement setting, such as `off` or `pods=100,jobs=100,min-age=0s` [default: that of a new cluster]
    #[arg(long, value_name = "SETTING")]
    retirement: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    report: Report,
}

pub async fn run(args: AgeArgs) -> Result<(), Failure> {
    if args.tasks == 0 && args.jobs == 0 {
        return Err(Failure::Usage("--tasks and --jobs cannot both be 0".into()));
    }
    Cluster::with(&args.cluster, 1, async |cluster| {
        if let Some(setting) = &args.retirement {
            set_retirement(&cluster.client()?, setting).await?;
        }
        match args.separate_agents {
            true => cluster.start_separate_agents(args.nodes).await?,
            false => cluster.start_shared_agent(args.nodes).await?,
        }
        Run { args: &args, cluster, early: Vec::new(), begun: Instant::now(), tasks: 0 }.measure().await
    })
    .await
}

async fn set_retirement(client: &Client, setting: &str) -> Result<(), client::Error> {
    let mut namespace: Namespace = client.get("", retirement::NAMESPACE).await?;
    namespace.metadata.get_or_insert_default().annotations.insert(retirement::SETTING.to_owned(), setting.to_owned());
    client.update(namespace).await.map(drop)
}

struct Run<'a> {
    args: &'a AgeArgs,
    cluster: &'a mut Cluster,
    early: Vec<FailedArray>,
    begun: Instant,
    /// The tasks of all rows so far.
    tasks: i64,
}

impl Run<'_> {
    async fn measure(&mut self) -> Result<(), Failure> {
        let args = self.args;
        for &tasks in args.early_arrays.iter().filter(|tasks| **tasks > 0) {
            self.early.push(FailedArray::run(&self.cluster.client()?, tasks, args.report).await?);
        }
        args.report.text(HEADER);
        loop {
            for tasks in batches(args.tasks, args.array_size) {
                self.row("arrays", workload::array(tasks), 1).await?;
            }
            if args.tasks > 0 && !args.forever {
                self.restart().await?;
            }
            for copies in batches(args.jobs, args.jobs_per_row) {
                self.row("jobs", workload::single(), copies).await?;
            }
            if !args.forever {
                break;
            }
        }
        if args.jobs > 0 {
            self.restart().await?;
        }
        self.check_early(true).await?;
        args.report.text(&format!("passed: all {} tasks succeeded", self.tasks));
        Ok(())
    }

    async fn row(&mut self, phase: &str, job: Job, copies: i32) -> Result<(), Failure> {
        let job = if self.args.separate_agents { workload::with_log(job) } else { job };
        let tasks = copies * cli::Progress::of(&job).wanted;
        let before = self.cluster.usage(0)?;
        workload::complete(&self.cluster.client()?, &job, copies).await?;
        let (usage, metrics) = (self.cluster.usage(0)?, self.cluster.metrics(0).await?);
        let (cpu, seconds) = usage.since(&before);
        self.tasks += i64::from(tasks);
        let pods = metrics.objects("", "pods")?;
        self.args.report.text(&format!(
            "{phase:<7} {:7} {:10} {:7.0} {:11.2} {:6} {:7} {:8.0} {:7.0} {:7} {:7} {:7} {:7}",
            self.begun.elapsed().as_secs(),
            self.tasks,
            f64::from(tasks) / seconds,
            1e3 * cpu / f64::from(tasks),
            usage.resident_mb(),
            usage.peak_mb(),
            metrics.get("etcd_mvcc_db_total_size_in_bytes")? / 1e6,
            metrics.get("etcd_mvcc_db_total_size_in_use_in_bytes")? / 1e6,
            pods,
            metrics.objects("batch", "jobs")?,
            metrics.objects("", "events")?,
            metrics.get("raftsman_history_records")?,
        ));
        self.args.report.figures(&json!({
            "phase": phase,
            "tasks": tasks,
            "seconds": seconds,
            "cpuSeconds": cpu,
            "residentBytes": usage.resident_bytes,
            "peakBytes": usage.peak_bytes,
            "storedPods": pods,
        }));
        self.check_early(false).await
    }

    async fn check_early(&mut self, is_last: bool) -> Result<(), Failure> {
        for array in &mut self.early {
            array.check(self.cluster, is_last).await?;
        }
        Ok(())
    }

    async fn restart(&mut self) -> Result<(), Failure> {
        let killed = Instant::now();
        self.cluster.kill_server(0)?;
        self.cluster.start_servers(&[0]).await?;
        let ready = killed.elapsed().as_secs_f64();
        workload::complete(&self.cluster.client()?, &workload::single(), 1).await?;
        let finished = killed.elapsed().as_secs_f64();
        let resident = self.cluster.usage(0)?.resident_mb();
        self.args.report.text(&format!(
            "kill -9: ready after {ready:.1} s, first Job finished after {finished:.1} s, RSS {resident} MB"
        ));
        Ok(())
    }
}

/// Splits `total` into parts of at most `size`.
fn batches(total: i32, size: i32) -> impl Iterator<Item = i32> {
    (0..total).step_by(size as usize).map(move |done| size.min(total - done))
}
