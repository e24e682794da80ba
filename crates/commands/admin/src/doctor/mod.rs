//! `raftsman doctor`: checks whether this machine can run a daemon, and says how to fix it if not.
//!
//! Each module has two halves: `gather` collects facts about the machine, and a pure `judge` turns them into checks. The only
//! things written are a scratch directory and an empty cgroup, which are removed again.

mod blob_directories;
mod ca_roots;
mod cgroups;
mod clock;
mod confinement;
mod connectivity;
mod containers;
mod disk;
mod join;
mod kernel;
mod owner;
mod pod_network;
mod ports;
mod report;
mod running;
mod scratch;
pub mod target;

use std::path::PathBuf;

use agent::runtime::enforcement::Enforcement;
use chrono::Utc;
use exit_code::Failure;
use nix::unistd::geteuid;
use server::needs::NodeNeeds;

use crate::runtime_binary::RuntimeBinary;
use containers::Runtime;
use report::{Check, Report, Status};
use scratch::Scratch;
use target::{Role, Target};

const AFTER_HELP: &str = "\
Each check is ok, a warning or a failure. The exit code is 1 if any check fails. The command changes nothing, and is safe \
beside running daemons. Without settings, it checks the daemons that run on this machine, with their own flags, \
variables and users. Otherwise it reads the same RAFTSMAN_* variables as the daemon.

Examples:
  raftsman doctor
  raftsman doctor --config /etc/raftsman/agent.toml
  raftsman doctor --join https://10.0.0.1:6443 --token-file agent.token
  raftsman doctor --role server --data-dir /srv/raftsman -o json";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct DoctorArgs {
    /// The daemon to check for [default: the one that --config is for. Without any flag: those that run and, for root,
    /// those whose systemd units are enabled. Otherwise dev]
    #[arg(long, value_enum)]
    role: Option<Role>,
    // An argument with the id `config` would make this command a daemon for `settings`, which would read the file
    // before `--pid` has switched to the user who named it.
    /// The daemon's configuration file
    #[arg(long = "config", value_name = "FILE", env = "RAFTSMAN_CONFIG")]
    config_file: Option<PathBuf>,
    /// The daemon's data directory, which need not exist yet [default: as for the daemon]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The address of the API (dev, server) [default: as for the daemon]
    #[arg(long, value_name = "HOST:PORT")]
    listen_api: Option<String>,
    /// The address for etcd clients (dev, server) [default: as for the daemon]
    #[arg(long, value_name = "HOST:PORT")]
    listen_client: Option<String>,
    /// The address for other members (server) [default: as for the daemon]
    #[arg(long, value_name = "HOST:PORT")]
    listen_peer: Option<String>,
    /// The address for Prometheus metrics [default: as for the daemon]
    #[arg(long, value_name = "HOST:PORT")]
    listen_metrics: Option<String>,
    /// Check for `server --init`
    #[arg(long)]
    init: bool,
    /// The server to join through; doctor checks its CA against the token, without sending the token (server, agent)
    #[arg(long, value_name = "URL")]
    join: Option<String>,
    /// The join token (server, agent)
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// The file with the join token (server, agent)
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The address at which other machines reach the server (server) [default: as for the daemon]
    #[arg(long, value_name = "HOST")]
    advertise_address: Option<String>,
    /// Internal: check this running daemon
    #[arg(long, hide = true)]
    pid: Option<i32>,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "text")]
    output: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Text,
    Json,
}

impl DoctorArgs {
    /// Runs the checks and prints the report.
    pub fn run(self, parse: target::Parse<'_>, runtime: RuntimeBinary) -> Result<(), Failure> {
        cli::dispatch::block_on(run(self, parse, runtime))
    }
}

async fn run(args: DoctorArgs, parse: target::Parse<'_>, runtime: RuntimeBinary) -> Result<(), Failure> {
    let mut found = running::Found::default();
    let targets = if let Some(pid) = args.pid {
        let daemon = running::Daemon::impersonate(pid)?;
        vec![Target::running(daemon.role, pid, daemon.command_line, parse)?]
    } else {
        if !target::has_settings(&args) {
            found = running::find(args.role);
        }
        let roles: Vec<Role> = found.daemons.iter().map(|daemon| daemon.role).collect();
        target::choose(&args, geteuid().is_root(), &roles, parse)?
    };
    let is_root = geteuid().is_root();
    let mut checks = Vec::from_iter(found.hidden);
    if !targets.is_empty() {
        checks.extend(examine(&targets, is_root, runtime));
    }
    for needs in targets.iter().filter_map(|target| target.needs.join.as_ref()) {
        checks.push(join::check(needs).await);
    }
    let mut report = Report::new(is_root, &targets, checks);
    for daemon in &found.daemons {
        match daemon.examine().await {
            Ok(own) => report.merge(own),
            Err(failure) => report.add(failure),
        }
    }
    match args.output {
        Format::Text => print!("{report}"),
        Format::Json => println!("{}", serde_json::to_string_pretty(&report).map_err(Failure::failed)?),
    }
    // The report has said it all.
    if report.status == Status::Failure { Err(Failure::Failed(String::new())) } else { Ok(()) }
}

fn examine(targets: &[Target], is_root: bool, runtime: RuntimeBinary) -> Vec<Check> {
    let node: Option<&NodeNeeds> = targets.iter().find_map(|target| target.needs.node.as_ref());
    let mut checks: Vec<Check> = targets.iter().flat_map(Target::ignored_settings).collect();
    checks.push(kernel::judge(&kernel::gather(), node.is_some()));
    let runtime = node.map(|_| Runtime::gather(runtime));
    if let Some(runtime) = &runtime {
        let host = Enforcement::probe(&runtime.path);
        checks.push(cgroups::judge(host.has_cgroups, &cgroups::gather()));
        checks.extend(runtime.judge(is_root));
        // Otherwise the results would mislead.
        if checks.iter().all(|check| check.status != Status::Failure) {
            checks.extend(confinement::judge(&host, &confinement::gather()));
        }
    }
    for target in targets {
        let needs = &target.needs;
        checks.extend(needs.lost_address.as_ref().map(|lost| match lost.is_certain {
            true => Check::failure("address", &lost.problem, &lost.fix),
            false => Check::warning("address", &lost.problem, &lost.fix),
        }));
        checks.extend(owner::check(&needs.data_dir));
        let scratch = Scratch::create(&needs.data_dir);
        let place = scratch.as_ref().map(Scratch::path);
        checks.extend(disk::judge(needs, &disk::gather(needs, place)));
        for directory in &needs.blob_directories {
            checks.extend(blob_directories::check(needs, directory, target.pid.is_some()));
        }
        if let Some((node, runtime)) = needs.node.as_ref().zip(runtime.as_ref()) {
            checks.push(runtime.try_overlay(node, place.ok()).judge(&needs.data_dir));
        }
        if let Some(NodeNeeds { pod_network: Some(network), resolv_conf, .. }) = &needs.node {
            let found = pod_network::gather(&needs.data_dir, network, resolv_conf);
            checks.extend(pod_network::judge(found, network.pod_network));
        }
    }
    checks.extend(targets.iter().filter_map(|target| connectivity::check(&target.needs.data_dir)));
    checks.extend(ports::judge(&ports::gather(targets)));
    checks.extend(node.map(|node| ca_roots::judge(node, &ca_roots::gather())));
    checks.push(clock::judge(Utc::now(), clock::is_synchronized()));
    checks
}
