//! What the client does with a command that only the full executable has.
//!
//! A virtual environment puts the client first on `PATH`, so it passes such a command to the next `raftsman` there.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use exit_code::Failure;

/// The executables that have had this command line. The next one may be another client, or a shim that leads back here.
const TRIED: &str = "RAFTSMAN_TRIED_EXECUTABLES";

/// Accepts any arguments, including `--help`.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct Forwarded {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    forwarded: Vec<OsString>,
}

pub fn is_needed_by(command: &clap::Command) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == "forwarded")
}

/// Replaces this process, so call it before any change or output. Returns only if there is no other executable.
pub fn forward(subject: &str) -> Failure {
    let paths = |name| env::var_os(name).map(|list| Vec::from_iter(env::split_paths(&list))).unwrap_or_default();
    let own = env::current_exe().and_then(|path| path.canonicalize()).ok();
    let mut tried: Vec<PathBuf> = paths(TRIED);
    for directory in paths("PATH").iter().filter(|directory| directory.is_absolute()) {
        let candidate = directory.join("raftsman");
        if tried.contains(&candidate) || candidate.canonicalize().ok().is_none_or(|real| Some(real) == own) {
            continue;
        }
        tried.push(candidate.clone());
        let list = env::join_paths(&tried).expect("they come from such lists");
        let error = Command::new(&candidate).args(env::args_os().skip(1)).env(TRIED, list).exec();
        eprintln!("Warning: cannot run {}: {error}", candidate.display());
    }
    Failure::Failed(format!(
        "{subject} needs the Linux package, and this raftsman is only the client; on a Linux machine, install the \
         tarball or the .deb (docs/operations/install.md) and put its raftsman on PATH"
    ))
}
