//! The command line: nouns with verbs for people, one word for each daemon.

use clap::{Parser, Subcommand};

use crate::command::{bench, cron, doctor, image, job, member, node, pki, snapshot, token, version};
use crate::daemon::{self, agent, apiserver, controllers, dev, scheduler, server, store};
use crate::failure::Failure;

/// Jobs and CronJobs on a control plane of your own: the Kubernetes API without Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "raftsman", version, max_term_width = 100)]
#[command(after_help = "Start with `raftsman dev`, then `raftsman job submit FILE` in another terminal.")]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// What a daemon logs about its configuration file.
    #[arg(skip)]
    pub warnings: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    // === Daemons ===
    /// Run a whole cluster on this machine: one member and one agent
    Dev(Box<dev::DevArgs>),
    /// Run a control-plane member: store, API server, controllers and scheduler
    Server(Box<server::ServerArgs>),
    /// Run the store alone
    Store(Box<store::StoreArgs>),
    /// Run an API server alone, on a store or on an etcd cluster
    Apiserver(Box<apiserver::ApiserverArgs>),
    /// Run the controllers alone
    Controllers(controllers::ControllersArgs),
    /// Run the scheduler alone
    Scheduler(scheduler::SchedulerArgs),
    /// Run a node: it pulls its Pods and runs them
    Agent(Box<agent::AgentArgs>),

    // === For people ===
    /// Submit, list, watch and steer Jobs
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Manage CronJobs and preview their schedules
    #[command(subcommand)]
    Cron(cron::CronCommand),
    /// List and drain nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// List, pull, import and remove the images on this node
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// List, add, promote and remove the members of a store; hand leadership over
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Save, check and restore what a store holds
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Make the certificates of a cluster
    #[command(subcommand)]
    Pki(pki::PkiCommand),
    /// Make, list and revoke bearer tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Check that this machine can run Raftsman, and say how to fix what is wrong
    Doctor(Box<doctor::DoctorArgs>),
    /// Measure
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Print the version of this program, and of the server where one is reached
    Version(version::VersionArgs),
}

/// Carries out one command line.
pub fn run(cli: Cli) -> Result<(), Failure> {
    // Every TLS connection of this process uses ring, whoever else brought another provider.
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        return Err(Failure::failed("a TLS provider was installed twice"));
    }
    match cli.command {
        Command::Dev(args) => daemon::run(&args.common.clone(), &cli.warnings, async |all| dev::run(*args, all).await),
        Command::Server(args) => {
            daemon::run(&args.common.clone(), &cli.warnings, async |all| server::run(*args, all).await)
        }
        Command::Store(args) => {
            daemon::run(&args.common.clone(), &cli.warnings, async |all| store::run(*args, all).await)
        }
        Command::Apiserver(args) => {
            daemon::run(&args.common.clone(), &cli.warnings, async |all| apiserver::run(*args, all).await)
        }
        Command::Controllers(args) => {
            daemon::run(&args.common.clone(), &cli.warnings, async |all| controllers::run(args, all).await)
        }
        Command::Scheduler(args) => {
            daemon::run(&args.common.clone(), &cli.warnings, async |all| scheduler::run(args, all).await)
        }
        Command::Agent(args) => {
            daemon::run(&args.common.clone(), &cli.warnings, async |all| agent::run(*args, all).await)
        }
        Command::Job(command) => person(job::run(command)),
        Command::Cron(command) => person(cron::run(command)),
        Command::Node(command) => person(node::run(command)),
        Command::Image(command) => person(image::run(command)),
        Command::Member(command) => person(member::run(command)),
        Command::Snapshot(command) => person(snapshot::run(command)),
        Command::Bench(command) => person(bench::run(command)),
        Command::Doctor(args) => person(doctor::run(*args)),
        Command::Version(args) => person(version::run(args)),
        Command::Pki(command) => pki::run(command),
        Command::Token(command) => token::run(command),
    }
}

/// Runs a command for people: one thread is enough, and it starts faster.
fn person(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?.block_on(command)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_help_of_each_verb_has_an_example() {
        for noun in Cli::command().get_subcommands() {
            for verb in noun.get_subcommands() {
                let words = format!("raftsman {} {} ", noun.get_name(), verb.get_name());
                let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("Example") && format!("{help} ").contains(&words), "{words}: {help}");
            }
        }
    }
}
