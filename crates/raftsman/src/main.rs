//! `raftsman`: the one binary. Its daemons are the components of a cluster; its other commands are clients.
//!
//! This crate parses, layers configuration, makes credentials and wires the components together; what
//! they do is theirs. Data goes to stdout, everything else to stderr.

mod backup;
mod cli;
mod command;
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
