//! Runs the command of `--health-check`. It is a child process, so a hung mount delays neither the Lease nor a shutdown.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The end of the output that is searched for the last line.
const TAIL_BYTES: usize = 4096;
const LINE_BYTES: usize = 200;
/// How long the output is read after the shell has exited. A background process may keep the pipe open.
const DRAIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct HealthCheck {
    pub command: String,
    pub interval: Duration,
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// No run has had a result yet.
    Pending,
    Passed,
    Failed(String),
}

impl Verdict {
    /// The reason and the message of the Node's condition.
    pub fn describe(&self) -> (&'static str, String) {
        match self {
            Verdict::Pending => ("HealthCheckPending", "the first health check has not finished".to_owned()),
            Verdict::Passed => ("HealthCheckPassed", "health check passed".to_owned()),
            Verdict::Failed(why) => ("HealthCheckFailed", format!("health check failed: {why}")),
        }
    }
}

#[derive(Default)]
pub(super) struct Runner {
    /// The previous run, if it has timed out.
    overdue: Option<Run>,
}

impl Runner {
    /// Returns `None` for a timeout that does not follow another one.
    pub async fn check(&mut self, check: &HealthCheck) -> Option<Verdict> {
        let last = self.overdue.as_ref().and_then(|run| run.output.last_line()).map(|line| format!(": {line}"));
        let timed_out = Verdict::Failed(format!(
            "timed out twice in a row, after {:?} each{}",
            check.timeout,
            last.unwrap_or_default()
        ));
        // Processes in uninterruptible sleep survive SIGKILL, and must not pile up. Zombies have closed the pipe.
        if let Some(run) = &mut self.overdue
            && timeout(check.timeout, run.output.read()).await.is_err()
            && run.shell.try_wait().is_ok()
            && killpg(run.group, None).is_ok()
        {
            return Some(timed_out);
        }
        let was_overdue = self.overdue.take().is_some();
        let cannot = |error: io::Error| Verdict::Failed(format!("cannot run /bin/sh: {error}"));
        let mut run = match Run::start(&check.command) {
            Ok(run) => run,
            Err(error) => return Some(cannot(error)),
        };
        if let Ok(verdict) = timeout(check.timeout, run.finish()).await {
            return Some(verdict.unwrap_or_else(cannot));
        }
        tracing::warn!(timeout = ?check.timeout, "the health check timed out");
        run.kill();
        self.overdue = Some(run);
        was_overdue.then_some(timed_out)
    }
}

/// Dropping it kills its process group.
struct Run {
    shell: Child,
    group: Pid,
    /// The ID may be reused afterwards.
    is_killed: bool,
    output: Output,
}

struct Output {
    pipe: pipe::Receiver,
    tail: Vec<u8>,
}

impl Output {
    fn last_line(&self) -> Option<String> {
        String::from_utf8_lossy(&self.tail)
            .trim_end()
            .lines()
            .next_back()
            .map(|line| api::text::log_line(line, LINE_BYTES))
    }

    async fn read(&mut self) {
        while self.pipe.read_buf(&mut self.tail).await.is_ok_and(|bytes| bytes > 0) {
            self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        }
    }
}

impl Run {
    fn start(script: &str) -> io::Result<Run> {
        let (reader, writer) = io::pipe()?;
        let output = Output { pipe: pipe::Receiver::from_owned_fd(reader.into())?, tail: Vec::new() };
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).process_group(0).stdin(Stdio::null());
        let shell = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
        let group = Pid::from_raw(shell.id().expect("it has not been awaited").cast_signed());
        Ok(Run { shell, group, is_killed: false, output })
    }

    async fn finish(&mut self) -> io::Result<Verdict> {
        let status = tokio::select! {
            status = self.shell.wait() => status?,
            () = self.output.read() => self.shell.wait().await?,
        };
        if status.success() {
            return Ok(Verdict::Passed);
        }
        timeout(DRAIN, self.output.read()).await.ok();
        Ok(Verdict::Failed(self.output.last_line().unwrap_or_else(|| status.to_string())))
    }

    fn kill(&mut self) {
        if !std::mem::replace(&mut self.is_killed, true) {
            killpg(self.group, Signal::SIGKILL).ok();
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(runner: &mut Runner, command: &str, millis: u64) -> Option<Verdict> {
        let timeout = Duration::from_millis(millis);
        runner.check(&HealthCheck { command: command.to_owned(), interval: timeout, timeout }).await
    }

    #[tokio::test]
    async fn a_failure_quotes_the_last_line_of_either_stream() {
        for (command, line) in [
            ("seq 100000; echo no mount >&2; echo; exit 1", "no mount"),
            ("sleep 600 & echo left behind; false", "left behind"),
            ("exit 3", "exit status: 3"),
        ] {
            assert_eq!(run(&mut Runner::default(), command, 60_000).await, Some(Verdict::Failed(line.into())));
        }
    }

    #[tokio::test]
    async fn only_two_timeouts_in_a_row_are_a_failure() {
        let mut runner = Runner::default();
        assert_eq!(run(&mut runner, "sleep 600; true", 20).await, None);
        assert_eq!(run(&mut runner, "true", 60_000).await, Some(Verdict::Passed));
        assert_eq!(run(&mut runner, "yes", 20).await, None);
        assert!(matches!(run(&mut runner, "sleep 600", 20).await, Some(Verdict::Failed(_))));
    }

    #[tokio::test]
    async fn no_check_starts_beside_one_that_has_survived_its_timeout() {
        let mut runner = Runner { overdue: Some(Run::start("sleep 600").unwrap()) };
        assert!(matches!(run(&mut runner, "true", 200).await, Some(Verdict::Failed(_))));
    }
}
