//! `pods/exec` and `pods/attach`: the streams of a program in a container.
//!
//! ```text
//!  client ──▶ receive ──▶ buffer ──▶ deliver ──▶ agent      the buffer is delivered also after a disconnect
//!  client ◀──────────── send_output ◀─────────── agent      output is discarded then, see `abandoned.rs`
//! ```

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::agents::{Answer, Input, Session};
use apiserver_core::auth::Permit;
use axum::response::Response;
use futures::StreamExt;
use futures::future::{BoxFuture, maybe_done};
use proto::raftsman_v1::{AttachRequest, ExecRequest};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::super::Call;
use super::super::query::Query;
use super::abandoned::{self, DISCARD_MAX, GRACE, Killed, RUN_MAX, Recorder};
use super::streams::{self, Reader, SIZE, STATUS, STDERR, STDIN, STDOUT, Sent, StreamEnd, Writer};
use super::upgrade::{MESSAGE_MAX, NO_PROTOCOL, Protocols, Upgrade};
use super::wire::{End, Wire};

/// Since v4 the exit status is a Status. Since v5 a WebSocket client can end stdin.
const WITH_STATUS: [&str; 3] = ["v5.channel.k8s.io", "v4.channel.k8s.io", "v4.base64.channel.k8s.io"];
const PROTOCOLS: Protocols = Protocols::Only {
    websocket: &[
        WITH_STATUS[0],
        WITH_STATUS[1],
        WITH_STATUS[2],
        "channel.k8s.io",
        "base64.channel.k8s.io",
        NO_PROTOCOL,
    ],
    spdy: &[WITH_STATUS[0], WITH_STATUS[1]],
};

/// How much stdin is read ahead of a slow command. What is still in the client's socket when it closes may be lost.
const READ_AHEAD: usize = 16 << 20;
const PIECE_BYTES: usize = 64 << 10;
/// How long the reply to a Close frame waits for the command, so that an uploaded file is complete when the client's `close()`
/// returns. Python's client waits 3 seconds for that reply.
const CLOSE_DELAY: Duration = Duration::from_secs(2);

pub async fn exec(mut call: Call, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = Wanted::parse(&call.query)?;
    let command = call.query.all("command");
    if command.is_empty() {
        return Err(status::bad_request("you must specify at least one command for the container"));
    }
    let container = call.query.get("container").to_string();
    let request =
        ExecRequest { container, command, stdin: wanted.stdin, terminal: wanted.terminal, ..Default::default() };
    let upgrade = Upgrade::session(&mut call, PROTOCOLS)?;
    let session = call.registry().exec(&call.ctx, permit, request).await?;
    let recorder = Recorder::new(call.face.registry.clone(), &call.ctx, permit.target());
    Ok(serve(upgrade, wanted, session, Mode::Exec(Box::new(recorder))))
}

pub async fn attach(mut call: Call, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = Wanted::parse(&call.query)?;
    let container = call.query.get("container").to_string();
    let request =
        AttachRequest { container, stdin: wanted.stdin, replay: call.query.flag("replay"), ..Default::default() };
    let upgrade = Upgrade::session(&mut call, PROTOCOLS)?;
    let (session, ends_stdin) = call.registry().attach(&call.ctx, permit, request).await?;
    let recorder = ends_stdin.then(|| Recorder::new(call.face.registry.clone(), &call.ctx, permit.target()));
    Ok(serve(upgrade, wanted, session, recorder.map_or(Mode::Attach, |recorder| Mode::AttachOnce(Box::new(recorder)))))
}

enum Mode {
    /// The end of the session kills the command.
    Exec(Box<Recorder>),
    /// The container runs on without the session.
    Attach,
    /// The same, but the end of the input closes the container's stdin (`stdinOnce`).
    AttachOnce(Box<Recorder>),
}

/// The streams that the client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wanted {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    terminal: bool,
}

impl Wanted {
    fn parse(query: &Query) -> Result<Wanted, StatusError> {
        let terminal = query.flag("tty");
        // A terminal has one output only.
        let stderr = query.flag("stderr") && !terminal;
        let wanted = Wanted { stdin: query.flag("stdin"), stdout: query.flag("stdout"), stderr, terminal };
        match wanted.stdin || wanted.stdout || wanted.stderr {
            true => Ok(wanted),
            false => Err(status::bad_request("you must specify at least 1 of stdin, stdout, stderr")),
        }
    }

    /// The streams that a client of SPDY opens.
    fn streams(self) -> Vec<u8> {
        let streams =
            [(true, STATUS), (self.stdin, STDIN), (self.stdout, STDOUT), (self.stderr, STDERR), (self.terminal, SIZE)];
        streams.into_iter().filter(|(wanted, _)| *wanted).map(|(_, stream)| stream).collect()
    }
}

fn serve(mut upgrade: Upgrade, wanted: Wanted, session: Session, mode: Mode) -> Response {
    let (is_spdy, has_status) = (upgrade.is_bare(), WITH_STATUS.contains(&upgrade.protocol()));
    let framing = upgrade.channel_framing();
    let interrupted = upgrade.interruption();
    upgrade.accept(framing, move |mut wire| async move {
        let streams = if is_spdy {
            streams::opened(&wanted.streams(), &mut wire.incoming, &wire.out).await
        } else {
            Some((Reader::Channels, Writer::Channels { has_status }))
        };
        let Some((reader, writer)) = streams else { return wire.close().await };
        let streams = Streams { wanted, mode, writer, input: session.input, is_complete: AtomicBool::new(false) };
        match (streams.run(wire, reader, session.answer, interrupted).await, streams.mode) {
            (Some(killed), Mode::Exec(recorder)) => recorder.record(killed).await,
            (Some(Killed::Input), Mode::AttachOnce(recorder)) => recorder.record_open_stdin().await,
            _ => {}
        }
    })
}

fn malformed() -> StatusError {
    status::bad_request(format!("received a malformed frame, or a message of more than {} MiB", MESSAGE_MAX >> 20))
}

struct Streams {
    wanted: Wanted,
    mode: Mode,
    writer: Writer,
    input: Input,
    /// Whether the client has ended stdin itself. It is set before the buffer is closed.
    is_complete: AtomicBool,
}

impl Streams {
    /// Runs the session to its end, which may come after the client's. Dropping `output` ends it on the agent.
    async fn run(
        &self,
        mut wire: Wire,
        reader: Reader,
        output: Answer,
        interrupted: BoxFuture<'_, StatusError>,
    ) -> Option<Killed> {
        let (stdin, buffered) = tokio::io::duplex(READ_AHEAD);
        let (client_ends, client_ended) = oneshot::channel();
        let (out, disconnected) = (wire.out.clone(), wire.disconnected());
        let mut running = Box::pin(maybe_done(async move {
            let overdue = async {
                disconnected.cancelled().await;
                tokio::time::sleep(RUN_MAX).await;
            };
            let killed = tokio::select! {
                killed = self.send_output(output, &out, &disconnected) => killed,
                killed = self.deliver(buffered, client_ended) => killed,
                () = overdue => Some(Killed::Time(RUN_MAX)),
            };
            if killed == Some(Killed::Input) {
                // A client that has only reset stdin is still there.
                self.send_exit(Err(status::bad_request("stdin was reset before its end")), &out, &disconnected).await;
            }
            killed
        }));
        let end = tokio::select! {
            biased;
            error = interrupted => Err(error),
            () = &mut running => Ok(None),
            end = self.receive(reader, &mut wire, stdin) => match end {
                End::Invalid => Err(malformed()),
                end => Ok(Some(end)),
            },
        };
        let end = match end {
            Ok(end) => end,
            Err(error) => {
                // The input is cut short, and the command must not take that for its end.
                drop(running);
                for frame in self.writer.exit(Err(error)) {
                    wire.out.send(frame).await.ok();
                }
                wire.close().await;
                let stays_open = matches!(self.mode, Mode::AttachOnce(_)) && !self.wanted.terminal;
                return (stays_open && !self.is_complete.load(Ordering::Relaxed)).then_some(Killed::Input);
            }
        };
        if let Some(end) = end
            && client_ends.send(end).is_ok()
            && self.wanted.stdin
        {
            tokio::time::timeout(CLOSE_DELAY, &mut running).await.ok();
        }
        tokio::join!(wire.close(), &mut running);
        running.as_mut().take_output().flatten()
    }

    /// Sends what the program writes, and how it ended.
    async fn send_output(
        &self,
        mut output: Answer,
        out: &mpsc::Sender<Vec<u8>>,
        disconnected: &CancellationToken,
    ) -> Option<Killed> {
        let Wanted { stdout, stderr, terminal, .. } = self.wanted;
        let mut discarded = 0;
        let ended = loop {
            let piece = match output.next().await {
                Some(Ok(piece)) => piece,
                Some(Err(error)) => break Err(error),
                None => break Ok(()),
            };
            if disconnected.is_cancelled() {
                discarded += piece.data.len();
                if discarded > DISCARD_MAX {
                    return Some(Killed::Output);
                }
                continue;
            }
            // What can't be run is told as an error also where there is a terminal.
            let (is_wanted, stream) = if piece.is_error && !terminal { (stderr, STDERR) } else { (stdout, STDOUT) };
            if let Some(frame) = self.writer.data(stream, &piece.data).filter(|_| is_wanted) {
                disconnected.run_until_cancelled(out.send(frame)).await;
            }
        };
        self.send_exit(ended, out, disconnected).await;
        None
    }

    async fn send_exit(
        &self,
        ended: Result<(), StatusError>,
        out: &mpsc::Sender<Vec<u8>>,
        disconnected: &CancellationToken,
    ) {
        for frame in self.writer.exit(ended) {
            disconnected.run_until_cancelled(out.send(frame)).await;
        }
    }

    /// Buffers what the client writes, until it writes nothing more.
    async fn receive(&self, mut reader: Reader, wire: &mut Wire, stdin: DuplexStream) -> End {
        let mut stdin = Some(stdin).filter(|_| self.wanted.stdin);
        while let Some(Sent { stream, data, end }) = reader.next(&mut wire.incoming, &wire.out).await {
            match stream {
                STDIN => {
                    let Some(open) = &mut stdin else { continue };
                    // Writes fail only after the end of the session.
                    open.write_all(&data).await.ok();
                    if let Some(end) = end {
                        self.is_complete.store(end == StreamEnd::Complete, Ordering::Relaxed);
                        stdin = None;
                    }
                }
                SIZE => {
                    if let Ok(Size { width, height }) = serde_json::from_slice(&data) {
                        self.input.resize(width, height);
                    }
                }
                _ => {}
            }
        }
        let end = wire.incoming.end();
        if stdin.is_some() {
            self.is_complete.store(end.is_orderly(), Ordering::Relaxed);
        }
        end
    }

    /// Delivers all of stdin. Returns when the client has disconnected and the session is not to wait for the program's end.
    async fn deliver(&self, mut buffered: DuplexStream, client_ended: oneshot::Receiver<End>) -> Option<Killed> {
        let is_attach = !matches!(self.mode, Mode::Exec(_));
        if self.wanted.stdin {
            let receipt = self.input.receipt();
            let mut piece = vec![0; PIECE_BYTES];
            while let Ok(length @ 1..) = buffered.read(&mut piece).await {
                // Input that a program no longer takes is dropped. Its exit status is still sent.
                self.input.send(&piece[..length]).await;
            }
            let program_sees_eof = !self.wanted.terminal && !matches!(self.mode, Mode::Attach);
            if program_sees_eof && !self.is_complete.load(Ordering::Relaxed) {
                // A program that needs no EOF, such as `tar`, can still finish.
                tokio::time::sleep(GRACE).await;
                return Some(Killed::Input);
            }
            self.input.end().await;
            if is_attach {
                receipt.await;
            }
        }
        let end = client_ended.await.unwrap_or(End::Lost);
        if is_attach {
            return None;
        }
        if abandoned::may_finish(self.wanted.stdin, self.wanted.terminal, end) {
            return std::future::pending().await;
        }
        tokio::time::sleep(GRACE).await;
        Some(Killed::Time(GRACE))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Size {
    width: u16,
    height: u16,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_kubectl_asks_for() {
        let wanted = |text: &str| Wanted::parse(&Query::parse(text));
        let terminal = wanted("stdin=true&stdout=true&stderr=true&tty=true").expect("valid");
        assert!(terminal.stdin && terminal.stdout && terminal.terminal && !terminal.stderr, "{terminal:?}");
        assert_eq!(terminal.streams(), [STATUS, STDIN, STDOUT, SIZE]);
        assert_eq!(wanted("stdout=true&stderr=true").expect("valid").streams(), [STATUS, STDOUT, STDERR]);
        let refused = wanted("command=ls").expect_err("no stream");
        assert_eq!((refused.code(), refused.message()), (400, "you must specify at least 1 of stdin, stdout, stderr"));
    }
}
