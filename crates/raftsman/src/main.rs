//! `raftsman`: the one binary. Its daemons are the components of a cluster; its other commands are clients.
//!
//! This crate has the command tree, the settings, the embedded binaries and whatever is process-wide. The commands are in
//! `server`, `cli`, `admin` and `bench`. Data goes to stdout, everything else to stderr.

mod commands;
mod daemon;
mod embedded;
mod glibc;
mod logs;
mod memory;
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
    end_quietly_without_reader();
    let cli = match settings::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(failure) => return failure.exit(),
    };
    match commands::run(cli, settings::parse) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.exit(),
    }
}

/// `println!` panics when nobody reads on, as after `raftsman job list | head -1`. That is no fault, so nothing is said of it.
fn end_quietly_without_reader() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match panic.payload_as_str() {
        Some(text) if text.starts_with("failed printing to stdout: Broken pipe") => std::process::exit(1),
        _ => report(panic),
    }));
}
