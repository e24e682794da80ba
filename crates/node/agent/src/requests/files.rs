//! Lists the directories of Pods, and streams one as a tar archive. Nothing runs in a container, and nothing is written to disk.

use std::collections::HashMap;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use proto::meta_v1::Status;
use proto::raftsman_v1::agent_message::Message as Response;
use proto::raftsman_v1::{AgentListFilesRequest, PodDirectories, PodDirectory, ReadPodDirectoryRequest, ResultSource};
use shim::exit_codes::BAD_PATH;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::errors::{failure, internal};
use super::session::Outlet;
use crate::files::{Directory, Files};

const DIRECTORIES_MAX: usize = 2000;
/// Of one namespace.
const READS_MAX: usize = 8;
const CHUNK_BYTES: usize = 64 << 10;
/// A client that takes nothing for this long is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Counts the running reads of each namespace.
#[derive(Default)]
pub struct Reads(Mutex<HashMap<String, Weak<()>>>);

impl Reads {
    fn begin(&self, namespace: &str) -> Option<Arc<()>> {
        let mut all = self.0.lock();
        all.retain(|_, reads| reads.strong_count() > 0);
        let reads = all.entry(namespace.to_owned()).or_default();
        if reads.strong_count() >= READS_MAX {
            return None;
        }
        let read = reads.upgrade().unwrap_or_default();
        *reads = Arc::downgrade(&read);
        Some(read)
    }
}

async fn directories(files: &Arc<Files>, namespace: &str) -> Result<Vec<Directory>, Status> {
    let files = files.clone();
    let all = threads::blocking(move || files.directories()).await.map_err(failed)?;
    Ok(all.into_iter().filter(|directory| directory.namespace == namespace).collect())
}

pub async fn list(
    request: &AgentListFilesRequest,
    files: &Arc<Files>,
    reads: &Reads,
    outlet: &Outlet,
) -> Result<(), Status> {
    // Counted separately, so that long reads do not block lists.
    let _list = reads.begin(&format!("{}/list", request.namespace)).ok_or_else(busy)?;
    let mut found = directories(files, &request.namespace).await?;
    found.retain(|directory| directory.source.job.starts_with(&request.job_prefix));
    found.sort_by_key(|directory| directory.time);
    let excess = found.len().saturating_sub(DIRECTORIES_MAX);
    let describe = |directory: Directory| PodDirectory {
        source: Some(directory.source),
        kept: directory.is_kept,
        unsent: directory.is_unsent,
        time: Some(api::time::to_time(directory.time.into())),
        unavailable: String::new(),
    };
    let directories = found.into_iter().skip(excess).map(describe).collect();
    let response = PodDirectories { directories, unlisted_nodes: u32::from(excess > 0) };
    outlet.send(Response::Output(response.encode_to_vec())).await;
    Ok(())
}

pub async fn read(
    request: ReadPodDirectoryRequest,
    files: &Arc<Files>,
    reads: &Reads,
    outlet: &Outlet,
) -> Result<(), Status> {
    let _read = reads.begin(&request.namespace).ok_or_else(busy)?;
    let ResultSource { job_uid, pod_uid, .. } = request.source.unwrap_or_default();
    let find = || async {
        let mut all = directories(files, &request.namespace).await?.into_iter();
        all.find(|it| it.source.pod_uid == pod_uid && it.source.job_uid == job_uid).ok_or_else(gone)
    };
    let directory = find().await?;
    if let Some(archive) = &directory.archive {
        if !request.paths.is_empty() {
            let message = "its node has only the collected paths, as one archive; leave out --path";
            return Err(failure(400, "BadRequest", message.to_owned()));
        }
        return send(tokio::fs::File::open(archive).await.map_err(|_| gone())?, outlet).await;
    }
    let mut command = files.snapshot(&directory).await.map_err(failed)?;
    if !request.paths.is_empty() {
        command.arg("selection").args(&request.paths);
    } else if directory.is_kept || directory.paths.is_empty() {
        command.args(["snapshot", "."]);
    } else {
        command.arg("snapshot").args(&directory.paths);
    }
    let mut child = command.stdout(Stdio::piped()).spawn().map_err(failed)?;
    let stdout = child.stdout.take().expect("it is piped");
    let ((), output) =
        tokio::try_join!(send(stdout, outlet), async { child.wait_with_output().await.map_err(failed) })?;
    // A directory is renamed before it is deleted, and its files would merely seem to have vanished.
    if !directory.volume.exists() && find().await?.archive.is_some() {
        return Err(gone());
    }
    let text = String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("raftsman-runtime: ").to_owned();
    match output.status.code() {
        Some(0) if text.is_empty() => {}
        Some(0) => _ = outlet.send(Response::Errors(text.into_bytes())).await,
        Some(code) if code == i32::from(BAD_PATH) => return Err(failure(404, "NotFound", text)),
        _ => return Err(failed(format!("{text} ({})", output.status))),
    }
    Ok(())
}

async fn send(mut archive: impl AsyncRead + Unpin, outlet: &Outlet) -> Result<(), Status> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        if archive.read_buf(&mut chunk).await.map_err(failed)? == 0 {
            return Ok(());
        }
        if tokio::time::timeout(STALL_TIMEOUT, outlet.send(Response::Output(chunk))).await != Ok(true) {
            return Err(failure(504, "Timeout", "the client has stopped reading".to_owned()));
        }
    }
}

fn busy() -> Status {
    let message = format!("the node is already sending {READS_MAX} directories of this namespace; try again later");
    failure(429, "TooManyRequests", message)
}

fn gone() -> Status {
    let message = "its node no longer has this directory, because the Pod has ended or the directory has expired";
    failure(404, "NotFound", message.to_owned())
}

fn failed(error: impl std::fmt::Display) -> Status {
    internal(format!("the node cannot read the directory: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_reads_are_limited_for_each_namespace() {
        let reads = Reads::default();
        let mut running: Vec<_> = (0..READS_MAX).map(|_| reads.begin("ann").unwrap()).collect();
        assert!(reads.begin("ann").is_none());
        assert!(reads.begin("bob").is_some());
        running.pop();
        assert!(reads.begin("ann").is_some());
    }
}
