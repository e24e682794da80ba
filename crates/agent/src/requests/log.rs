//! `kubectl logs`: what a container printed.

use std::path::{Path, PathBuf};

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use client::Client;
use prost::Message;
use proto::core_v1::Pod;
use proto::meta_v1::Status;
use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::{AgentOutputRequest, OutputChunk, OutputRequest};

use super::errors::{bad_request, failure, internal};
use super::session::Outlet;
use crate::output::bookmark::Bookmark;
use crate::output::lines::Selection;
use crate::output::read::{Chunk, Loss, Reader, Request};
use crate::runtime::Runtime;
use crate::types::{StartId, container_statuses};

pub async fn answer(
    request: AgentOutputRequest,
    runtime: &dyn Runtime,
    client: &Client,
    outlet: &Outlet,
) -> Result<(), Status> {
    if runtime.is_simulated() {
        return Ok(());
    }
    let AgentOutputRequest { pod_uid, request, chunks, inline_warnings, .. } = request;
    let asked = request.unwrap_or_default();
    let resume = resume(&asked).map_err(|why| bad_request(why.to_owned()))?;
    let number = match resume.map(|(number, _)| number).or(asked.run) {
        Some(number) => number,
        None => select_run(&asked, &pod_uid, runtime, client).await?,
    };
    let container = &asked.container;
    let id = format!("{}://{pod_uid}/{container}/{number}", runtime.name());
    let dir = runtime.output(&StartId { pod_uid, container: container.clone(), number });
    let dir = dir.ok_or_else(|| bad_request(format!("container {container:?} has no logs")))?;
    let failed = |error| internal(format!("cannot read the logs of container {container:?}: {error}"));
    let Some(mut reader) = open(dir, &asked, resume.map(|(_, bookmark)| bookmark)).await.map_err(failed)? else {
        let message = format!("unable to retrieve container logs for {id}: they were reclaimed or lost by the node");
        if !chunks {
            // An older server turns an error into an empty log.
            outlet.send(Answer::Output(format!("{message}\n").into_bytes())).await;
        }
        return Err(failure(410, "Gone", message));
    };
    let encode = |data: Vec<u8>, losses: &[Loss], reader: &Reader| {
        if !chunks {
            return Answer::Output(data);
        }
        let position = asked.resume.as_ref().map(|_| format!("{number}.{}", reader.bookmark())).unwrap_or_default();
        Answer::Output(OutputChunk { data, warning: warning(&asked, losses), position }.encode_to_vec())
    };
    if chunks {
        let losses = reader.take_known_losses();
        outlet.send(encode(Vec::new(), &losses, &reader)).await;
    }
    loop {
        let chunk = if chunks && !inline_warnings {
            reader.next_chunk().await
        } else {
            reader.next().await.map(|data| data.map(|data| Chunk { data, loss: None }))
        };
        let Some(Chunk { data, loss }) = chunk.map_err(failed)? else { return Ok(()) };
        if !outlet.send(encode(data, loss.as_slice(), &reader)).await {
            return Err(internal("the connection to the API server was lost".to_owned()));
        }
    }
}

fn warning(asked: &OutputRequest, losses: &[Loss]) -> String {
    if losses.is_empty() {
        return String::new();
    }
    let losses: Vec<String> = losses.iter().map(Loss::to_string).collect();
    format!("the log of container {} in pod {} is incomplete: {}", asked.container, asked.pod, losses.join("; "))
}

/// The run and the place in it at which an interrupted read continues.
fn resume(asked: &OutputRequest) -> Result<Option<(u32, Bookmark)>, &'static str> {
    let Some(text) = asked.resume.as_deref().filter(|text| !text.is_empty()) else { return Ok(None) };
    let parsed = text.split_once('.').and_then(|(number, rest)| number.parse().ok().zip(Bookmark::parse(rest)));
    parsed.map(Some).ok_or("invalid resume: expected the position of a log chunk")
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
    let status = match client.get::<Pod>(&asked.namespace, &asked.pod).await {
        Ok(pod) => pod.status.unwrap_or_default(),
        Err(client::Error::Api { status }) => return Err(*status),
        Err(error) => return Err(failure(503, "ServiceUnavailable", format!("the agent cannot get the Pod: {error}"))),
    };
    let mut containers = container_statuses(&status);
    let container = containers.find(|status| status.name == asked.container && !status.container_id.is_empty());
    Ok(container.and_then(|container| u32::try_from(container.restart_count).ok()))
}

/// `None`: the log has been deleted.
async fn open(dir: PathBuf, asked: &OutputRequest, resume: Option<Bookmark>) -> std::io::Result<Option<Reader>> {
    let request = Request {
        selection: Selection {
            timestamps: asked.timestamps,
            since: since(asked, Utc::now()),
            limit: asked.limit_bytes.and_then(|limit| u64::try_from(limit).ok()),
            stream: None,
        },
        tail: asked.tail_lines.map(|lines| usize::try_from(lines).unwrap_or(0)),
        follow: asked.follow,
    };
    let open = move || {
        let reader = Reader::open_at(dir.clone(), request, resume)?;
        // Afterward, so that a deletion in between does not look like an empty log.
        Ok((!is_reclaimed(&dir)).then_some(reader))
    };
    tokio::task::spawn_blocking(open).await.map_err(std::io::Error::other)?
}

/// A shim creates its first log file before the record `start`, so a run that has the record and no log file has lost it.
fn is_reclaimed(run: &Path) -> bool {
    let has_no_logs = || shim::output::numbers(run).is_ok_and(|files| files.is_empty());
    !run.exists() || (run.join("start").exists() && has_no_logs())
}

/// The time before which lines are left out, as output files write it.
fn since(asked: &OutputRequest, now: DateTime<Utc>) -> Option<String> {
    let by_age = asked.since_seconds.and_then(TimeDelta::try_seconds).and_then(|age| now.checked_sub_signed(age));
    let at = by_age.or_else(|| api::time::opt(&asked.since_time))?;
    Some(at.to_rfc3339_opts(SecondsFormat::Nanos, true))
}
