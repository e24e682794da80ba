//! `raftsman`: the one binary. Its daemons are the components of a cluster; its other commands are clients.
//!
//! This crate parses, layers configuration, makes credentials and wires the components together; what
//! they do is theirs. Data goes to stdout, everything else to stderr.

mod backup;
mod cli;
mod command;
mod console_proxy;
mod daemon;
mod embedded;
mod failure;
mod glibc;
mod logs;
mod memory;
mod pki;
mod settings;
mod shutdown;

use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == agent::dns::server::PROCESS_NAME) {
        return agent::dns::server::main();
    }
    // Not a command of the CLI: only the agent starts it, once per operation on a persistent volume.
    if std::env::args_os().nth(1).is_some_and(|first| first == agent::VOLUME_HELPER_COMMAND) {
        return agent::run_volume_helper();
    }
    failure::end_quietly_without_reader();
    let cli = match settings::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(failure) => return failure.exit(),
    };
    match cli::run(cli, settings::parse) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.exit(),
    }
}
