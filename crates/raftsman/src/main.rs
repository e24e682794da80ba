//! `raftsman`: the one binary. Its daemons are the components of a cluster; its other commands are clients.
//!
//! This crate has the command tree, the settings, the embedded binaries and whatever is process-wide. The commands are in
//! `server`, `cli`, `admin` and `bench`. Data goes to stdout, everything else to stderr.

// Printing macros that do not panic.
#[cfg_attr(feature = "full", macro_use)]
extern crate exit_code;

mod commands;
#[cfg(feature = "full")]
mod daemon;
#[cfg(feature = "full")]
mod embedded;
#[cfg(feature = "full")]
mod glibc;
mod help;
mod hints;
#[cfg(feature = "full")]
mod logs;
#[cfg(feature = "full")]
mod memory;
mod settings;
mod shutdown;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(feature = "full")]
    if std::env::args_os().next().is_some_and(|name| name == agent::dns::server::PROCESS_NAME) {
        return agent::dns::server::main();
    }
    // Not a command of the CLI: only the agent starts it, once per operation on a persistent volume.
    #[cfg(feature = "full")]
    if std::env::args_os().nth(1).is_some_and(|first| first == agent::VOLUME_HELPER_COMMAND) {
        return agent::run_volume_helper();
    }
    exit_code::output::finish(settings::parse(std::env::args_os()).and_then(|cli| commands::run(cli, settings::parse)))
}
