//! The command line: nouns with verbs for client commands, and one word for each daemon.

use std::ffi::OsString;

use clap::{CommandFactory, Parser, Subcommand};

use crate::command::connection::Connection;
use crate::command::{
    bench, certificate, completion, cron, doctor, encryption, generate, image, job, join_token, member, node, pki,
    queue, recovery_key, snapshot, status, storage_class, token, ui, user, version, webhook,
};
use crate::daemon::needs::Needs;
use crate::daemon::{self, agent, apiserver, controllers, dev, scheduler, server, store};
use crate::failure::Failure;

const GETTING_STARTED: &str = "\
Examples:
  # Check this machine, then start a local cluster
  raftsman doctor
  raftsman dev

  # In another terminal, run a first Job
  raftsman job run --image busybox -- echo hello

Run `raftsman COMMAND --help` for the options and examples of a command.";

/// Run Kubernetes Jobs and CronJobs without Kubernetes
#[derive(Debug, Parser)]
#[command(name = "raftsman", version, max_term_width = 100, after_help = GETTING_STARTED)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// What a daemon logs about its configuration file.
    #[arg(skip)]
    pub warnings: Vec<String>,
}

// The order is that of `--help`: first steps, daily use, running a cluster, single components, the rest.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a complete local cluster: control plane and node in one process
    #[command(after_help = "Examples:\n  raftsman dev\n  raftsman dev --data-dir ./cluster --image-root '*=/'")]
    Dev(Box<dev::DevArgs>),
    /// Run, inspect and manage Jobs
    #[command(subcommand, visible_alias = "jobs")]
    Job(job::JobCommand),
    /// Manage CronJobs and preview their schedules
    #[command(subcommand, visible_aliases = ["cronjob", "cronjobs", "cj"])]
    Cron(cron::CronCommand),
    /// Limit how many Jobs run at once, and share the cluster between teams
    #[command(subcommand, visible_alias = "queues")]
    Queue(queue::QueueCommand),
    /// Open the web console in a browser, signed in
    #[command(after_help = ui::HELP)]
    Ui(ui::UiArgs),
    /// Check that this machine can run Raftsman, and explain how to fix problems
    Doctor(Box<doctor::DoctorArgs>),
    /// List, cordon and drain nodes
    #[command(subcommand, visible_alias = "nodes")]
    Node(node::NodeCommand),
    /// List, pull, import and remove container images on this node
    #[command(subcommand, alias = "images")]
    Image(image::ImageCommand),

    /// Run a control plane server: store, API server, controllers and scheduler
    #[command(
        after_help = "Examples:\n  raftsman server --init\n  raftsman server --join https://10.0.0.1:6443 --token TOKEN\n  raftsman server --config /etc/raftsman/server.toml"
    )]
    Server(Box<server::ServerArgs>),
    /// Run a node agent, which runs the Pods scheduled to this machine
    #[command(
        after_help = "Examples:\n  raftsman agent --join https://10.0.0.1:6443 --token TOKEN\n  raftsman agent --config /etc/raftsman/agent.toml"
    )]
    Agent(Box<agent::AgentArgs>),
    /// Show the health of members, nodes, certificates and backups
    #[command(after_help = status::HELP)]
    Status(status::StatusArgs),
    /// Give people access to the cluster, and revoke it
    #[command(subcommand, visible_alias = "users")]
    User(user::UserCommand),
    /// Send alerts about Jobs and CronJobs to Slack or any URL
    #[command(subcommand, alias = "webhooks")]
    Webhook(webhook::WebhookCommand),
    /// Map storage class names to local or shared directories
    #[command(subcommand, alias = "storageclass")]
    StorageClass(storage_class::StorageClassCommand),
    /// Create, list and revoke the tokens with which machines join
    #[command(subcommand, alias = "join-tokens")]
    JoinToken(join_token::JoinTokenCommand),
    /// List and renew certificates, and rotate the CAs
    #[command(subcommand, alias = "certificates")]
    Certificate(certificate::CertificateCommand),
    /// Encrypt Secrets at rest, and rotate their key
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// Export the key that a restore needs, and confirm your copy
    #[command(subcommand)]
    RecoveryKey(recovery_key::RecoveryKeyCommand),
    /// Create a cluster's certificates and kubeconfigs offline, or make such a cluster renew them
    #[command(subcommand)]
    Pki(pki::PkiCommand),
    /// Create, list and revoke bearer tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage the members of the store's Raft cluster
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Save, list, verify and restore backups of the store
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),

    /// Run only the etcd-compatible store
    Store(Box<store::StoreArgs>),
    /// Run only the API server, backed by the store or by etcd
    Apiserver(Box<apiserver::ApiserverArgs>),
    /// Run only the controllers
    Controllers(controllers::ControllersArgs),
    /// Run only the scheduler
    Scheduler(scheduler::SchedulerArgs),

    /// Run benchmarks
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Print a shell completion script
    #[command(after_help = completion::HELP)]
    Completion(completion::CompletionArgs),
    /// Print the client and server versions
    #[command(after_help = "Examples:\n  raftsman version\n  raftsman version --client -o json")]
    Version(version::VersionArgs),
    /// Generate the man pages and the CLI reference
    #[command(subcommand, hide = true)]
    Generate(generate::GenerateCommand),
}

/// The definition of the command line.
///
/// The global options are declared before the verb only for help and completion: `settings` moves them behind it.
pub fn command() -> clap::Command {
    let globals = || Connection::flags().into_iter().map(|flag| flag.env(None));
    let add = |noun: clap::Command| {
        if noun.get_subcommands().any(Connection::is_used_by) { noun.args(globals()) } else { noun }
    };
    Cli::command().mut_subcommands(add).args(globals())
}

/// The same without hidden commands, which the generators would include.
fn documented() -> clap::Command {
    let all = command();
    clap::Command::new("raftsman")
        .version(env!("CARGO_PKG_VERSION"))
        .about(all.get_about().cloned().unwrap_or_default())
        .after_help(GETTING_STARTED)
        .subcommand_required(true)
        .args(all.get_arguments().cloned())
        .subcommands(all.get_subcommands().filter(|noun| !noun.is_hide_set()).cloned())
}

impl Cli {
    /// What the daemon of this command line needs from its machine, and the warnings about its configuration file.
    pub fn needs(self) -> Result<(Needs, Vec<String>), Failure> {
        let needs = match &self.command {
            Command::Dev(args) => args.needs()?,
            Command::Server(args) => args.needs()?,
            Command::Agent(args) => args.needs()?,
            _ => return Err(Failure::Usage("only dev, server and agent can be checked".to_owned())),
        };
        Ok((needs, self.warnings))
    }
}

/// Runs one command line. `doctor` reads the daemons' settings with `parse`.
pub fn run(cli: Cli, parse: fn(Vec<OsString>) -> Result<Cli, Failure>) -> Result<(), Failure> {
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
        Command::Ui(args) => person(ui::run(args)),
        Command::Node(command) => person(node::run(command)),
        Command::Image(command) => person(image::run(command)),
        Command::Member(command) => person(member::run(command)),
        Command::Snapshot(command) => person(snapshot::run(command)),
        Command::Bench(command) => person(bench::run(command)),
        Command::Doctor(args) => person(doctor::run(*args, &|line| parse(line)?.needs())),
        Command::Version(args) => person(version::run(args)),
        Command::Status(args) => person(status::run(args)),
        Command::User(command) => person(user::run(command)),
        Command::Queue(command) => person(queue::run(command)),
        Command::Webhook(command) => person(webhook::run(command)),
        Command::StorageClass(command) => person(storage_class::run(command)),
        Command::JoinToken(command) => person(join_token::run(command)),
        Command::Certificate(command) => person(certificate::run(command)),
        Command::Encryption(command) => person(encryption::run(command)),
        Command::RecoveryKey(command) => person(recovery_key::run(command)),
        Command::Pki(command) => person(pki::run(command)),
        Command::Token(command) => token::run(command),
        Command::Completion(args) => completion::run(&args, documented()),
        Command::Generate(command) => generate::run(command, documented()),
    }
}

/// Runs a command for people: one thread is enough, and it starts faster.
fn person(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // Boxed, so that `block_on` is compiled once for all commands.
    let command = futures::FutureExt::boxed_local(command);
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?.block_on(command)
}

#[cfg(test)]
mod tests {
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
