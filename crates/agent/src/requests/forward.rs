//! `kubectl port-forward`: a TCP connection to a port on which a process of the Pod listens.

use std::net::SocketAddr;

use proto::meta_v1::Status;
use proto::raftsman_v1::ForwardRequest;
use proto::raftsman_v1::agent_message::Message as Answer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::errors::internal;
use super::listeners;
use super::session::{Inlet, Outlet};
use crate::runtime::Runtime;

const PIECE_BYTES: usize = 32 << 10;

pub async fn answer(
    request: ForwardRequest,
    runtime: &dyn Runtime,
    outlet: &Outlet,
    mut inlet: Inlet,
) -> Result<(), Status> {
    let port = u16::try_from(request.port).map_err(|_| internal(format!("invalid port {}", request.port)))?;
    let stream = connect(port, runtime.processes(&request.pod_uid)).await;
    let (mut read, mut write) = stream.map_err(internal)?.into_split();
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
        write.shutdown().await.ok();
        std::future::pending().await
    };
    tokio::select! {
        ended = from_pod => ended,
        never = to_pod => never,
    }
}

/// Errors are in the words of container runtimes.
async fn connect(port: u16, members: Vec<i32>) -> Result<TcpStream, String> {
    let failed = |why: String| format!("failed to connect to localhost:{port} inside the Pod: {why}");
    let looked = tokio::task::spawn_blocking(move || listeners::addresses(port, &members)).await;
    let addresses = looked.expect("reading tables does not panic").map_err(|error| failed(error.to_string()))?;
    if addresses.is_empty() {
        return Err(failed("connection refused: no process of the Pod listens on that port".to_owned()));
    }
    let addresses: Vec<SocketAddr> = addresses.into_iter().map(|address| (address, port).into()).collect();
    TcpStream::connect(&addresses[..]).await.map_err(|error| failed(error.to_string()))
}
