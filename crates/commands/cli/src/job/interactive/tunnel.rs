//! Carries one connection to a port of a task. Each has a WebSocket, and so backpressure, of its own.

use std::cell::Cell;
use std::time::Duration;

use exit_code::Failure;
use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::stdin::Stdin;
use super::task::{self, Opened, Task};
use crate::pod_stream::{self, PORT_FORWARD};

const PIECE_BYTES: usize = 64 << 10;
/// How long a local client has to close its side. Closing ours with unread input would discard unsent output.
const LINGER: Duration = Duration::from_secs(5);
/// What a client may send after the task has closed, such as the `close_notify` of TLS or the reply to a WebSocket's close.
const TRAILER_BYTES_MAX: u64 = 256;
/// How long an open stdin is watched for input that the task will not get.
const STDIN_LINGER: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Task(#[from] task::Error),
    #[error("{0}")]
    Read(Failure),
    #[error(transparent)]
    Write(std::io::Error),
    #[error("the task closed the connection before all input was sent")]
    Unsent,
}

impl From<pod_stream::Error> for Error {
    fn from(error: pod_stream::Error) -> Error {
        Error::Task(error.into())
    }
}

/// Unless all output has arrived and all input was sent, the connection is reset, so that its client does not take a part for the whole.
pub async fn of_socket(task: &Task, port: u16, mut socket: TcpStream) -> Result<(), Error> {
    socket.set_nodelay(true).and_then(|()| socket.set_zero_linger()).map_err(Error::Write)?;
    let (mut reader, mut writer) = socket.split();
    let read = async || {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        let length = reader.read_buf(&mut piece).await.map_err(Failure::failed)?;
        Ok((length > 0).then_some(piece))
    };
    let input = carry(task, port, read, &mut writer).await?;
    // The client would take a FIN for success, so what it has already sent is checked first.
    if input == Input::Unsent || exceeds_trailer(&mut socket).now_or_never() == Some(true) {
        return Err(Error::Unsent);
    }
    socket.shutdown().await.map_err(Error::Write)?;
    if tokio::time::timeout(LINGER, exceeds_trailer(&mut socket)).await == Ok(true) {
        return Err(Error::Unsent);
    }
    #[expect(deprecated, reason = "only a linger time above zero blocks the thread")]
    socket.set_linger(None).map_err(Error::Write)
}

/// Discards the input. Returns whether there is more of it than a protocol needs to close a connection.
async fn exceeds_trailer(socket: &mut TcpStream) -> bool {
    let mut input = socket.take(TRAILER_BYTES_MAX + 1);
    tokio::io::copy(&mut input, &mut tokio::io::sink()).await.ok();
    input.limit() == 0
}

pub async fn of_stdio(task: &Task, port: u16) -> Result<(), Failure> {
    let mut stdin = Stdin::start()?;
    match carry(task, port, async || stdin.next().await, &mut tokio::io::stdout()).await {
        Ok(Input::Sent) if !has_more(&mut stdin).await => Ok(()),
        Ok(_) => Err(Failure::failed(Error::Unsent)),
        Err(Error::Task(error)) => Err(error.into()),
        Err(Error::Read(failure)) => Err(failure),
        Err(Error::Write(error)) => Err(Failure::stdout(error)),
        Err(error) => Err(Failure::failed(error)),
    }
}

async fn has_more(stdin: &mut Stdin) -> bool {
    matches!(tokio::time::timeout(STDIN_LINGER, stdin.next()).await, Ok(Ok(Some(_))))
}

/// Whether input was waiting when the task closed the connection.
#[derive(PartialEq, Eq)]
enum Input {
    Sent,
    Unsent,
}

/// Returns when the task has closed the connection.
async fn carry(
    task: &Task,
    port: u16,
    mut read: impl AsyncFnMut() -> Result<Option<Vec<u8>>, Failure>,
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<Input, Error> {
    let Opened { mut input, mut output, .. } = task.open(PORT_FORWARD, &[("ports", &port.to_string())]).await?;
    output.skip_port_numbers().await?;
    let is_sending = Cell::new(false);
    let send = async {
        while let Some(piece) = read().await.map_err(Error::Read)? {
            is_sending.set(true);
            input.write(&piece).await;
            is_sending.set(false);
        }
        input.close().await;
        std::future::pending().await
    };
    let receive = async {
        while let Some(bytes) = output.next_from_port().await? {
            writer.write_all(&bytes).await.map_err(Error::Write)?;
            writer.flush().await.map_err(Error::Write)?;
        }
        Ok::<_, Error>(())
    };
    tokio::select! {
        ended = receive => ended?,
        failed = send => return failed,
    }
    Ok(if is_sending.get() { Input::Unsent } else { Input::Sent })
}
