//! The flags that connect the command's stdin, stdout and stderr.

use std::io::{IsTerminal, stdin};
use std::os::fd::AsFd;

use exit_code::Failure;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::{SFlag, fstat};
use serde_json::{Value, json};

use crate::job::interactive::tty;
use crate::workload::delivery::report;
use crate::workload::heading;

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct StreamArgs {
    /// Pass piped input to the command. This also separates its stdout and stderr
    #[arg(short = 'i', long, alias = "interactive", help_heading = heading::STREAMS)]
    stdin: bool,
    /// With -i: connect the command to your terminal, as for a shell. With --detach, `job attach` connects it later
    #[arg(short, long, requires = "stdin", conflicts_with_all = ["retries", "requeue", "max_memory", "separate_streams"])]
    #[arg(conflicts_with_all = ["array", "each", "each-line", "each-row"], help_heading = heading::STREAMS)]
    tty: bool,
    /// Print the command's stderr on stderr, and its stdout unchanged [default: both on stdout, line by line]
    #[arg(long, conflicts_with = "detach", help_heading = heading::STREAMS)]
    separate_streams: bool,
}

/// How the command's output is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Streams {
    #[default]
    Merged,
    Separate,
    Terminal,
}

impl StreamArgs {
    pub fn uploads_stdin(self) -> bool {
        self.stdin && !self.tty
    }

    pub fn mode(self) -> Streams {
        match (self.tty, self.stdin || self.separate_streams) {
            (true, _) => Streams::Terminal,
            (false, true) => Streams::Separate,
            (false, false) => Streams::Merged,
        }
    }

    /// Completes the `spec` of the Job.
    pub fn apply(self, mut spec: Value) -> Value {
        if self.tty {
            // Without `stdinOnce`, so that the shell outlives a connection.
            for field in ["stdin", "tty"] {
                spec["template"]["spec"]["containers"][0][field] = json!(true);
            }
        }
        spec
    }

    /// Refuses what could only fail after the command has started.
    pub fn check(self, is_detached: bool) -> Result<(), Failure> {
        if self.tty && !is_detached {
            tty::require()?;
        }
        if self.uploads_stdin() && stdin().is_terminal() {
            return Err(Failure::Usage("-i reads a pipe or a file; to type into the command, use -it".to_owned()));
        }
        Ok(())
    }

    pub fn warn_of_ignored_input(self) {
        if !self.stdin && may_have_input() {
            report("Warning", "stdin is not passed to the command; add -i to pass it, or </dev/null to ignore it");
        }
    }
}

/// Whether stdin is a pipe or a file, and not known to be empty. It reads nothing, because a shell loop may own the input.
fn may_have_input() -> bool {
    let stdin = stdin();
    let Ok(stat) = fstat(&stdin) else { return false };
    match SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT {
        SFlag::S_IFREG => stat.st_size > 0,
        SFlag::S_IFIFO => {
            let mut polled = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
            poll(&mut polled, PollTimeout::ZERO).is_ok() && polled[0].revents() != Some(PollFlags::POLLHUP)
        }
        _ => false,
    }
}
