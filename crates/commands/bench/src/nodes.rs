//! `raftsman bench nodes`: what nodes cost a server, and whether they and their Pods survive the failure of servers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::meta::Object;
use chrono::{DateTime, Utc};
use clap::{Args, value_parser};
use client::{Client, ListOptions};
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::coordination_v1::Lease;
use proto::core_v1::{Node, Pod};
use serde_json::json;
use tokio::time::sleep;

use super::cluster::{Cluster, ClusterArgs};
use super::node_history::NodeHistory;
use super::report::Report;
use super::workload;

const HEADER: &str = "NODES JOIN-S IDLE-CPU-% IDLE-MB TASKS/S CPU-MS/TASK WITHOUT-IDLE RATIO RSS-MB OPEN-FILES  EVENTS";
const SERVERS: [usize; 3] = [0, 1, 2];

#[derive(Debug, Args)]
pub struct NodesArgs {
    /// Comma-separated numbers of nodes with which to measure one server; 0 skips this part
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "20,2000", value_parser = value_parser!(u16).range(0..=4000))]
    nodes: Vec<u16>,
    /// Number of tasks in the measured array
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = value_parser!(i32).range(1..))]
    tasks: i32,
    /// How long to measure the idle server; nodes renew their Leases every 10 seconds
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u64).range(1..=3600))]
    idle_seconds: u64,
    /// Number of nodes under which one of three servers is killed, and then all of them; 0 skips this part
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = value_parser!(u16).range(0..=4000))]
    failover_nodes: u16,
    /// Number of Pods per node that run through these failures
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(i32).range(1..=25))]
    pods_per_node: i32,
    /// How long to observe the cluster after each failure; a node is marked unreachable after 50 seconds
    #[arg(long, value_name = "N", default_value_t = 70, value_parser = value_parser!(u64).range(0..=3600))]
    observe_seconds: u64,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    report: Report,
}

pub async fn run(args: NodesArgs) -> Result<(), Failure> {
    let mut baseline = None;
    for &nodes in args.nodes.iter().filter(|nodes| **nodes > 0) {
        if baseline.is_none() {
            args.report.text(HEADER);
        }
        Cluster::with(&args.cluster, 1, async |cluster| measure_cost(cluster, &args, nodes, &mut baseline).await)
            .await?;
    }
    if args.failover_nodes > 0 {
        Cluster::with(&args.cluster, SERVERS.len(), async |cluster| fail_servers(cluster, &args).await).await?;
    }
    Ok(())
}

/// Returns the seconds until all nodes had a subnet, which puts them in the network view.
async fn join(cluster: &mut Cluster, count: u16) -> Result<f64, Failure> {
    let (begun, client) = (Instant::now(), cluster.client()?);
    cluster.start_separate_agents(count).await?;
    let have_subnets = async |_: &Cluster| {
        let nodes = client.list::<Node>(ListOptions::default()).await?.items;
        Ok(nodes.iter().filter_map(api::network::pod_cidr).count() == usize::from(count))
    };
    cluster.wait_for("the nodes' subnets", have_subnets).await?;
    Ok(begun.elapsed().as_secs_f64())
}

/// Prints one row. `baseline` is the first row's CPU time per task.
async fn measure_cost(
    cluster: &mut Cluster,
    args: &NodesArgs,
    nodes: u16,
    baseline: &mut Option<f64>,
) -> Result<(), Failure> {
    let empty = cluster.usage(0)?;
    let (joined, idle_time) = (join(cluster, nodes).await?, Duration::from_secs(args.idle_seconds));
    // The last nodes are still opening their streams.
    sleep(idle_time / 4).await;
    let start = cluster.usage(0)?;
    sleep(idle_time).await;
    let idle = cluster.usage(0)?;
    let (idle_cpu, idle_seconds) = idle.since(&start);
    let (idle_load, tasks) = (idle_cpu / idle_seconds, f64::from(args.tasks));

    workload::complete(&cluster.client()?, &workload::with_log(workload::array(args.tasks)), 1).await?;
    let rate = tasks / idle.at.elapsed().as_secs_f64();
    // Events and logs arrive after the statuses, and are part of the cost.
    let mut events = 0.0;
    let have_arrived = async |cluster: &Cluster| {
        sleep(Duration::from_secs(1)).await;
        let metrics = cluster.metrics(0).await?;
        let earlier = std::mem::replace(&mut events, metrics.objects("", "events")?);
        Ok(events <= earlier && metrics.get("raftsman_log_archive_uploads_total{result=\"stored\"}")? >= tasks)
    };
    cluster.wait_for("the tasks' logs and Events", have_arrived).await?;
    let end = cluster.usage(0)?;
    let (cpu, seconds) = end.since(&idle);
    let per_task = 1e3 * (cpu - idle_load * seconds) / tasks;
    args.report.text(&format!(
        "{nodes:5} {joined:6.1} {:10.1} {:7} {rate:7.0} {:11.2} {per_task:12.2} {:5.2} {:6} {:10} {events:7}",
        100.0 * idle_load,
        idle.resident_mb(),
        1e3 * cpu / tasks,
        per_task / *baseline.get_or_insert(per_task),
        end.resident_mb(),
        cluster.metrics(0).await?.get("process_open_fds")?,
    ));
    args.report.figures(&json!({
        "nodes": nodes,
        "joinSeconds": joined,
        "emptyResidentBytes": empty.resident_bytes,
        "idleResidentBytes": idle.resident_bytes,
        "idleSeconds": idle_seconds,
        "idleCpuSeconds": idle_cpu,
        "tasks": args.tasks,
        "seconds": seconds,
        "cpuSeconds": cpu,
        "residentBytes": end.resident_bytes,
    }));
    Ok(())
}

async fn fail_servers(cluster: &mut Cluster, args: &NodesArgs) -> Result<(), Failure> {
    let (nodes, count) = (args.failover_nodes, i32::from(args.failover_nodes) * args.pods_per_node);
    args.report.text(&format!("3 servers: {nodes} nodes joined in {:.1} s", join(cluster, nodes).await?));
    let mut job = workload::simulate(workload::array(count), "run=24h");
    job.spec.get_or_insert_default().parallelism = Some(count);
    let job = cluster.client()?.create(job).await?;
    let mut observer = Observer { args, job, pods: BTreeSet::new(), history: NodeHistory::default() };
    observer.check_nodes(cluster).await?;
    let all_run = async |cluster: &Cluster| {
        observer.pods = running_pods(cluster, &observer.job).await?;
        Ok(observer.pods.len() == count as usize)
    };
    cluster.wait_for("the Pods to run", all_run).await?;
    args.report.text(&format!("{count} Pods are running; {}", memory(cluster)));

    let (leader, killed) = (leader(cluster).await?, Instant::now());
    cluster.kill_server(leader)?;
    observer.observe(cluster, "leader killed", killed).await?;
    cluster.start_servers(&[leader]).await?;

    let killed = Instant::now();
    SERVERS.into_iter().try_for_each(|server| cluster.kill_server(server))?;
    cluster.start_servers(&SERVERS).await?;
    observer.observe(cluster, "all servers killed and restarted", killed).await?;
    let checked = observer.history.checked;
    args.report.text(&format!(
        "passed: no node was unreachable in {checked} revisions of Nodes, and all {count} Pods still run"
    ));
    Ok(())
}

/// The server that leads the store.
async fn leader(cluster: &mut Cluster) -> Result<usize, Failure> {
    let mut server = 0;
    let next_leads = async |cluster: &Cluster| {
        server = (server + 1) % SERVERS.len();
        Ok(cluster.metrics(server).await?.get("etcd_server_is_leader")? > 0.0)
    };
    cluster.wait_for("a leader", next_leads).await?;
    Ok(server)
}

fn memory(cluster: &Cluster) -> String {
    let running = SERVERS.into_iter().filter_map(|server| cluster.usage(server).ok());
    let each: Vec<_> = running.map(|usage| format!("{} MB (peak {})", usage.resident_mb(), usage.peak_mb())).collect();
    format!("RSS {}", each.join(", "))
}

/// The UIDs of the Job's running Pods. They are never restarted in place.
async fn running_pods(cluster: &Cluster, job: &Job) -> Result<BTreeSet<String>, Failure> {
    let (label_selector, field_selector) = (workload::selector(job), "status.phase=Running".to_owned());
    let pods =
        cluster.client()?.list::<Pod>(ListOptions { label_selector, field_selector, ..Default::default() }).await?;
    Ok(pods.items.iter().filter(|pod| !pod.is_deleting()).map(|pod| pod.uid().to_owned()).collect())
}

async fn leases_renewed_since(client: &Client, since: DateTime<Utc>) -> Result<usize, Failure> {
    let leases = client.list::<Lease>(ListOptions::namespace("kube-node-lease")).await?.items;
    Ok(leases.iter().filter(|lease| agent::node::holder::renewed_at(lease) > Some(since)).count())
}

/// Checks what must survive each failure.
struct Observer<'a> {
    args: &'a NodesArgs,
    job: Job,
    /// The UIDs of the Job's Pods before the first failure.
    pods: BTreeSet<String>,
    history: NodeHistory,
}

impl Observer<'_> {
    async fn observe(&mut self, cluster: &mut Cluster, fault: &str, killed: Instant) -> Result<(), Failure> {
        let end = Instant::now() + Duration::from_secs(self.args.observe_seconds);
        let (nodes, since) = (self.args.failover_nodes, Utc::now() - killed.elapsed());
        let client = cluster.client()?;
        let renewed = async |_: &Cluster| Ok(leases_renewed_since(&client, since).await? == usize::from(nodes));
        cluster.wait_for("all nodes to renew their Leases", renewed).await?;
        self.args.report.text(&format!("{fault}: all Leases renewed after {:.1} s", killed.elapsed().as_secs_f64()));
        self.check_nodes(cluster).await?;
        // New tasks show that the nodes watch their Pods again.
        workload::complete(&client, &workload::array(nodes.into()), 1).await?;
        let seconds = killed.elapsed().as_secs_f64();
        self.args
            .report
            .text(&format!("{fault}: {nodes} new tasks finished after {seconds:.1} s; {}", memory(cluster)));
        while Instant::now() < end {
            self.check_nodes(cluster).await?;
            sleep(Duration::from_secs(5)).await;
        }
        self.check_nodes(cluster).await?;
        match self.pods.difference(&running_pods(cluster, &self.job).await?).count() {
            0 => Ok(()),
            lost => Err(Failure::Failed(format!("{lost} of {} Pods no longer run", self.pods.len()))),
        }
    }

    async fn check_nodes(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        let has_caught_up = async |cluster: &Cluster| {
            self.history.catch_up(cluster.store().await?).await?;
            Ok(self.history.checked >= usize::from(self.args.failover_nodes))
        };
        cluster.wait_for("the revisions of the Nodes", has_caught_up).await?;
        match &self.history.unreachable {
            Some(node) => Err(Failure::Failed(format!("{node} was marked unreachable"))),
            None => Ok(()),
        }
    }
}
