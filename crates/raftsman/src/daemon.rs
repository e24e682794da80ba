//! The process around a daemon: logs, limits, signals, the `ready` line and restarts.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use exit_code::Failure;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use server::{Config, Exit, Hooks, Ready};

use crate::{embedded, logs, memory, shutdown};

/// Runs a daemon to its end. `warnings` are logged first, in the format that the user chose.
pub fn run(config: Config, warnings: &[String]) -> Result<(), Failure> {
    logs::start(config.log_format());
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    raise_open_files();
    config.keep_owner().unwrap_or_else(|error| tracing::warn!("{error}"));
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if cfg!(debug_assertions) {
        // Unoptimized code keeps many copies of each future in its frames.
        runtime.thread_stack_size(4 << 20);
    }
    runtime.enable_all().build().map_err(Failure::failed)?.block_on(async {
        let shutdown = shutdown::on_signals().map_err(Failure::failed)?;
        let hooks = Hooks { on_ready: Box::new(print_ready), prepare_node, allocated: memory::allocated };
        match server::run(config, hooks, shutdown).await? {
            Exit::Shutdown => Ok(()),
            Exit::Restart => Err(restart()),
        }
    })
}

/// Flushes the line, because stdout may be a pipe.
fn print_ready(ready: Ready) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "{ready}")
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::Failed(format!("cannot write to stdout: {error}")))
}

fn prepare_node() -> Result<PathBuf, Failure> {
    // Containers run as any user, and must be able to read the files and directories that the agent creates for them. Everything
    // private has an explicit mode.
    umask(Mode::from_bits_truncate(0o022));
    Ok(embedded::runtime()?)
}

/// Replaces the process with a new one that has the same arguments. Returns only if that fails.
fn restart() -> Failure {
    // The file is gone if an upgrade has replaced it meanwhile.
    let binary = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(binary.unwrap_or_else(|| PathBuf::from("/proc/self/exe")));
    let mut args = std::env::args_os();
    let error = command.arg0(args.next().unwrap_or_default()).args(args).exec();
    Failure::Failed(format!("cannot restart: {error}"))
}

/// Each connection is an open file. Many systems allow a process 1,024 of them until it asks for more.
fn raise_open_files() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map(|()| hard));
    match raised {
        Ok(limit) => tracing::debug!(limit, "raised the open file limit"),
        Err(error) => tracing::warn!("cannot raise the open file limit: {error}"),
    }
}
