//! `kubectl logs`: what a container printed.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use chrono::Utc;
use client::Client;
use container_log::bookmark::Bookmark;
use container_log::options::{self, resume, warning};
use container_log::packed::PENDING_RUNS_MAX;
use container_log::read::{Chunk, Loss, Reader};
use prost::Message;
use proto::core_v1::Pod;
use proto::meta_v1::Status;
use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::{AgentOutputRequest, OutputChunk, OutputRequest, PendingLogsRequest};

use super::errors::{bad_request, failure, internal};
use super::session::Outlet;
use crate::log_spool::LogSpool;
use crate::runtime::{Runtime, simulated};
use crate::types::{StartId, container_statuses, uid};

/// Lists the runs of a Job that the archive does not have yet.
pub async fn pending(request: &PendingLogsRequest, spool: &LogSpool, outlet: &Outlet) -> Result<(), Status> {
    let pending = spool.pending(&request.namespace, &request.job_uid, PENDING_RUNS_MAX);
    outlet.send(Answer::Output(pending.encode_to_vec())).await;
    Ok(())
}

pub async fn answer(
    request: AgentOutputRequest,
    runtime: &dyn Runtime,
    spool: &LogSpool,
    client: &Client,
    outlet: &Outlet,
) -> Result<(), Status> {
    let AgentOutputRequest { pod_uid, request, inline_warnings, .. } = request;
    let asked = request.unwrap_or_default();
    let resume = resume(&asked).map_err(|why| bad_request(why.to_owned()))?;
    let number = match resume.map(|(number, _)| number).or(asked.run) {
        Some(number) => number,
        // All runs print the same.
        None if runtime.is_simulated() => 0,
        None => select_run(&asked, &pod_uid, runtime, client).await?,
    };
    let (container, bookmark) = (&asked.container, resume.map(|(_, bookmark)| bookmark));
    let id = StartId { pod_uid, container: container.clone(), number };
    let failed = |error| internal(format!("cannot read the logs of container {container:?}: {error}"));
    let mut reader = match runtime.output(&id) {
        Some(dir) => open(dir, &asked, bookmark).await.map_err(failed)?,
        None if runtime.is_simulated() => match get_pod(client, &asked).await {
            Ok(pod) if uid(&pod) == id.pod_uid => Some(open_simulated(&pod, &asked, bookmark).await.map_err(failed)?),
            _ => None,
        },
        None => return Err(bad_request(format!("container {container:?} has no logs"))),
    };
    if let (None, Some(dir)) = (&reader, spool.find(&asked.namespace, &id)) {
        reader = open(dir, &asked, bookmark).await.map_err(failed)?;
    }
    let Some(mut reader) = reader else {
        let id = format!("{}://{}/{container}/{number}", runtime.name(), id.pod_uid);
        let message = format!("unable to retrieve container logs for {id}: they were reclaimed or lost by the node");
        return Err(failure(410, "Gone", message));
    };
    let encode = |data: Vec<u8>, losses: &[Loss], reader: &Reader| {
        let position = asked.resume.as_ref().map(|_| format!("{number}.{}", reader.bookmark())).unwrap_or_default();
        let stream = reader.stream().to_owned();
        Answer::Output(OutputChunk { data, warning: warning(&asked, losses), position, stream }.encode_to_vec())
    };
    let losses = reader.take_known_losses();
    outlet.send(encode(Vec::new(), &losses, &reader)).await;
    loop {
        let chunk = if inline_warnings {
            reader.next().await.map(|data| data.map(|data| Chunk { data, loss: None }))
        } else {
            reader.next_chunk().await
        };
        let Some(Chunk { data, loss }) = chunk.map_err(failed)? else { return Ok(()) };
        if !outlet.send(encode(data, loss.as_slice(), &reader)).await {
            return Err(internal("the connection to the API server was lost".to_owned()));
        }
    }
}

/// The run that a request without a run number means.
async fn select_run(
    asked: &OutputRequest,
    pod_uid: &str,
    runtime: &dyn Runtime,
    client: &Client,
) -> Result<u32, Status> {
    let (container, pod) = (&asked.container, &asked.pod);
    let has_started = |number: &u32| {
        let id = StartId { pod_uid: pod_uid.to_owned(), container: container.clone(), number: *number };
        runtime.output(&id).is_some_and(|dir| dir.join("start").exists())
    };
    // The latest directory may belong to a container that is still being created.
    let recorded = runtime.latest(pod_uid, container).and_then(|latest| (0..=latest).rev().find(has_started));
    let latest = if recorded.is_some() { recorded } else { reported(client, asked).await? };
    if asked.previous {
        let previous = latest.and_then(|latest| latest.checked_sub(1));
        return previous.ok_or_else(|| {
            bad_request(format!("previous terminated container {container:?} in pod {pod:?} not found"))
        });
    }
    latest.ok_or_else(|| {
        bad_request(format!("container {container:?} in pod {pod:?} is waiting to start: ContainerCreating"))
    })
}

/// The number of the container's latest run according to the API, for a Pod whose directory is gone.
async fn reported(client: &Client, asked: &OutputRequest) -> Result<Option<u32>, Status> {
    let status = get_pod(client, asked).await?.status.unwrap_or_default();
    let mut containers = container_statuses(&status);
    let container = containers.find(|status| status.name == asked.container && !status.container_id.is_empty());
    Ok(container.and_then(|container| u32::try_from(container.restart_count).ok()))
}

async fn get_pod(client: &Client, asked: &OutputRequest) -> Result<Pod, Status> {
    client.get::<Pod>(&asked.namespace, &asked.pod).await.map_err(|error| match error {
        client::Error::Api { status } => *status,
        error => failure(503, "ServiceUnavailable", format!("the agent cannot get the Pod: {error}")),
    })
}

/// Passes the Pod's annotation through a temporary file, so that all options work as for a real container.
async fn open_simulated(pod: &Pod, asked: &OutputRequest, resume: Option<Bookmark>) -> io::Result<Reader> {
    let mut statuses = pod.status.iter().flat_map(container_statuses);
    let state = statuses.find(|status| status.name == asked.container).and_then(|status| status.state.clone());
    let state = state.unwrap_or_default();
    let started_at =
        state.running.and_then(|running| running.started_at).or(state.terminated.and_then(|ended| ended.started_at));
    let log = simulated::log(pod, api::time::opt(&started_at).unwrap_or_default()).unwrap_or_default();
    let request = options::request(asked, Utc::now());
    let open = move || {
        let dir = std::env::temp_dir().join(format!("raftsman-simulated-{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&dir)?;
        let written = fs::write(shim::output::path(&dir, 0), log);
        let reader = written.and_then(|()| Reader::open_at(dir.clone(), request, resume));
        fs::remove_dir_all(&dir).and(reader)
    };
    threads::blocking(open).await.map_err(io::Error::other)?
}

/// `None`: the log has been deleted.
async fn open(dir: PathBuf, asked: &OutputRequest, resume: Option<Bookmark>) -> io::Result<Option<Reader>> {
    let request = options::request(asked, Utc::now());
    let open = move || {
        let reader = Reader::open_at(dir.clone(), request, resume)?;
        // Afterward, so that a deletion in between does not look like an empty log.
        Ok((!is_reclaimed(&dir)).then_some(reader))
    };
    threads::blocking(open).await.map_err(io::Error::other)?
}

/// A shim creates its first log file before the record `start`, so a run that has the record and no log file has lost it.
fn is_reclaimed(run: &Path) -> bool {
    let has_no_logs = || shim::output::numbers(run).is_ok_and(|files| files.is_empty());
    !run.exists() || (run.join("start").exists() && has_no_logs())
}
