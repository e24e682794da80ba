//! `kubectl exec` and `attach`: a program in a container, and what it reads and writes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use container_log::lines::Selection;
use container_log::read::{Reader, Request};
use proto::meta_v1::{Status, StatusCause, StatusDetails};
use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::{AttachRequest, ExecRequest};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio_util::sync::CancellationToken;

use super::errors::{failure, internal};
use super::session::{Inlet, Outlet};
use crate::runtime::Runtime;
use crate::runtime::exec::{Command, Process};

const PIECE_BYTES: usize = 32 << 10;
/// How long the streams of a command may stand still that has ended: another process may have inherited them.
const DRAIN: Duration = Duration::from_secs(2);

/// Runs a command. A code other than 0 is told as Kubernetes tells it.
pub async fn exec(request: ExecRequest, runtime: &dyn Runtime, outlet: &Outlet, inlet: Inlet) -> Result<(), Status> {
    let ExecRequest { pod_uid, container, command, stdin, terminal, .. } = request;
    let command = Command { args: command, stdin, terminal };
    let failed = |error| internal(format!("error executing command in container: {error}"));
    let process = runtime.exec(&pod_uid, &container, &command).await.map_err(failed)?;
    let process = process.ok_or_else(|| not_found(&container))?;
    inlet.begin().await;
    match carry(process, outlet, inlet).await {
        Ok(Exit { code: 0, is_output_open: false }) => Ok(()),
        Ok(exit) => Err(exit.status()),
        Err(error) => Err(internal(format!("error executing command in container: {error}"))),
    }
}

async fn carry(process: Process, outlet: &Outlet, mut inlet: Inlet) -> std::io::Result<Exit> {
    let Process { stdin, stdout, stderr, mut handle } = process;
    let exited = CancellationToken::new();
    let mut sizes = inlet.sizes.clone();
    let input = async {
        // A command that has ended needs no input, and its exit code is still reported.
        if let Some(mut stdin) = stdin {
            while let Some(piece) = inlet.next().await {
                stdin.write(&piece).await.ok();
            }
            stdin.end().await.ok();
        }
        std::future::pending().await
    };
    let ended = async {
        let code = loop {
            tokio::select! {
                code = handle.wait() => break code,
                Ok(()) = sizes.changed() => {}
            }
            let size = *sizes.borrow_and_update();
            handle.resize(size).await;
        };
        exited.cancel();
        code
    };
    let outputs = async {
        let (code, is_stdout_open, is_stderr_open) = tokio::join!(
            ended,
            copy(stdout, Answer::Output, outlet, &exited),
            copy(stderr, Answer::Errors, outlet, &exited),
        );
        Ok(Exit { code: code?, is_output_open: is_stdout_open || is_stderr_open })
    };
    tokio::select! {
        exit = outputs => exit,
        never = input => never,
    }
}

/// Returns whether the stream was given up while it was still open.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    piece: fn(Vec<u8>) -> Answer,
    outlet: &Outlet,
    exited: &CancellationToken,
) -> bool {
    loop {
        let mut bytes = Vec::with_capacity(PIECE_BYTES);
        let late = async {
            exited.cancelled().await;
            tokio::time::sleep(DRAIN).await;
        };
        let read = tokio::select! {
            // Both are ready if this process was stalled, and the output must win.
            biased;
            read = from.read_buf(&mut bytes) => read,
            () = late => return true,
        };
        if !matches!(read, Ok(1..)) || !outlet.send(piece(bytes)).await {
            return false;
        }
    }
}

/// Goes along with the first process of a container until it ends.
pub async fn attach(
    request: AttachRequest,
    runtime: &dyn Runtime,
    outlet: &Outlet,
    inlet: Inlet,
) -> Result<(), Status> {
    let dir = runtime.running(&request.pod_uid, &request.container);
    let dir = dir.ok_or_else(|| not_found(&request.container))?;
    let failed = |error| internal(format!("cannot read the output of container {:?}: {error}", request.container));
    let open = |stream| follow(dir.clone(), stream, request.replay);
    let (mut stdout, mut stderr) = (open("stdout").map_err(failed)?, open("stderr").map_err(failed)?);
    inlet.begin().await;
    let outputs = async {
        tokio::join!(hand_on(&mut stdout, Answer::Output, outlet), hand_on(&mut stderr, Answer::Errors, outlet))
    };
    let (stdout, stderr) = tokio::select! {
        ended = outputs => ended,
        never = type_in(&dir, request.stdin, request.ends_input, inlet) => never,
    };
    stdout.and(stderr).map_err(failed)
}

/// Ends a container's stdin when it is dropped.
struct LastInput<'a>(&'a Path);

impl Drop for LastInput<'_> {
    fn drop(&mut self) {
        if let Err(error) = shim::control::send_end_of_input(self.0) {
            tracing::warn!(dir = %self.0.display(), %error, "cannot close the stdin of a container");
        }
    }
}

/// Writes the input to the container, if it takes any, and tells the sizes of the client's terminal. Never returns.
///
/// A cancelled session leaves stdin open even with `ends_input`, because the container would take its input for complete.
/// A terminal's is closed all the same, so that its shell exits.
async fn type_in<T>(dir: &Path, stdin: bool, ends_input: bool, mut inlet: Inlet) -> T {
    // Whoever runs without a stdin or a terminal has no such FIFO.
    let open = |name| pipe::OpenOptions::new().open_sender(dir.join(name)).ok();
    let (mut keys, mut screen) = (open("stdin").filter(|_| stdin), open("size"));
    let last = || ends_input.then(|| LastInput(dir));
    let on_cancel = screen.as_ref().and_then(|_| last());
    let mut sizes = inlet.sizes.clone();
    let resize = async {
        while let (Ok(()), Some(screen)) = (sizes.changed().await, &mut screen) {
            let (columns, rows) = *sizes.borrow_and_update();
            screen.write_all(format!("{columns} {rows}\n").as_bytes()).await.ok();
        }
    };
    let write = async {
        while let Some(piece) = inlet.next().await {
            if let Some(keys) = &mut keys {
                keys.write_all(&piece).await.ok();
            }
        }
        drop((keys, on_cancel.or_else(last)));
    };
    tokio::join!(resize, write);
    std::future::pending().await
}

/// What the container writes from now on, or with `replay` from its start.
fn follow(dir: PathBuf, stream: &'static str, replay: bool) -> std::io::Result<Reader> {
    let selection = Selection { stream: Some(stream), ..Selection::default() };
    Reader::open(dir, Request { selection, tail: (!replay).then_some(0), follow: true })
}

async fn hand_on(reader: &mut Reader, piece: fn(Vec<u8>) -> Answer, outlet: &Outlet) -> std::io::Result<()> {
    while let Some(bytes) = reader.next().await? {
        if !outlet.send(piece(bytes)).await {
            break;
        }
    }
    Ok(())
}

fn not_found(container: &str) -> Status {
    internal(format!("container not found ({container:?})"))
}

struct Exit {
    code: i32,
    is_output_open: bool,
}

impl Exit {
    /// kubectl ends with this code. Clients expect it as the first cause, and ignore the others.
    fn status(self) -> Status {
        let Exit { code, is_output_open } = self;
        let cause =
            |reason: &str, message| StatusCause { reason: reason.to_owned(), message, ..StatusCause::default() };
        let mut causes = Vec::from_iter((code != 0).then(|| cause("ExitCode", code.to_string())));
        causes.extend(is_output_open.then(|| cause(api::status::OUTPUT_STILL_OPEN, String::new())));
        let details = Some(StatusDetails { causes, ..StatusDetails::default() });
        if code == 0 {
            return Status { status: "Success".to_owned(), details, ..Status::default() };
        }
        let message = format!("command terminated with non-zero exit code: exit status {code}");
        Status { details, ..failure(0, "NonZeroExitCode", message) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::{Semaphore, mpsc};

    use super::*;

    #[tokio::test]
    async fn a_size_that_arrives_before_the_fifo_is_open_reaches_the_terminal() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("size");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let mut terminal = pipe::OpenOptions::new().read_write(true).open_receiver(fifo).unwrap();
        let outlet = Outlet { id: 1, room: Arc::new(Semaphore::new(1)), sender: mpsc::channel(1).0 };
        let (feed, inlet) = super::super::session::input(outlet);
        feed.resize((150, 33));
        let mut line = [0; 7];
        tokio::select! {
            () = type_in(dir.path(), false, false, inlet) => {}
            _ = tokio::time::timeout(Duration::from_secs(30), terminal.read_exact(&mut line)) => {}
        }
        assert_eq!(&line, b"150 33\n");
    }
}
