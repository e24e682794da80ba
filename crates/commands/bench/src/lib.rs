//! `raftsman bench`: measures a cluster, or compares the store with etcd.

// Printing macros that do not panic.
#[macro_use]
extern crate exit_code;

mod age;
mod agents;
mod authorization;
mod cluster;
mod cron;
mod failed_array;
mod fairness;
mod flood;
mod growth;
mod history;
mod jobs;
mod memory;
mod node_history;
mod nodes;
mod objects;
mod queue;
mod report;
mod reservations;
mod rival;
mod simulation;
mod store;
mod sync;
mod tool;
mod workload;

use clap::Subcommand;
use exit_code::Failure;

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure Pod throughput and the server's peak memory
    #[command(after_help = "Example:\n  raftsman bench jobs --pods 10000 --parallelism 2000")]
    Jobs(jobs::JobsArgs),
    /// Measure a server's memory, store size, rate and restart time as finished work accumulates; starts its own cluster
    #[command(after_help = "Example:\n  raftsman bench age --tasks 1000000 --jobs 100000")]
    Age(age::AgeArgs),
    /// Measure what nodes cost a server, and check that they survive server failures; starts its own clusters
    #[command(after_help = "Example:\n  raftsman bench nodes --nodes 20,500 --failover-nodes 500")]
    Nodes(nodes::NodesArgs),
    /// Run the simulated nodes of another benchmark
    #[command(
        after_help = "Example:\n  raftsman bench agents --pki-dir server/pki --data-dir nodes --server https://127.0.0.1:6443 --first 0 --last 499"
    )]
    Agents(agents::AgentsArgs),
    /// Measure how fast a backlog of Jobs drains, and the server's memory per waiting Job; needs simulated nodes
    #[command(after_help = "Example:\n  raftsman bench queue --jobs 100000 --sizes 3000")]
    Queue(queue::QueueArgs),
    /// Measure the utilization of a full cluster, and how long whole-node Jobs wait in it; needs simulated nodes
    #[command(after_help = "Example:\n  raftsman bench reservations --seconds 60")]
    Reservations(reservations::ReservationsArgs),
    /// Measure the delay in creating Jobs when many CronJobs are due in the same minute
    #[command(after_help = "Example:\n  raftsman bench cron --cron-jobs 1000")]
    Cron(cron::CronArgs),
    /// Measure the time of `job history` over many records
    #[command(after_help = "Example:\n  raftsman bench history --records 100000")]
    History(history::HistoryArgs),
    /// Measure the time of one RBAC decision; needs no cluster
    #[command(after_help = "Example:\n  raftsman bench authorization --bindings 10000")]
    Authorization(authorization::AuthorizationArgs),
    /// Measure one user's latency, and the nodes' Lease renewals, while another user floods the API
    #[command(after_help = "Example:\n  raftsman bench fairness --floods list,write --seconds 30")]
    Fairness(fairness::FairnessArgs),
    /// Compare the store with etcd, using etcd's benchmark tool and three members each
    #[command(after_help = "Example:\n  raftsman bench store --peers ~/.cache/raftsman/peers --rounds 1")]
    Store(store::StoreArgs),
    /// Compare the store's watch latency with etcd's, using etcd's benchmark tool and three members each
    #[command(after_help = "Example:\n  raftsman bench watch --peers ~/.cache/raftsman/peers --rate 500")]
    Watch(store::WatchArgs),
}

impl BenchCommand {
    /// Runs the benchmark to its end.
    pub fn run(self) -> Result<(), Failure> {
        cli::dispatch::block_on(run(self))
    }
}

async fn run(command: BenchCommand) -> Result<(), Failure> {
    match command {
        BenchCommand::Jobs(args) => jobs::run(args).await,
        BenchCommand::Age(args) => cluster::until_signal(Box::pin(age::run(args))).await,
        BenchCommand::Nodes(args) => cluster::until_signal(Box::pin(nodes::run(args))).await,
        BenchCommand::Agents(args) => agents::run(args).await,
        BenchCommand::Queue(args) => queue::run(args).await,
        BenchCommand::Reservations(args) => reservations::run(args).await,
        BenchCommand::Cron(args) => cron::run(args).await,
        BenchCommand::History(args) => history::run(args).await,
        BenchCommand::Authorization(args) => {
            authorization::run(&args);
            Ok(())
        }
        BenchCommand::Fairness(args) => fairness::run(args).await,
        BenchCommand::Store(args) => store::run(args).await,
        BenchCommand::Watch(args) => store::run_watch(args).await,
    }
}
