//! `raftsman bench queue`: how fast a backlog of Jobs drains, and how much memory it takes while it waits.
//!
//! The backlog is created while nothing can start: its queues are on hold or, without queues, no node has the label
//! that its Pods select. The clock starts when that changes.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use api::job_state::JobState;
use api::kind::Kind;
use api::meta::Object;
use api::queue::{QUEUE_LABEL, StopPolicy};
use clap::{Args, value_parser};
use cli::connection::Connection;
use client::ListOptions;
use client::commit::{COMMIT_GROUPS_MAX, Group, GroupResult, Write};
use client::watch::{Event, Metadata, Watch, WatchOptions};
use exit_code::Failure;
use futures::{StreamExt, TryStreamExt};
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};
use proto::kueue_v1beta2::{
    ClusterQueue, ClusterQueueSpec, FlavorQuotas, LocalQueue, LocalQueueSpec, ResourceFlavor, ResourceGroup,
    ResourceQuota,
};
use proto::meta_v1::{LabelSelector, ObjectMeta};
use serde_json::json;

use super::memory;
use super::objects::{CALLS_AT_ONCE, RUN_LABEL};
use super::report::Report;
use super::simulation::{self, Simulation, next_events};

/// The memory request of the smallest Job. Each further size asks for 1 MiB more.
const SMALLEST_MIB: i64 = 1024;
/// The most queues in one cohort, as in Kueue's large-scale benchmark.
const COHORT_QUEUES: u32 = 100;
/// The backlog has settled when none of its Jobs and Pods has changed for this long.
const QUIET_FOR: Duration = Duration::from_millis(1500);

#[derive(Debug, Args)]
pub struct QueueArgs {
    #[command(flatten)]
    connection: Connection,
    /// Number of Jobs, each with one Pod that needs an eighth of a node's CPUs and succeeds at once
    #[arg(long, value_name = "N", default_value_t = 3000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    jobs: u32,
    /// Number of different memory requests among them
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=30_000))]
    sizes: u32,
    /// Number of queues, which divide the cluster's capacity and borrow in cohorts of up to 100; 0 for none
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(0..=10_000))]
    queues: u32,
    /// Keep the Jobs and queues instead of deleting them afterwards
    #[arg(long)]
    keep: bool,
    /// Fail if the Jobs have not completed after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    limit: u64,
    /// Longest wait for the Jobs' reasons for waiting, which are written at a limited rate; the drain competes with the rest
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    settle: u64,
    #[command(flatten)]
    report: Report,
}

pub async fn run(args: QueueArgs) -> Result<(), Failure> {
    let backlog = Backlog { simulation: Simulation::start(&args.connection).await?, args };
    let mut complete = HashSet::new();
    let QueueArgs { jobs, limit, .. } = backlog.args;
    let measured = tokio::time::timeout(Duration::from_secs(limit), backlog.measure(&mut complete)).await;
    let measured = measured.unwrap_or_else(|_| {
        Err(Failure::Failed(format!("only {} of {jobs} Jobs had completed after {limit} s", complete.len())))
    });
    let removed = if backlog.args.keep { Ok(()) } else { backlog.remove().await };
    measured.and(removed)
}

struct Backlog {
    args: QueueArgs,
    simulation: Simulation,
}

impl Backlog {
    async fn measure(&self, complete: &mut HashSet<String>) -> Result<(), Failure> {
        let QueueArgs { jobs, sizes, queues, settle, report, .. } = self.args;
        let client = &self.simulation.session.client;
        let resident = || memory::resident_of_server(&client.server().url);
        let server = memory::process_of_server(&client.server().url);
        let cpu_time = || server.and_then(memory::cpu_time);
        self.create_queues().await?;
        // The server filters the events, so this costs one or two of them for each Job.
        let mut succeeded = client.watch::<Job>(self.simulation.watch_options("status.successful=1")).await?;

        let cpu_before = cpu_time();
        let (before, begun) = (resident(), Instant::now());
        self.create_jobs().await?;
        let created = begun.elapsed().as_secs_f64();
        report.text(&format!("{jobs} Jobs of {sizes} sizes in {queues} queues: created in {created:.1} s"));
        match tokio::time::timeout(Duration::from_secs(settle), self.settle()).await {
            Ok(settled) => settled?,
            Err(_) => report.text(&format!("after {settle} s, the reasons for waiting are still being written")),
        }
        let waiting = resident();
        match before.zip(waiting) {
            Some((before, after)) => {
                let each = after.saturating_sub(before) as f64 / f64::from(jobs);
                report.text(&format!(
                    "waiting: {:.1} kB a Job; the server has {:.0} MB",
                    each / 1e3,
                    after as f64 / 1e6
                ));
            }
            None => report.text("waiting: the server's memory is unknown, because it runs on another host"),
        }

        let begun = Instant::now();
        tokio::try_join!(self.release(), self.drain(&mut succeeded, complete))?;
        let seconds = begun.elapsed().as_secs_f64();
        let cpu = cpu_before.zip(cpu_time()).map(|(before, after)| after.saturating_sub(before).as_secs_f64());
        report
            .text(&format!("drained: {:.0} Jobs/s; all {jobs} completed in {seconds:.1} s", f64::from(jobs) / seconds));
        // The CPU time includes the creation and the wait. It and the memory are null for a server on another host.
        report.figures(&json!({
            "jobs": jobs,
            "createSeconds": created,
            "drainSeconds": seconds,
            "cpuSeconds": cpu,
            "emptyResidentBytes": before,
            "waitingResidentBytes": waiting,
        }));
        Ok(())
    }

    fn name(&self) -> &str {
        &self.simulation.session.namespace
    }

    fn queue_name(&self, number: u32) -> String {
        format!("{}-{number}", self.name())
    }

    /// Of an object without a namespace, which `remove` finds by its label.
    fn cluster_metadata(&self, name: String) -> Option<ObjectMeta> {
        let labels = BTreeMap::from([(RUN_LABEL.to_owned(), self.name().to_owned())]);
        Some(ObjectMeta { name, labels, ..Default::default() })
    }

    async fn create_queues(&self) -> Result<(), Failure> {
        let (session, numbers) = (&self.simulation.session, 0..self.args.queues);
        if numbers.is_empty() {
            return Ok(());
        }
        let metadata = self.cluster_metadata(self.name().to_owned());
        session.client.create(ResourceFlavor { metadata, ..Default::default() }).await?;
        super::objects::create_all(session, numbers.clone().map(|number| self.cluster_queue(number))).await?;
        let local = numbers.map(|number| LocalQueue {
            metadata: Some(self.simulation.metadata(self.queue_name(number))),
            spec: Some(LocalQueueSpec { cluster_queue: self.queue_name(number), ..Default::default() }),
            status: None,
        });
        super::objects::create_all(session, local).await
    }

    fn cluster_queue(&self, number: u32) -> ClusterQueue {
        let cohorts = self.args.queues.div_ceil(COHORT_QUEUES);
        // Each cohort can run at least one Job.
        let slots = self.simulation.capacity().max(2 * i64::from(cohorts));
        let share = |request: i64| request * slots / i64::from(self.args.queues) + 1;
        let largest_mib = SMALLEST_MIB + i64::from(self.args.sizes);
        let quotas = simulation::resources(share(self.simulation.small_cpu()), share(largest_mib));
        let covered_resources = quotas.keys().cloned().collect();
        let quota = |(name, amount)| ResourceQuota { name, nominal_quota: Some(amount), ..Default::default() };
        let flavor = FlavorQuotas { name: self.name().to_owned(), resources: quotas.into_iter().map(quota).collect() };
        let spec = ClusterQueueSpec {
            resource_groups: vec![ResourceGroup { covered_resources, flavors: vec![flavor] }],
            cohort_name: self.queue_name(number % cohorts),
            namespace_selector: Some(LabelSelector::default()),
            stop_policy: Some(StopPolicy::Hold.as_str().to_owned()),
            ..Default::default()
        };
        ClusterQueue { metadata: self.cluster_metadata(self.queue_name(number)), spec: Some(spec), status: None }
    }

    fn job(&self, number: u32) -> Job {
        // A prime stride, so that neighbours in the backlog differ in size.
        let size = i64::from(number) * 104_729 % i64::from(self.args.sizes);
        let mut pod = simulation::pod_spec(simulation::resources(self.simulation.small_cpu(), SMALLEST_MIB + size));
        let mut metadata = self.simulation.metadata(format!("job-{number}"));
        match number.checked_rem(self.args.queues) {
            Some(queue) => metadata.labels.insert(QUEUE_LABEL.to_owned(), self.queue_name(queue)),
            None => pod.node_selector.insert(RUN_LABEL.to_owned(), self.name().to_owned()),
        };
        simulation::job(metadata, pod, 0)
    }

    async fn create_jobs(&self) -> Result<(), Failure> {
        let batches = futures::stream::iter(0..self.args.jobs).chunks(COMMIT_GROUPS_MAX);
        let commits = batches.map(async |numbers| {
            let group = |number| Group { writes: vec![Write::create(self.job(number))], ..Default::default() };
            for result in self.simulation.session.client.commit(numbers.into_iter().map(group).collect()).await? {
                match result {
                    GroupResult::Committed { .. } => {}
                    GroupResult::Refused { status, .. } => return Err(Failure::Failed(status.message)),
                    GroupResult::Unknown { error } => return Err(Failure::Unreachable(error)),
                }
            }
            Ok(())
        });
        commits.buffer_unordered(2).try_collect().await
    }

    /// Waits until the controllers and the scheduler have stopped writing to the backlog.
    async fn settle(&self) -> Result<(), Failure> {
        let client = &self.simulation.session.client;
        let now = client.list::<Node>(ListOptions::default()).await?.metadata.resource_version;
        let options = WatchOptions { resource_version: now, ..self.simulation.watch_options("") };
        let mut jobs = client.watch_as::<Metadata>(Job::INFO, options.clone()).await?;
        let mut pods = client.watch_as::<Metadata>(Pod::INFO, options).await?;
        let mut changed = tokio::time::Instant::now();
        loop {
            let events = tokio::select! {
                events = next_events(&mut jobs) => events?,
                events = next_events(&mut pods) => events?,
                () = tokio::time::sleep_until(changed + QUIET_FOR) => return Ok(()),
            };
            if events.iter().any(|event| !matches!(event, Event::Bookmark { .. })) {
                changed = tokio::time::Instant::now();
            }
        }
    }

    async fn release(&self) -> Result<(), Failure> {
        if self.args.queues == 0 {
            return self.label_nodes(true).await;
        }
        let cluster = self.simulation.session.in_namespace("");
        let resume = |queue: &mut ClusterQueue| queue.spec.get_or_insert_default().stop_policy.take().is_some();
        let changes = futures::stream::iter(0..self.args.queues)
            .map(async |number| cluster.change(&self.queue_name(number), false, resume).await.map(drop));
        Ok(changes.buffer_unordered(CALLS_AT_ONCE).try_collect::<()>().await?)
    }

    async fn label_nodes(&self, is_selected: bool) -> Result<(), Failure> {
        let cluster = self.simulation.session.in_namespace("");
        let label = |node: &mut Node| {
            let labels = &mut node.metadata.get_or_insert_default().labels;
            if is_selected {
                labels.insert(RUN_LABEL.to_owned(), self.name().to_owned());
            } else {
                labels.remove(RUN_LABEL);
            }
            true
        };
        let changes = futures::stream::iter(&self.simulation.nodes)
            .map(async |node| cluster.change(node, false, label).await.map(drop));
        Ok(changes.buffer_unordered(CALLS_AT_ONCE).try_collect::<()>().await?)
    }

    async fn drain(&self, succeeded: &mut Watch<Job>, complete: &mut HashSet<String>) -> Result<(), Failure> {
        while complete.len() < self.args.jobs as usize {
            for event in next_events(succeeded).await? {
                if let Event::Added(job) | Event::Modified(job) = event
                    && JobState::of(&job) == JobState::Complete
                {
                    complete.insert(job.name().to_owned());
                }
            }
        }
        Ok(())
    }

    async fn remove(&self) -> Result<(), Failure> {
        self.simulation.remove().await?;
        if self.args.queues == 0 {
            return self.label_nodes(false).await;
        }
        let cluster = self.simulation.session.in_namespace("");
        super::objects::remove::<ClusterQueue>(&cluster, self.name()).await?;
        super::objects::remove::<ResourceFlavor>(&cluster, self.name()).await
    }
}
