//! Proof that a store really syncs: a put benchmark of a store that doesn't is void.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use exit_code::Failure;
use nix::sys::signal::{Signal, kill};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::Pid;
use tokio::process::Command;

use super::rival::Rival;
use super::tool::Tool;

/// Puts that are counted, one after the other.
const PUTS: &str = "200";
/// Each put needs a sync on two members before the next one begins. Only the sum is reliable, because a slow member syncs
/// several puts at once.
const CALLS_MIN: u64 = 200;
/// The longest that strace may take to attach.
const ATTACH_MAX: Duration = Duration::from_secs(60);

/// Refuses a directory in memory, where syncing costs nothing.
pub fn refuse_memory(dir: &Path) -> Result<(), Failure> {
    let system = statfs(dir).map_err(|error| Failure::Failed(format!("{}: {error}", dir.display())))?;
    match system.filesystem_type() == TMPFS_MAGIC {
        true => Err(Failure::Usage(format!(
            "{} is in memory (tmpfs), where a sync costs nothing; choose a directory on a disk with --dir",
            dir.display()
        ))),
        false => Ok(()),
    }
}

/// Counts the sync calls of all members during 200 puts of one client; refuses a store that makes too few.
pub async fn prove(rival: &mut Rival, tool: &Tool) -> Result<u64, Failure> {
    rival.leader().await?;
    let pids: Vec<u32> = (0..rival.len()).filter_map(|member| rival.pid(member)).collect();
    let mut strace = Command::new("strace")
        .args(["-f", "-c", "-e", "trace=fsync,fdatasync,sync_file_range,msync"])
        .args(pids.iter().flat_map(|pid| ["-p".to_owned(), pid.to_string()]))
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| {
            Failure::Failed(format!(
                "cannot run strace, which is needed to count sync calls: {error}; install it (apt-get install strace)"
            ))
        })?;
    let begun = Instant::now();
    while !pids.iter().all(|pid| is_traced(*pid)) {
        if begun.elapsed() > ATTACH_MAX || !matches!(strace.try_wait(), Ok(None)) {
            return Err(Failure::failed(
                "strace cannot attach to the members; run as root or set kernel.yama.ptrace_scope=0",
            ));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tool.run_undisturbed(rival, &["put", "--total", PUTS, "--key-size", "8", "--val-size", "256"]).await?;
    if let Some(id) = strace.id() {
        kill(Pid::from_raw(id.cast_signed()), Signal::SIGINT).map_err(Failure::failed)?;
    }
    let output = strace.wait_with_output().await.map_err(Failure::failed)?;
    let calls = calls(&String::from_utf8_lossy(&output.stderr));
    if calls < CALLS_MIN {
        let kind = rival.kind;
        return Err(Failure::Failed(format!(
            "{kind:?} made only {calls} sync calls for {PUTS} puts, so its results are invalid"
        )));
    }
    Ok(calls)
}

/// Whether all threads of the process have a tracer.
fn is_traced(pid: u32) -> bool {
    let is_untraced = |thread: std::fs::DirEntry| {
        std::fs::read_to_string(thread.path().join("status")).is_ok_and(|status| status.contains("TracerPid:\t0\n"))
    };
    std::fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| !threads.flatten().any(is_untraced))
}

/// Calls in all, of strace's table `% time, seconds, usecs/call, calls, errors, syscall`.
fn calls(table: &str) -> u64 {
    let rows = table.lines().filter(|line| line.ends_with("sync"));
    rows.filter_map(|line| line.split_whitespace().nth(3)?.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted() {
        let table = "strace: Process 7 attached\n% time     seconds  usecs/call     calls    errors syscall\n------ ----\n \
                     99.99    0.196418         964       203           fdatasync\n  0.01    0.000010          10         1         1 fsync\n\
                     100.00    0.196428                   204         1 total\n";
        assert_eq!(calls(table), 204);
    }
}
