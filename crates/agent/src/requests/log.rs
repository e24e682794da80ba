//! `kubectl logs`: what a container printed.

use std::path::Path;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use client::Client;
use proto::core_v1::Pod;
use proto::meta_v1::Status;
use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::{AgentOutputRequest, OutputRequest};

use super::session::Outlet;
use super::{bad_request, internal};
use crate::output::lines::Selection;
use crate::output::read::{Reader, Request};
use crate::runtime::{Runtime, StartId};

pub async fn answer(
    request: AgentOutputRequest,
    runtime: &dyn Runtime,
    client: &Client,
    outlet: &Outlet,
) -> Result<(), Status> {
    if runtime.is_simulated() {
        return Ok(());
    }
    let asked = request.request.unwrap_or_default();
    let (container, pod) = (&asked.container, &asked.pod);
    let recorded = runtime.latest(&request.pod_uid, container);
    let latest = if recorded.is_some() { recorded } else { reported(client, &asked).await };
    let latest = latest.ok_or_else(|| {
        bad_request(format!("container {container:?} in pod {pod:?} is waiting to start: ContainerCreating"))
    })?;
    let number = match asked.previous {
        false => latest,
        true => latest.checked_sub(1).ok_or_else(|| {
            bad_request(format!("previous terminated container {container:?} in pod {pod:?} not found"))
        })?,
    };
    let start = StartId { pod_uid: request.pod_uid, container: container.clone(), number };
    let dir = runtime.output(&start).ok_or_else(|| bad_request(format!("container {container:?} has no output")))?;
    if is_reclaimed(&dir) {
        // In place of the logs, as a kubelet does, so that every client shows it.
        let id = format!("{}://{}/{container}/{number}", runtime.name(), start.pod_uid);
        let text = format!("unable to retrieve container logs for {id}: they were reclaimed or lost by the node\n");
        outlet.send(Answer::Output(text.into_bytes())).await;
        return Ok(());
    }
    let request = Request {
        selection: Selection {
            timestamps: asked.timestamps,
            since: since(&asked, Utc::now()),
            limit: asked.limit_bytes.and_then(|limit| u64::try_from(limit).ok()),
            stream: None,
        },
        tail: asked.tail_lines.map(|lines| usize::try_from(lines).unwrap_or(0)),
        follow: asked.follow,
    };
    let failed =
        |error: std::io::Error| internal(format!("cannot read the output of container {container:?}: {error}"));
    let mut reader = Reader::open(dir, request).map_err(failed)?;
    while let Some(bytes) = reader.next().await.map_err(failed)? {
        if !outlet.send(Answer::Output(bytes)).await {
            break;
        }
    }
    Ok(())
}

/// The number of the container's latest run according to the API, for a Pod whose directory is gone.
async fn reported(client: &Client, asked: &OutputRequest) -> Option<u32> {
    let status = client.get::<Pod>(&asked.namespace, &asked.pod).await.ok()?.status?;
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    let container = containers.find(|status| status.name == asked.container && !status.container_id.is_empty())?;
    u32::try_from(container.restart_count).ok()
}

/// A shim creates its first log file before the record `start`, so a run that has the record and no log file has lost it.
fn is_reclaimed(run: &Path) -> bool {
    let has_no_logs = || shim::output::numbers(run).is_ok_and(|files| files.is_empty());
    !run.exists() || (run.join("start").exists() && run.join("exit").exists() && has_no_logs())
}

/// The time before which lines are left out, as output files write it.
fn since(asked: &OutputRequest, now: DateTime<Utc>) -> Option<String> {
    let by_age = asked.since_seconds.and_then(TimeDelta::try_seconds).and_then(|age| now.checked_sub_signed(age));
    let at = by_age.or_else(|| api::time::opt(&asked.since_time))?;
    Some(at.to_rfc3339_opts(SecondsFormat::Nanos, true))
}
