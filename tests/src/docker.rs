//! A Docker engine for one test, started by `scripts/dockerd.sh`. It ends with the thread that started it.
//!
//! The host's engine is never used. In a CI job's container, that engine's ports and paths belong to another system.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::patience::eventually;
use crate::peers::cache;
use crate::prerequisites::{require_program, require_root};
use crate::process::{Ran, top};
use crate::turn::{HEAVY, Turn};

/// How long a dockerd may take to start or stop.
const DAEMON_WITHIN: Duration = Duration::from_secs(90);

/// A running engine.
pub struct Docker {
    daemon: Child,
    directory: TempDir,
    _turn: Arc<Turn>,
}

/// Returns the thread to its previous network namespace when dropped.
pub struct NetworkGuard {
    previous: File,
}

impl Docker {
    /// Starts an engine. Needs root.
    pub fn get() -> Docker {
        require_root();
        require_program("dockerd");
        require_program("docker");
        let turn = HEAVY.take();
        // The cache may be on overlayfs, which cannot hold the engine's layers.
        let directory = tempfile::tempdir().expect("a writable temporary directory");
        let log = File::create(directory.path().join("log")).expect("a writable temporary directory");
        let mut command = Command::new(top().join("scripts/dockerd.sh"));
        command.arg(directory.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).process_group(0);
        // SAFETY: one system call that may be made between fork and exec.
        unsafe {
            command.pre_exec(|| match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) {
                0 => Ok(()),
                _ => Err(std::io::Error::last_os_error()),
            });
        }
        let daemon = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let mut docker = Docker { daemon, directory, _turn: turn };
        eventually(DAEMON_WITHIN, || {
            if let Some(ended) = docker.daemon.try_wait().expect("a child can be waited for") {
                panic!("dockerd ended with {ended}:\n{}", docker.log());
            }
            let listed = docker.run(&["ps"]);
            if listed.code == Some(0) { Ok(()) } else { Err(format!("{listed}\n{}", docker.log())) }
        });
        docker
    }

    /// `docker ARGS`, of this docker.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command.args(args);
        self.point(&mut command);
        command
    }

    /// `docker ARGS` to its end.
    pub fn run(&self, args: &[&str]) -> Ran {
        Ran::run(&mut self.command(args))
    }

    /// Compose, for this engine.
    pub fn compose(&self) -> Command {
        let mut command = Command::new(top().join("scripts/compose.sh"));
        self.point(&mut command);
        command
    }

    /// Makes a program use this engine, and the Compose in the cache even if it has another home directory.
    pub fn point(&self, command: &mut Command) {
        command.env("DOCKER_HOST", format!("unix://{}/docker.sock", self.directory.path().display()));
        command.env_remove("DOCKER_CONTEXT").env_remove("DOCKER_TLS_VERIFY");
        command.env("DOCKER_CONFIG", self.directory.path().join("client")).env("RAFTSMAN_CACHE", cache());
    }

    /// Moves this thread and its future children into the engine's network namespace. They then reach the containers and
    /// their published ports, and nothing else.
    pub fn enter_network(&self) -> NetworkGuard {
        let previous = File::open("/proc/thread-self/ns/net").expect("/proc is mounted");
        set_network(&File::open(format!("/proc/{}/ns/net", self.daemon.id())).expect("dockerd is running"));
        NetworkGuard { previous }
    }

    /// The end of what dockerd has said.
    fn log(&self) -> String {
        let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

fn set_network(namespace: &File) {
    // SAFETY: setns(2) takes an open descriptor, and changes only this thread.
    let result = unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) };
    assert_eq!(result, 0, "setns: {}", std::io::Error::last_os_error());
}

impl Drop for NetworkGuard {
    fn drop(&mut self) {
        set_network(&self.previous);
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        if !matches!(self.daemon.try_wait(), Ok(None)) {
            return;
        }
        // SAFETY: kill(2) takes plain numbers; the child is ours and not yet waited for.
        unsafe { libc::kill(self.daemon.id() as i32, libc::SIGTERM) };
        let begun = Instant::now();
        while begun.elapsed() < DAEMON_WITHIN {
            if !matches!(self.daemon.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        eprintln!("dockerd did not stop:\n{}", self.log());
        let killed = self.daemon.kill().and_then(|()| self.daemon.wait());
        eprintln!("so it was killed: {killed:?}");
    }
}
