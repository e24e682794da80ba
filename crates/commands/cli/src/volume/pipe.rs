//! Connects blocking tar code on this machine to a command in a Pod. Each side's error is reported only if it is the cause.

use std::io::{BufWriter, PipeReader, PipeWriter};

use exit_code::Failure;
use file_tree::{Error, Summary};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::{Receiver, Sender};

use crate::files::progress::Meter;
use crate::pod_stream::{self, Input, Output};
use crate::workload::delivery::report;

const BUFFER_BYTES: usize = 64 << 10;

/// Sends what `write` writes to the command's stdin.
pub async fn send(
    (mut input, mut output): (Input, Output),
    write: impl FnOnce(BufWriter<PipeWriter>) -> Result<Summary, Error> + Send + 'static,
) -> Result<Summary, Failure> {
    let (reader, writer) = std::io::pipe().map_err(Failure::failed)?;
    let mut reader = Receiver::from_owned_fd(reader.into()).map_err(Failure::failed)?;
    let local = threads::blocking(move || write(BufWriter::with_capacity(BUFFER_BYTES, writer)));
    let forward = async move {
        let (meter, mut buffer) = (Meter::new("Copying", None), vec![0; BUFFER_BYTES]);
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            input.write(&buffer[..length]).await;
            meter.advance(length as u64);
        }
        // Also after an error: the command then finds the archive truncated, and removes its unfinished file.
        input.close().await;
        std::future::pending().await
    };
    let remote = tokio::select! {
        ended = output.next() => ended,
        never = forward => never,
    };
    match (local.await.map_err(Failure::failed)?, remote) {
        (Ok(_) | Err(Error::Archive(_)), Err(cause)) => Err(remote_failure(cause)),
        (_, Ok(Some(_))) => Err(Failure::failed("the node sent unexpected output")),
        (local, _) => local.map_err(Failure::failed),
    }
}

/// Gives the command's stdout to `read`.
pub async fn receive(
    (_input, mut output): (Input, Output),
    read: impl FnOnce(PipeReader) -> Result<Summary, Error> + Send + 'static,
) -> Result<Summary, Failure> {
    let (reader, writer) = std::io::pipe().map_err(Failure::failed)?;
    let mut writer = Sender::from_owned_fd(writer.into()).map_err(Failure::failed)?;
    let (local, meter) = (threads::blocking(move || read(reader)), Meter::new("Copying", None));
    let remote = loop {
        match output.next().await {
            Ok(Some(bytes)) if writer.write_all(&bytes).await.is_ok() => meter.advance(bytes.len() as u64),
            ended => break ended,
        }
    };
    drop((writer, meter));
    let local = local.await.map_err(Failure::failed)?;
    remote.map_err(remote_failure)?;
    if !output.stderr().is_empty() {
        report("Warning", &output.stderr().replace("warning: ", ""));
    }
    local.map_err(Failure::failed)
}

fn remote_failure(error: pod_stream::Error) -> Failure {
    match error {
        pod_stream::Error::Failed(message) => Failure::Failed(message.replace("raftsman-runtime: ", "in the claim: ")),
        error => error.into(),
    }
}
