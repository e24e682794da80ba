//! Runs file operations on persistent volumes in a child process, `raftsman volume-helper`.
//!
//! A system call on a hung NFS or FUSE mount can be uninterruptible. A thread in that state would keep the agent from exiting,
//! and with it the lock on the data directory. A child process holds nothing that the next agent needs.
//!
//! The request is one line of JSON on the child's stdin, and the response is its stdout. The child kills itself when its stdin
//! is closed, so every operation must be safe to interrupt and to repeat.

use std::io::{self, Write};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::process::{ExitCode, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Pid, setpgid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::task::JoinHandle;

use super::driver::directory::{self, Directory};
use super::driver::{self, Error, MountRequest};
use super::sub_path;

/// The first argument that makes the `raftsman` executable act as the helper.
pub const COMMAND: &str = "volume-helper";

/// How long a caller that has other duties waits for a response.
pub const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Returns [`driver::Mounted`].
    Mount(MountRequest),
    Unmount(PathBuf),
    PrepareSubPath {
        volume: PathBuf,
        inside: String,
        may_create: bool,
    },
    CheckDeletion(Directory),
    Delete(Directory),
    /// Returns the [`directory::Marker`] of every volume in a root.
    List(PathBuf),
    /// Returns the [`driver::Disk`] of a root.
    Inspect(PathBuf),
    /// Returns the result of [`driver::measure`].
    Measure {
        volume: PathBuf,
        device: u64,
    },
}

/// A request in progress. Dropping it kills the helper.
pub struct Call<T> {
    output: JoinHandle<io::Result<Output>>,
    response: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Call<T> {
    pub fn start(request: &Request) -> Call<T> {
        let line = serde_json::to_string(request).map(|line| line + "\n");
        let output = threads::spawn(async move {
            // This path still works after an upgrade has replaced the file.
            let mut command = Command::new("/proc/self/exe");
            command.arg0("raftsman").arg(COMMAND).current_dir("/");
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
            let mut stdin = child.stdin.take().expect("stdin is piped");
            stdin.write_all(line?.as_bytes()).await?;
            child.wait_with_output().await
        });
        Call { output, response: PhantomData }
    }

    /// Waits for the response. Cancel-safe; must not be called again after it has returned.
    pub async fn response(&mut self) -> Result<T, Error> {
        let output = (&mut self.output).await.map_err(io::Error::other).flatten().map_err(Error::Helper)?;
        let response: Result<T, String> = serde_json::from_slice(&output.stdout)
            .map_err(|_| Error::Helper(io::Error::other(format!("no response ({})", output.status))))?;
        response.map_err(Error::Reported)
    }

    /// Like [`Call::response`], but returns `None` if the helper is still busy after `timeout`.
    pub async fn within(&mut self, timeout: Duration) -> Option<Result<T, Error>> {
        tokio::time::timeout(timeout, self.response()).await.ok()
    }
}

impl<T> Drop for Call<T> {
    fn drop(&mut self) {
        self.output.abort();
    }
}

/// The helper's `main`.
pub fn run_helper() -> ExitCode {
    let mut line = String::new();
    let request = io::stdin().read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
    let Some(request) = request else {
        eprintln!("raftsman {COMMAND} is started by the agent; see raftsman agent --help");
        return ExitCode::from(2);
    };
    // The group includes mount.nfs.
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    threads::start("agent-watch", || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = killpg(Pid::this(), Signal::SIGKILL);
    })
    .expect("a new process can start a thread");
    // Other Pods may use a directory as soon as it exists, so it has to be created with its final mode.
    umask(if matches!(request, Request::PrepareSubPath { .. }) {
        Mode::empty()
    } else {
        Mode::S_IWGRP | Mode::S_IWOTH
    });
    let response = execute(request).map_err(|error| error.to_string());
    let mut stdout = io::stdout();
    match serde_json::to_writer(&mut stdout, &response).map_err(io::Error::from).and_then(|()| stdout.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn execute(request: Request) -> Result<Value, Error> {
    fn json(response: impl Serialize) -> Result<Value, Error> {
        serde_json::to_value(response).map_err(|error| Error::Helper(error.into()))
    }
    match request {
        Request::Mount(request) => driver::mount(&request).and_then(json),
        Request::Unmount(mount_point) => driver::unmount(&mount_point).and_then(json),
        Request::PrepareSubPath { volume, inside, may_create } => {
            sub_path::prepare(&volume, &inside, may_create).map_err(Error::from).and_then(json)
        }
        Request::CheckDeletion(directory) => directory.check_deletion().and_then(json),
        Request::Delete(directory) => directory.delete().and_then(json),
        Request::List(root) => directory::list(&root).and_then(json),
        Request::Inspect(root) => driver::inspect(&root).and_then(json),
        Request::Measure { volume, device } => driver::measure(&volume, device).and_then(json),
    }
}
