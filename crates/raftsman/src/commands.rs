//! The command line: nouns with verbs for client commands, and one word for each daemon.

use std::ffi::OsString;

use clap::{CommandFactory, Parser, Subcommand};
use cli::connection::Connection;
use exit_code::Failure;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
#[cfg(feature = "full")]
use server::{Config, needs::Needs};

#[cfg(feature = "full")]
use crate::{daemon, embedded};
use crate::{help, shutdown};

/// The arguments of a command that the client lacks.
#[cfg(feature = "full")]
macro_rules! full {
    ($args:ty) => {
        $args
    };
}
#[cfg(not(feature = "full"))]
macro_rules! full {
    ($args:ty) => {
        admin::linux_package::Forwarded
    };
}

#[cfg(not(feature = "full"))]
const GETTING_STARTED: &str = "\
Examples:
  # Run a first Job, with the kubeconfig from your cluster's administrator
  export KUBECONFIG=$PWD/alice.kubeconfig
  raftsman job run --image busybox -- echo hello

Run `raftsman COMMAND --help` for the options and examples of a command.";
#[cfg(feature = "full")]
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
#[command(name = "raftsman", version, max_term_width = help::WIDTH, after_help = GETTING_STARTED)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// What a daemon logs about its configuration file.
    #[arg(skip)]
    #[cfg_attr(not(feature = "full"), allow(dead_code))]
    pub warnings: Vec<String>,
}

// `help/groups.rs` gives the order and the headings of `--help`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a complete local cluster: control plane and node in one process
    #[command(after_help = "Examples:\n  raftsman dev\n  raftsman dev --data-dir ./cluster --image-root '*=/'")]
    Dev(full!(Box<server::DevArgs>)),
    /// Run, inspect and manage Jobs
    #[command(subcommand, visible_alias = "jobs")]
    Job(cli::JobCommand),
    /// Manage CronJobs and preview their schedules
    #[command(subcommand, visible_aliases = ["cronjob", "cronjobs", "cj"])]
    Cron(cli::CronCommand),
    /// Upload files for Jobs, and list or delete stored uploads and results
    #[command(subcommand, alias = "file")]
    Files(cli::FilesCommand),
    /// Limit how many Jobs run at once, and share the cluster between teams
    #[command(subcommand, visible_alias = "queues")]
    Queue(cli::QueueCommand),
    /// Report CPU-, memory- and GPU-hours by user, namespace and queue
    #[command(after_help = "Examples:\n  raftsman usage\n  raftsman usage -A --by user --from 2026-01-01 -o csv")]
    Usage(cli::UsageArgs),
    /// Open the web console in a browser, signed in
    #[command(after_help = cli::UI_HELP)]
    Ui(cli::UiArgs),
    /// Sign in at the cluster's identity provider, and write a kubeconfig
    #[command(after_help = cli::LOGIN_HELP)]
    Login(cli::LoginArgs),
    /// End a sign-in from `raftsman login`
    #[command(after_help = "Example:\n  raftsman logout")]
    Logout(cli::LogoutArgs),
    /// Check that this machine can run Raftsman, and explain how to fix problems
    Doctor(full!(Box<admin::DoctorArgs>)),
    /// List, cordon and drain nodes
    #[command(subcommand, visible_alias = "nodes")]
    Node(admin::NodeCommand),
    /// List, pull, import and remove container images on this node
    #[cfg_attr(feature = "full", command(subcommand))]
    #[command(alias = "images")]
    Image(full!(admin::ImageCommand)),

    /// Run a control plane server: store, API server, controllers and scheduler
    #[command(
        after_help = "Examples:\n  raftsman server --init\n  raftsman server --join https://10.0.0.1:6443 --token TOKEN\n  raftsman server --config /etc/raftsman/server.toml"
    )]
    Server(full!(Box<server::ServerArgs>)),
    /// Run a node agent, which runs the Pods scheduled to this machine
    #[command(
        after_help = "Examples:\n  raftsman agent --join https://10.0.0.1:6443 --token TOKEN\n  raftsman agent --config /etc/raftsman/agent.toml"
    )]
    Agent(full!(Box<server::AgentArgs>)),
    /// Show the health of members, nodes, certificates and backups
    #[command(after_help = admin::STATUS_HELP)]
    Status(admin::StatusArgs),
    /// Give people access to the cluster, and revoke it
    #[command(subcommand, visible_alias = "users")]
    User(cli::UserCommand),
    /// List tokens, certificates and sessions with their last use, and revoke them
    #[command(subcommand, alias = "credentials")]
    Credential(cli::CredentialCommand),
    /// Send alerts about Jobs and CronJobs to Slack or any URL
    #[command(subcommand, alias = "webhooks")]
    Webhook(cli::WebhookCommand),
    /// Create persistent volumes, and copy files to and from them
    #[command(subcommand, alias = "volumes")]
    Volume(cli::VolumeCommand),
    /// Map storage class names to local or shared directories
    #[command(subcommand, alias = "storageclass")]
    StorageClass(cli::StorageClassCommand),
    /// Create, list and revoke the tokens with which machines join
    #[command(subcommand, alias = "join-tokens")]
    JoinToken(cli::JoinTokenCommand),
    /// List and renew certificates, and rotate the CAs
    #[command(subcommand, alias = "certificates")]
    Certificate(admin::CertificateCommand),
    /// Encrypt Secrets at rest, and rotate their key
    #[command(subcommand)]
    Encryption(cli::EncryptionCommand),
    /// Limit how many finished Pods and Jobs the cluster keeps
    #[command(subcommand)]
    Retirement(cli::RetirementCommand),
    /// Rotate the cluster key and the service account key
    #[command(subcommand, alias = "keys")]
    Key(admin::KeyCommand),
    /// Export the key that a restore needs, and confirm your copy
    #[command(subcommand)]
    RecoveryKey(cli::RecoveryKeyCommand),
    /// Create a cluster's certificates and kubeconfigs offline, or make such a cluster renew them
    #[command(subcommand)]
    Pki(admin::PkiCommand),
    /// Create, list and revoke bearer tokens
    #[command(subcommand)]
    Token(cli::token::TokenCommand),
    /// Manage the members of the store's Raft cluster
    #[command(subcommand)]
    Member(admin::MemberCommand),
    /// Save, list, verify and restore backups of the store
    #[cfg_attr(feature = "full", command(subcommand))]
    Snapshot(full!(admin::SnapshotCommand)),

    /// Run only the etcd-compatible store
    Store(full!(Box<server::StoreArgs>)),
    /// Run only the API server, backed by the store or by etcd
    Apiserver(full!(Box<server::ApiserverArgs>)),
    /// Run only the controllers
    Controllers(full!(server::ControllersArgs)),
    /// Run only the scheduler
    Scheduler(full!(server::SchedulerArgs)),

    /// Run benchmarks
    #[cfg_attr(feature = "full", command(subcommand))]
    Bench(full!(bench::BenchCommand)),
    /// Print a shell completion script
    #[command(after_help = cli::completion::HELP)]
    Completion(cli::completion::CompletionArgs),
    /// Print the client and server versions
    #[command(after_help = "Examples:\n  raftsman version\n  raftsman version --client -o json")]
    Version(cli::VersionArgs),
    /// Generate the man pages and the CLI reference
    #[command(subcommand, hide = true)]
    Generate(cli::generate::GenerateCommand),
}

/// The definition of the command line.
///
/// The global options are declared before the verb only for help and completion: `settings` moves them behind it.
pub fn command() -> clap::Command {
    let globals = || Connection::flags().into_iter().map(|flag| flag.env(None));
    let add = |noun: clap::Command| {
        if noun.get_subcommands().any(Connection::is_used_by) { noun.args(globals()) } else { noun }
    };
    let all = help::arrange(Cli::command()).mut_subcommands(add).args(globals());
    let grouped = help::grouped(without_commands(&all).max_term_width(help::WIDTH), &all);
    all.override_help(grouped)
}

/// Only the part that parses these arguments, if they begin with `job VERB`. Building all of it takes longer than submitting a Job.
pub fn command_for(args: &[OsString]) -> clap::Command {
    match args {
        [_, noun, verb, ..] if noun == "job" && verb.to_str().is_some_and(cli::JobCommand::has_subcommand) => {
            let job = cli::JobCommand::augment_subcommands(clap::Command::new("job"));
            help::arrange(clap::Command::new("raftsman").max_term_width(help::WIDTH).subcommand(job))
        }
        _ => command(),
    }
}

/// The definition without hidden commands, which the generators would include.
fn documented() -> clap::Command {
    let all = command();
    without_commands(&all).subcommands(help::listed(&all).cloned())
}

fn without_commands(all: &clap::Command) -> clap::Command {
    clap::Command::new("raftsman")
        .version(env!("CARGO_PKG_VERSION"))
        .about(all.get_about().cloned().unwrap_or_default())
        .after_help(GETTING_STARTED)
        .subcommand_required(true)
        .args(all.get_arguments().cloned())
}

#[cfg(feature = "full")]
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

type Parse = fn(Vec<OsString>) -> Result<Cli, Failure>;

/// Runs one command line. `doctor` reads the daemons' settings with `parse`.
pub fn run(cli: Cli, parse: Parse) -> Result<(), Failure> {
    // Every TLS connection of this process uses ring, whoever else brought another provider.
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        return Err(Failure::failed("a TLS provider was installed twice"));
    }
    raise_open_files();
    match cli.command {
        Command::Job(command) => command.run(),
        Command::Cron(command) => command.run(),
        Command::Files(command) => command.run(),
        Command::Queue(command) => command.run(),
        Command::Usage(args) => args.run(),
        Command::Node(command) => command.run(),
        Command::Member(command) => command.run(),
        Command::User(command) => command.run(),
        Command::Login(args) => args.run(),
        Command::Logout(args) => args.run(),
        Command::Credential(command) => command.run(),
        Command::Key(command) => command.run(),
        Command::Webhook(command) => command.run(),
        Command::Volume(command) => command.run(),
        Command::StorageClass(command) => command.run(),
        Command::JoinToken(command) => command.run(),
        Command::Certificate(command) => command.run(),
        Command::Encryption(command) => command.run(),
        Command::Retirement(command) => command.run(),
        Command::RecoveryKey(command) => command.run(),
        Command::Pki(command) => command.run(),
        Command::Version(args) => args.run(),
        Command::Status(args) => args.run(),
        Command::Ui(args) => args.run(shutdown::on_signals),
        Command::Token(command) => cli::token::run(command),
        Command::Completion(args) => cli::completion::run(&args, documented()),
        Command::Generate(command) => cli::generate::run(command, documented()),
        Command::Dev(_)
        | Command::Server(_)
        | Command::Agent(_)
        | Command::Store(_)
        | Command::Apiserver(_)
        | Command::Controllers(_)
        | Command::Scheduler(_)
        | Command::Snapshot(_)
        | Command::Bench(_)
        | Command::Image(_)
        | Command::Doctor(_) => run_full(cli, parse),
    }
}

#[cfg(feature = "full")]
fn run_full(cli: Cli, parse: Parse) -> Result<(), Failure> {
    let daemon = |config| daemon::run(config, &cli.warnings);
    let runtime = || Ok(embedded::runtime()?);
    match cli.command {
        Command::Dev(args) => daemon(Config::Dev(args)),
        Command::Server(args) => daemon(Config::Server(args)),
        Command::Agent(args) => daemon(Config::Agent(args)),
        Command::Store(args) => daemon(Config::Store(args)),
        Command::Apiserver(args) => daemon(Config::Apiserver(args)),
        Command::Controllers(args) => daemon(Config::Controllers(args)),
        Command::Scheduler(args) => daemon(Config::Scheduler(args)),
        Command::Snapshot(command) => command.run(),
        Command::Bench(command) => command.run(),
        Command::Image(command) => command.run(runtime),
        Command::Doctor(args) => args.run(&|line| parse(line)?.needs(), runtime),
        _ => unreachable!("`run` has the client's commands"),
    }
}

#[cfg(not(feature = "full"))]
fn run_full(_: Cli, _: Parse) -> Result<(), Failure> {
    Err(admin::linux_package::forward("this command"))
}

/// macOS allows 256 open files by default, which is few for parallel downloads or the console's connections.
fn raise_open_files() {
    const LINUX_DEFAULT: u64 = 1024;
    if let Ok((..LINUX_DEFAULT, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        setrlimit(Resource::RLIMIT_NOFILE, hard.min(LINUX_DEFAULT), hard).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verb_of_job_needs_no_other_command() {
        for verb in command().find_subcommand("job").unwrap().get_subcommands() {
            for flag in ["--help", "--namespac"] {
                let args = ["raftsman", "job", verb.get_name(), flag].map(OsString::from);
                let message = |command: clap::Command| command.try_get_matches_from(&args).unwrap_err().to_string();
                assert_eq!(command_for(&args).get_subcommands().count(), 1);
                assert_eq!(message(command_for(&args)), message(command()));
            }
        }
    }

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let all = command();
        let mut listed: Vec<&str> = help::listed(&all).map(clap::Command::get_name).collect();
        let visible = all.get_subcommands().filter(|noun| !noun.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        listed.sort_unstable();
        visible.sort_unstable();
        assert_eq!(listed, visible);
    }

    #[test]
    fn every_way_to_ask_for_the_full_help_shows_the_groups() {
        for args in [&["raftsman"][..], &["raftsman", "--help"], &["raftsman", "help"]] {
            let help = command().try_get_matches_from(args).unwrap_err().to_string();
            assert_eq!(help.lines().filter(|line| line.starts_with(" For ")).count(), 5, "{help}");
            for part in ["\n For cluster operators:\n  doctor ", "\n  help ", "\nGlobal options:\n", "\nExamples:\n"] {
                assert!(help.contains(part), "{args:?} lacks {part:?}:\n{help}");
            }
        }
    }

    #[test]
    fn only_general_flags_of_job_run_have_no_subject() {
        let all = command();
        let run = all.find_subcommand("job").unwrap().find_subcommand("run").unwrap();
        let general = run.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_help_heading().is_none());
        let general: Vec<&str> = general.filter_map(clap::Arg::get_long).collect();
        assert_eq!(general, ["name", "label", "detach", "rm", "dry-run", "output"]);
    }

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
