//! Runs a plan in a child process, so that no run sees what an earlier one has left in the product's global state.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::checkers::Violation;
use crate::plan::Plan;
use crate::run::Report;

/// A run that uses more CPU time than this is in an endless loop.
const CPU_SECONDS_MAX: libc::rlim_t = 120;

/// A crash of the child is a violation.
pub fn execute(plan: &Plan, with_timeline: bool) -> io::Result<Report> {
    // Agents sync their files, which costs nothing in memory.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("execute").arg(directory.path()).args(with_timeline.then_some("--timeline"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // SAFETY: `setrlimit` is async-signal-safe.
    unsafe {
        command.pre_exec(|| {
            libc::setrlimit(libc::RLIMIT_CPU, &libc::rlimit { rlim_cur: CPU_SECONDS_MAX, rlim_max: CPU_SECONDS_MAX });
            Ok(())
        });
    }
    let mut child = command.spawn()?;
    child.stdin.take().expect("it is piped").write_all(&serde_json::to_vec(plan)?)?;
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let message = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
        return Ok(Report { violations: vec![Violation::new("crash", Duration::ZERO, message)], ..Report::default() });
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
