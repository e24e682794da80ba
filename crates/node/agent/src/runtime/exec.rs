//! Commands in a running container. `raftsman-runtime exec` makes the process there, and ends as the process ends.
//!
//! ```text
//!  agent ── stdin ──▶ raftsman-runtime ── the same descriptors, or a terminal ──▶ the command
//!        ◀─ stdout, stderr ─┘    ▲
//!        ── line ────────────────┘   sizes of the terminal, the end of stdin; when it closes, the command is killed
//! ```
//!
//! So nothing that was begun here outlives who asked for it, even if this agent is killed.

use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout};

/// What is kept of the output of a command that nobody watches.
const OUTPUT_BYTES_MAX: usize = 10 << 10;
/// How long its streams are read on when it has ended.
const LEFT_BEHIND: Duration = Duration::from_millis(100);

/// What to run.
#[derive(Clone, Debug, Default)]
pub struct Command {
    pub args: Vec<String>,
    /// Whether there will be input.
    pub stdin: bool,
    /// It gets a terminal, whose output all comes as stdout.
    pub terminal: bool,
}

/// A command that runs; dropped, it ends.
#[derive(Debug)]
pub struct Process {
    pub stdin: Option<Stdin>,
    pub stdout: ChildStdout,
    pub stderr: ChildStderr,
    pub handle: Handle,
}

/// Its input. Dropping this is not an EOF: only [`Stdin::end`] is.
#[derive(Debug)]
pub struct Stdin {
    pipe: ChildStdin,
    line: Arc<pipe::Sender>,
}

/// Its end, and its terminal.
#[derive(Debug)]
pub struct Handle {
    child: Child,
    line: Arc<pipe::Sender>,
}

impl Process {
    /// Starts a command in the container whose start lies in `dir`; `program` is `raftsman-runtime`.
    pub fn start(program: &Path, dir: &Path, command: &Command) -> io::Result<Process> {
        let (line, other_end) = pipe::pipe()?;
        let other_end = other_end.into_blocking_fd()?;
        let number = other_end.as_raw_fd();
        let mut exec = tokio::process::Command::new(program);
        let streams = match command {
            Command { terminal: true, .. } => "terminal",
            Command { stdin: true, .. } => "input",
            _ => "pipes",
        };
        exec.arg("exec").arg(dir).arg(number.to_string()).arg(streams);
        exec.args(&command.args).env_clear().current_dir("/");
        // Never the node's `/dev/null`: root in a container could change its mode.
        exec.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // SAFETY: between fork and exec this makes one system call, without pointers.
        unsafe {
            exec.pre_exec(move || match libc::fcntl(number, libc::F_SETFD, 0) {
                -1 => Err(io::Error::last_os_error()),
                _ => Ok(()),
            });
        }
        let mut child = exec.spawn()?;
        drop(other_end);
        let line = Arc::new(line);
        Ok(Process {
            stdin: child.stdin.take().filter(|_| command.stdin).map(|pipe| Stdin { pipe, line: line.clone() }),
            stdout: child.stdout.take().expect("it is piped"),
            stderr: child.stderr.take().expect("it is piped"),
            handle: Handle { child, line },
        })
    }

    /// Waits for the end of a command that nobody watches: its exit code, and the beginning of what it wrote. `None`: it took too
    /// long, and was killed.
    pub async fn output(self, limit: Duration) -> io::Result<Option<(i32, Vec<u8>)>> {
        tokio::time::timeout(limit, self.ended()).await.ok().transpose()
    }

    async fn ended(self) -> io::Result<(i32, Vec<u8>)> {
        let Process { mut stdout, mut stderr, mut handle, .. } = self;
        let (mut output, mut errors) = (Vec::new(), Vec::new());
        let code = {
            let read = async { tokio::join!(beginning(&mut stdout, &mut output), beginning(&mut stderr, &mut errors)) };
            tokio::pin!(read);
            tokio::select! {
                _ = &mut read => handle.wait().await?,
                code = handle.wait() => {
                    // Who was left behind may keep the streams open. What the command itself wrote is there already.
                    tokio::time::timeout(LEFT_BEHIND, read).await.ok();
                    code?
                }
            }
        };
        output.append(&mut errors);
        output.truncate(OUTPUT_BYTES_MAX);
        Ok((code, output))
    }
}

impl Stdin {
    /// Fails only when the command has ended.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.pipe.write_all(bytes).await
    }

    /// Says that the input is complete. Fails only when the command has ended.
    pub async fn end(self) -> io::Result<()> {
        send_control(&self.line, "end-input\n").await
    }
}

/// Even an empty pipe refuses `try_write` until the reactor has polled it.
async fn send_control(pipe: &pipe::Sender, message: &str) -> io::Result<()> {
    loop {
        pipe.writable().await?;
        // A write of less than PIPE_BUF is atomic.
        match pipe.try_write(message.as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return written.map(drop),
        }
    }
}

impl Handle {
    /// The exit code, or 128 and the signal. Where the command could not be run, stderr says why.
    pub async fn wait(&mut self) -> io::Result<i32> {
        let status = self.child.wait().await?;
        // Without a code it was killed itself, and the command with it.
        Ok(status.code().unwrap_or(137))
    }

    /// Sets the terminal's size, unless the command has ended.
    pub async fn resize(&self, (columns, rows): (u16, u16)) {
        send_control(&self.line, &format!("{columns} {rows}\n")).await.ok();
    }
}

/// Reads to the end and keeps the beginning.
async fn beginning(from: &mut (impl AsyncRead + Unpin), kept: &mut Vec<u8>) {
    let mut bytes = [0; 4096];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        let room = OUTPUT_BYTES_MAX - kept.len();
        kept.extend_from_slice(&bytes[..length.min(room)]);
    }
}
