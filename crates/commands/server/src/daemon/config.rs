//! Which daemon to run, and its settings.

use clap::{Command, FromArgMatches, Subcommand};
use data_dir::owner::Owner;

use super::agent::AgentArgs;
use super::apiserver::ApiserverArgs;
use super::controllers::ControllersArgs;
use super::dev::DevArgs;
use super::flags::LogFormat;
use super::scheduler::SchedulerArgs;
use super::server::ServerArgs;
use super::store::StoreArgs;

/// A daemon and all its settings. Each variant is the `raftsman` command of the same name.
#[derive(Clone, Debug, Subcommand)]
pub enum Config {
    Dev(Box<DevArgs>),
    Server(Box<ServerArgs>),
    Agent(Box<AgentArgs>),
    Store(Box<StoreArgs>),
    Apiserver(Box<ApiserverArgs>),
    Controllers(ControllersArgs),
    Scheduler(SchedulerArgs),
}

impl Config {
    /// The defaults, overridden by flags, as in `["server", "--init", "--data-dir", "/tmp/a"]`. Unlike the executable, this
    /// reads neither `RAFTSMAN_*` variables nor the file of `--config`.
    pub fn from_flags<'a>(flags: impl IntoIterator<Item = &'a str>) -> Result<Config, clap::Error> {
        let command = Config::augment_subcommands(Command::new("raftsman").no_binary_name(true));
        let command = command.mut_subcommands(|daemon| daemon.mut_args(|flag| flag.env(None)));
        Config::from_arg_matches(&command.try_get_matches_from(flags)?)
    }

    /// The value of `--log-format`. The caller of [`run`](raftsman::run) sets up logging.
    pub fn log_format(&self) -> LogFormat {
        let common = match self {
            Config::Dev(args) => &args.common,
            Config::Server(args) => &args.common,
            Config::Agent(args) => &args.common,
            Config::Store(args) => &args.common,
            Config::Apiserver(args) => &args.common,
            Config::Controllers(args) => &args.common,
            Config::Scheduler(args) => &args.common,
        };
        common.log_format
    }

    /// If root runs a server on another user's store, gives its new files to that user. Call it before starting any thread.
    pub fn keep_owner(&self) -> Result<(), data_dir::owner::Error> {
        let group = match self {
            Config::Server(args) => &args.group,
            Config::Store(args) => &args.group,
            _ => return Ok(()),
        };
        let store = group.data_dir.join("store");
        Owner::other_than_root(if store.exists() { &store } else { &group.data_dir })
            .map_or(Ok(()), Owner::own_new_files)
    }
}
