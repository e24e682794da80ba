//! `kubectl port-forward`: a TCP connection to the Pod's `localhost`. On the node's network, a process of the Pod must listen there.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use proto::meta_v1::Status;
use proto::raftsman_v1::ForwardRequest;
use proto::raftsman_v1::agent_message::Message as Answer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::errors::internal;
use super::listeners;
use super::session::{Inlet, Outlet};
use crate::runtime::Runtime;
use crate::sandbox::Sandboxes;

const PIECE_BYTES: usize = 32 << 10;

pub async fn answer(
    request: ForwardRequest,
    runtime: &dyn Runtime,
    sandboxes: &Sandboxes,
    outlet: &Outlet,
    mut inlet: Inlet,
) -> Result<(), Status> {
    let port = u16::try_from(request.port).map_err(|_| internal(format!("invalid port {}", request.port)))?;
    let stream = match sandboxes.connect(&request.pod_uid, port).await {
        Some(stream) => stream,
        None => connect_on_host(port, runtime.processes(&request.pod_uid)).await,
    };
    let failed = |error| internal(format!("failed to connect to localhost:{port} inside the Pod: {error}"));
    let mut stream = stream.map_err(failed)?;
    reset_on_close(&stream, true).map_err(failed)?;
    // Not `into_split`, whose write half sends a FIN when it is dropped.
    let (mut read, mut write) = stream.split();
    inlet.begin().await;
    let from_pod = async {
        loop {
            let mut bytes = Vec::with_capacity(PIECE_BYTES);
            match read.read_buf(&mut bytes).await {
                Ok(0) => return Ok(()),
                Ok(_) if outlet.send(Answer::Output(bytes)).await => {}
                Ok(_) => return Ok(()),
                Err(error) => return Err(internal(error.to_string())),
            }
        }
    };
    let to_pod = async {
        while let Some(piece) = inlet.next().await {
            // Who takes nothing more may still have something to say.
            write.write_all(&piece).await.ok();
        }
        reset_on_close(write.as_ref(), false).ok();
        write.shutdown().await.ok();
        std::future::pending().await
    };
    tokio::select! {
        ended = from_pod => ended,
        never = to_pod => never,
    }
}

/// A session that ends before its input does must reset the connection. The Pod would take a FIN for the end of the data.
#[expect(deprecated, reason = "only a linger time above zero blocks the thread")]
fn reset_on_close(stream: &TcpStream, reset: bool) -> io::Result<()> {
    stream.set_linger(reset.then_some(Duration::ZERO))
}

async fn connect_on_host(port: u16, members: Vec<i32>) -> io::Result<TcpStream> {
    let looked = threads::blocking(move || listeners::addresses(port, &members)).await;
    let addresses = looked.expect("reading tables does not panic")?;
    if addresses.is_empty() {
        return Err(io::Error::other("connection refused: no process of the Pod listens on that port"));
    }
    let addresses: Vec<SocketAddr> = addresses.into_iter().map(|address| (address, port).into()).collect();
    TcpStream::connect(&addresses[..]).await
}
