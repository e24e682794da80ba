//! Stops the programs behind a shell. The first process leads a session, which all that it starts inherit.
//!
//! ```text
//!  sh -c 'setup && train | tee log && publish'    1. gets the signal and dies, so `publish` never starts
//!  ├─ train                                       2. gets it, because its parent is gone, and saves
//!  │  └─ worker                                      gets it only if it outlives `train`
//!  └─ tee log                                        gets it only if it outlives its input
//! ```
//!
//! A signal to the whole process group would kill the worker and `tee`, which `train` needs in order to save.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::reaper;

/// These processes are not children of the shim, so it polls for their end.
const SCAN_INTERVAL_NS: u64 = 100_000_000;
const SHELLS: [&str; 7] = ["ash", "bash", "busybox", "dash", "ksh", "sh", "zsh"];

/// A session that is being stopped.
pub struct Session {
    id: i32,
    signal: i32,
    signaled: BTreeSet<i32>,
    /// Those that read the output of another member at the last scan. They get one more interval to finish.
    readers: BTreeSet<i32>,
    /// The next scan, on the boot clock.
    pub due_ns: u64,
}

impl Session {
    /// Signals the first process, which must not have been reaped.
    pub fn stop(first_pid: i32, signal: i32) -> Session {
        let mut session =
            Session { id: first_pid, signal, signaled: BTreeSet::new(), readers: BTreeSet::new(), due_ns: 0 };
        session.send(first_pid, &session.members());
        session
    }

    /// Passes the signal on, or kills all members. Call it once the first process has ended.
    pub fn has_ended(&mut self, is_grace_over: bool, now_ns: u64) -> bool {
        if now_ns < self.due_ns {
            return false;
        }
        self.due_ns = now_ns + SCAN_INTERVAL_NS;
        let (members, readers) = (self.members(), std::mem::take(&mut self.readers));
        let pids: BTreeSet<i32> = members.iter().map(|member| member.pid).collect();
        let outputs: BTreeSet<&PathBuf> = members.iter().flat_map(|member| &member.outputs).collect();
        for member in &members {
            if is_grace_over {
                reaper::signal(member.pid, libc::SIGKILL);
            } else if !member.has_handler && member.input.as_ref().is_some_and(|pipe| outputs.contains(pipe)) {
                self.readers.insert(member.pid);
            } else if !pids.contains(&member.parent) && !readers.contains(&member.pid) {
                self.send(member.pid, &members);
            }
        }
        members.is_empty()
    }

    /// A shell with a trap survives the signal, and runs the trap only after its foreground command. So that command gets the
    /// signal too if it has a handler. Background commands are left to the trap.
    fn send(&mut self, pid: i32, members: &[Member]) {
        let mut next = vec![pid];
        while let Some(pid) = next.pop() {
            if !self.signaled.insert(pid) {
                continue;
            }
            if members.iter().any(|it| it.pid == pid && it.has_handler) && is_shell(pid) {
                let commands = members.iter().filter(|it| it.parent == pid && it.has_handler && !it.is_background);
                next.extend(commands.map(|command| command.pid));
            }
            reaper::signal(pid, self.signal);
            // A stopped process cannot handle the signal.
            reaper::signal(pid, libc::SIGCONT);
        }
    }

    /// The kernel does not reuse the ID of a session that has members.
    fn members(&self) -> Vec<Member> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        // SAFETY: no pointers.
        let own = pids.filter(|pid| unsafe { libc::getsid(*pid) } == self.id);
        own.filter_map(|pid| Member::read(pid, self.signal)).collect()
    }
}

struct Member {
    pid: i32,
    parent: i32,
    /// For the stop signal.
    has_handler: bool,
    is_background: bool,
    /// Its stdin, if that is a pipe.
    input: Option<PathBuf>,
    /// Likewise its stdout and stderr.
    outputs: Vec<PathBuf>,
}

impl Member {
    /// `None` if it has ended.
    fn read(pid: i32, signal: i32) -> Option<Member> {
        let status = fs::read(format!("/proc/{pid}/status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        // A process whose main thread has exited looks like a zombie too.
        if field("State:")?.starts_with('Z') && field("Threads:")? == "1" {
            return None;
        }
        let has = |set: &str, signal: i32| {
            let mask = u64::from_str_radix(field(set)?, 16).ok()?;
            Some(mask.checked_shr(u32::try_from(signal - 1).ok()?)? & 1 == 1)
        };
        let pipe = |fd: i32| {
            fs::read_link(format!("/proc/{pid}/fd/{fd}")).ok().filter(|it| it.to_string_lossy().starts_with("pipe:"))
        };
        Some(Member {
            pid,
            parent: field("PPid:")?.parse().ok()?,
            has_handler: has("SigCgt:", signal)?,
            // POSIX shells start `command &` with SIGQUIT ignored. Bash also ignores it itself, but not SIGINT.
            is_background: has("SigIgn:", libc::SIGQUIT)? && (has("SigIgn:", libc::SIGINT)? || !is_shell(pid)),
            input: pipe(0),
            outputs: [1, 2].into_iter().filter_map(pipe).collect(),
        })
    }
}

fn is_shell(pid: i32) -> bool {
    fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|path| SHELLS.iter().any(|shell| path.ends_with(shell)))
}
