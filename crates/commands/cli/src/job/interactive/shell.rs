//! Connects the user's terminal to that of a container, and again after each lost connection.
//!
//! Keys that are typed without a connection are discarded: they would run later, at a prompt that the user has not seen.

use std::io::{Write, stdout};
use std::time::Duration;

use api::advice::Command;
use api::meta::Object;
use exit_code::Failure;
use futures::FutureExt;
use pacing::Complaint;
use proto::batch_v1::Job;
use proto::raftsman_v1::OutputRequest;

use super::container::Container;
use super::detach_keys::{DetachKeys, Typed};
use super::stdin::Stdin;
use super::task::{self, Opened, Task};
use super::tty::{self, RawMode, notice};
use crate::job::logs::read::RETRY_AFTER;
use crate::pod_stream::{self, ATTACH, Event, Input, Output};

const PING_EVERY: Duration = Duration::from_secs(2);
/// After this silence, the connection counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long detaching waits for the last keys to be delivered.
const DETACH_MAX: Duration = Duration::from_secs(3);
/// How much of the log is shown on attaching again, and how long that may take.
const TAIL_LINES: i64 = 10;
const TAIL_BYTES_MAX: usize = 8 << 10;
const TAIL_TIMEOUT: Duration = Duration::from_secs(5);

/// What is shown of the earlier output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// All of it, for a container that has just started.
    Replay,
    Tail,
}

/// Why the terminal is no longer connected.
pub enum Left {
    Detached,
    /// The container has ended, or its Pod is being removed.
    Ended,
    Denied(Failure),
}

/// What to tell a user who has left a running Job.
pub fn how_to_return(job: &Job, index: Option<i32>) -> String {
    let attach = Command::new("raftsman job attach").arg(job.name()).option("--index", index);
    let cancel = Command::new("raftsman job cancel").arg(job.name());
    format!("Job {} was not stopped: return to it with {attach}, or stop it with {cancel}", job.name())
}

fn query(start: Start) -> Vec<(&'static str, &'static str)> {
    let replay = (start == Start::Replay).then_some("replay");
    ["stdin", "stdout", "tty"].into_iter().chain(replay).map(|flag| (flag, "true")).collect()
}

pub async fn open(task: &Task, start: Start) -> Result<Opened, task::Error> {
    task.open(ATTACH, &query(start)).await
}

/// # Errors
/// Only those of the user's terminal.
pub async fn relay(task: &Task, mut opened: Opened, start: Start) -> Result<Left, Failure> {
    let container = opened.container.clone();
    let _raw = RawMode::enter()?;
    let mut keyboard = Keyboard { stdin: Stdin::start()?, scanner: DetachKeys::default() };
    if start == Start::Tail {
        print(&tail(task, &container).await)?;
    }
    loop {
        let lost = match converse(opened, &mut keyboard).await? {
            Ok(left) => return Ok(left),
            Err(lost) => lost,
        };
        notice(&format!("{lost}; reconnecting. Keys are discarded meanwhile, and Ctrl-P Ctrl-Q detaches"));
        let returning = async {
            let outcome = reconnect(task, &container).await;
            (outcome, tail(task, &container).await)
        };
        let (outcome, tail) = tokio::select! {
            biased;
            detached = keyboard.discard() => return detached.map(|()| Left::Detached),
            returned = returning => returned,
        };
        if let Some(detached) = keyboard.discard().now_or_never() {
            return detached.map(|()| Left::Detached);
        }
        keyboard.scanner = DetachKeys::default();
        let logs = Command::new("raftsman job logs").arg(task.job.name());
        match &outcome {
            Ok(_) => notice(&format!("reconnected; the last lines follow, and {logs} has all output")),
            Err(Left::Ended) => notice(&format!("the container has stopped; {logs} has all output")),
            Err(_) => {}
        }
        print(&tail)?;
        opened = match outcome {
            Ok(opened) => opened,
            Err(left) => return Ok(left),
        };
    }
}

/// Uses one connection. The inner error says how it was lost.
async fn converse(opened: Opened, keyboard: &mut Keyboard) -> Result<Result<Left, pod_stream::Error>, Failure> {
    let Opened { mut input, mut output, .. } = opened;
    output.set_timeout(SILENCE_MAX);
    tokio::select! {
        shown = show(&mut output) => return Ok(shown?.map(|()| Left::Ended)),
        detached = keyboard.send(&mut input) => detached?,
    }
    let leave = async {
        input.leave().await;
        show(&mut output).await
    };
    tokio::time::timeout(DETACH_MAX, leave).await.ok();
    print(b"\r\n")?;
    Ok(Ok(Left::Detached))
}

async fn show(output: &mut Output) -> Result<Result<(), pod_stream::Error>, Failure> {
    loop {
        match output.event().await {
            Ok(Event::Stdout(bytes) | Event::Stderr(bytes)) => print(&bytes)?,
            Ok(Event::Ended(status)) if status.exit_code().is_some() => return Ok(Ok(())),
            Ok(Event::Ended(status)) => return Ok(Err(status.into_error())),
            Err(lost) => return Ok(Err(lost)),
        }
    }
}

fn print(bytes: &[u8]) -> Result<(), Failure> {
    stdout().write_all(bytes).and_then(|()| stdout().flush()).map_err(Failure::stdout)
}

/// Tries without a time limit, because a laptop may be offline for hours.
async fn reconnect(task: &Task, container: &Container) -> Result<Opened, Left> {
    let mut complaint = Complaint::default();
    loop {
        match try_reconnect(task, container).await {
            Ok(Some(opened)) => return Ok(opened),
            Ok(None) => return Err(Left::Ended),
            Err(denied @ Failure::Denied(_)) => return Err(Left::Denied(denied)),
            Err(failure) if complaint.is_new(&failure) => notice(&format!("still reconnecting: {failure}")),
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// `None`: this run of the container is over.
async fn try_reconnect(task: &Task, container: &Container) -> Result<Option<Opened>, Failure> {
    if container.fate(&task.session).await?.is_some() {
        return Ok(None);
    }
    let opened = task.open_in(container, ATTACH, &query(Start::Tail)).await?;
    // The request names no run, so it may have reached a restarted container.
    Ok(container.fate(&task.session).await?.is_none().then_some(opened))
}

/// The end of the log, with the prompt. It is empty if it cannot be read, because the shell works without it.
async fn tail(task: &Task, container: &Container) -> Vec<u8> {
    let request = OutputRequest {
        namespace: container.pod().namespace().to_owned(),
        pod: container.pod().name().to_owned(),
        container: task.container_name.clone(),
        run: u32::try_from(container.restarts()).ok(),
        tail_lines: Some(TAIL_LINES),
        separate_streams: true,
        ..OutputRequest::default()
    };
    let read = async {
        let mut log = task.session.client.read_output(request).await.ok()?;
        let mut tail = Vec::new();
        while let Some(chunk) = log.next().await.ok()? {
            tail.extend(chunk.data);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES_MAX));
        }
        Some(tail)
    };
    tokio::time::timeout(TAIL_TIMEOUT, read).await.ok().flatten().unwrap_or_default()
}

struct Keyboard {
    stdin: Stdin,
    scanner: DetachKeys,
}

impl Keyboard {
    async fn next(&mut self) -> Result<Typed, Failure> {
        let typed = self.stdin.next().await.ok().flatten().ok_or_else(tty::closed)?;
        Ok(self.scanner.scan(&typed))
    }

    /// Sends keys, window sizes and pings until the user detaches.
    async fn send(&mut self, input: &mut Input) -> Result<(), Failure> {
        let mut resizes = tty::resizes()?;
        let mut pings = tokio::time::interval(PING_EVERY);
        pings.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        input.resize(tty::size()).await;
        loop {
            tokio::select! {
                _ = resizes.recv() => input.resize(tty::size()).await,
                _ = pings.tick() => input.ping().await,
                typed = self.next() => {
                    let Typed { keys, detaches } = typed?;
                    input.write(&keys).await;
                    if detaches {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Returns when the user detaches.
    async fn discard(&mut self) -> Result<(), Failure> {
        while !self.next().await?.detaches {}
        Ok(())
    }
}
