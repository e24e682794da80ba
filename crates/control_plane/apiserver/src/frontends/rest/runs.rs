//! The subresources that create Jobs: `jobs/retry`, `jobs/retrywith`, `cronjobs/run` and `cronjobs/backfill`.

use std::collections::BTreeMap;

use api::status::{self, StatusError};
use api::time;
use apiserver_core::auth::Deed;
use apiserver_core::model::resource::Target;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use proto::raftsman_v1::{
    BackfillRequest, BackfillResponse, BackfillRun, CronJobRunRequest, JobChanges, JobRetryWithRequest,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Call, answer, body, review};
use crate::services::cron_runs;

/// Bytes of a body: the largest changes, and their JSON syntax.
pub(crate) const BODY_MAX: usize = 256 << 10;
/// What a caller who means `jobs/retrywith` may send to `jobs/retry`.
const CHANGE_KEYS: [&str; 16] = [
    "force",
    "indexes",
    "skipIndexes",
    "acceptReason",
    "changes",
    "rerun",
    "latest",
    "fromCheckpoint",
    "uploads",
    "memory",
    "cpu",
    "gpus",
    "image",
    "env",
    "args",
    "timeoutSeconds",
];

/// These routes need no permissions of their own, so that a role allows the same over REST, gRPC and the CLI.
pub(super) fn authorized_as(deed: Deed<'_>) -> Deed<'_> {
    match (deed.group, deed.resource, deed.subresource) {
        ("batch", "jobs", "retrywith") => Deed { subresource: "retry", ..deed },
        ("batch", "cronjobs", "run" | "backfill") => Deed { resource: "jobs", subresource: "", name: Some(""), ..deed },
        _ => deed,
    }
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Changes {
    container: String,
    memory: String,
    cpu: String,
    gpus: Option<i32>,
    gpu_resource: String,
    image: String,
    env: BTreeMap<String, String>,
    timeout_seconds: Option<i64>,
    task_timeout_seconds: Option<i64>,
    args: Vec<String>,
    #[cfg_attr(test, ts(skip))]
    uploads: Vec<String>,
    #[cfg_attr(test, ts(skip))]
    avoid_nodes: Vec<String>,
    #[cfg_attr(test, ts(skip))]
    queue: String,
    #[cfg_attr(test, ts(skip))]
    max_memory: String,
    #[cfg_attr(test, ts(skip))]
    stall_timeout_seconds: Option<i64>,
}

impl From<Changes> for JobChanges {
    fn from(changes: Changes) -> JobChanges {
        let Changes {
            container,
            memory,
            cpu,
            gpus,
            gpu_resource,
            image,
            env,
            timeout_seconds,
            task_timeout_seconds,
            args,
            uploads,
            avoid_nodes,
            queue,
            max_memory,
            stall_timeout_seconds,
        } = changes;
        JobChanges {
            container,
            memory,
            cpu,
            gpus,
            image,
            env,
            timeout_seconds,
            task_timeout_seconds,
            args,
            gpu_resource,
            uploads,
            avoid_nodes,
            queue,
            max_memory,
            stall_timeout_seconds,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct RetryBody {
    changes: Changes,
    rerun: bool,
    latest: bool,
    from_checkpoint: String,
    also_change: Vec<String>,
    indexes: String,
    skip_indexes: String,
    accept_reason: String,
    force: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct RunBody {
    changes: Changes,
    job_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct BackfillBody {
    cron_jobs: Vec<String>,
    from: String,
    to: String,
    parallelism: u32,
    skip_succeeded: bool,
    rerun: bool,
    restart: bool,
}

/// Unknown fields and parameters are errors, because a misspelled change would start an unchanged Job.
async fn sent<T: DeserializeOwned + Default>(call: &mut Call) -> Result<T, StatusError> {
    let bytes = body::read_up_to(BODY_MAX, std::mem::take(&mut call.body)).await?;
    if let Some(key) = CHANGE_KEYS.iter().find(|key| call.query.has(key)) {
        return Err(status::bad_request(format!("{key} is not a query parameter; send it in the body")));
    }
    if bytes.is_empty() {
        return Ok(T::default());
    }
    let json = body::to_json(body::encoding(call.header(CONTENT_TYPE))?, &bytes).map_err(status::bad_request)?;
    serde_json::from_slice(&json).map_err(|error| status::bad_request(format!("invalid request body: {error}")))
}

pub(super) async fn serve(mut call: Call, target: Target<'_>, subresource: &str) -> Result<Response, StatusError> {
    let (options, _) = call.write_options("CreateOptions")?;
    let (namespace, name, uid) =
        (target.namespace.to_owned(), target.name.to_owned(), call.query.get("uid").to_owned());
    if subresource == "run" {
        let RunBody { changes, job_name } = sent(&mut call).await?;
        let request =
            CronJobRunRequest { namespace, name, uid, job_name, changes: Some(changes.into()), dry_run: vec![] };
        let (job, warnings) = cron_runs::run(&call.face.registry, &call.ctx, &request, &options).await?;
        return Ok(answer::with_warnings(review::created(&job), &warnings));
    }
    if subresource == "backfill" {
        let BackfillBody { mut cron_jobs, from, to, parallelism, skip_succeeded, rerun, restart } =
            sent(&mut call).await?;
        cron_jobs.push(name);
        let dry_run = call.query.all("dryRun");
        let request =
            BackfillRequest { namespace, cron_jobs, from, to, parallelism, skip_succeeded, dry_run, rerun, restart };
        let response = cron_runs::backfill(&call.face.registry, &call.ctx, &request).await?;
        return Ok(answer::with_warnings(answer::json(201, &backfill_json(&response)), &response.warnings));
    }
    let permit = call.permit(target, "retry")?;
    let RetryBody { changes, rerun, latest, from_checkpoint, also_change, indexes, skip_indexes, accept_reason, force } =
        if subresource == "retry" { unchanged(&mut call).await? } else { sent(&mut call).await? };
    let changes = Some(changes.into());
    let request = JobRetryWithRequest {
        uid,
        changes,
        rerun,
        latest,
        from_checkpoint,
        also_change,
        indexes,
        skip_indexes,
        accept_reason,
        force,
        ..Default::default()
    };
    let retried = call.face.registry.retry_as(&call.ctx, permit, &request, &options).await?;
    Ok(answer::with_warnings(review::created(&retried.jobs), &retried.warnings))
}

/// `jobs/retry` ignores its body, unless that asks for changes.
async fn unchanged(call: &mut Call) -> Result<RetryBody, StatusError> {
    let bytes = body::read_up_to(BODY_MAX, std::mem::take(&mut call.body)).await?;
    let sent: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    match CHANGE_KEYS.iter().find(|key| sent.get(key).is_some() || call.query.has(key)) {
        Some(key) => Err(status::bad_request(format!("jobs/retry does not take {key}; use jobs/retrywith"))),
        None => Ok(RetryBody::default()),
    }
}

fn backfill_json(response: &BackfillResponse) -> Value {
    let run = |run: &BackfillRun| {
        let BackfillRun { scheduled_time, job, uid, state, message } = run;
        let at = time::opt(scheduled_time).map(time::rfc3339);
        json!({"scheduledTime": at, "job": job, "uid": uid, "state": state, "message": message})
    };
    let steps = response.steps.iter();
    let steps =
        steps.map(|step| json!({"cronJob": step.cron_job, "runs": step.runs.iter().map(run).collect::<Value>()}));
    json!({
        "apiVersion": "batch/v1", "kind": "Backfill", "name": response.name, "resumed": response.resumed,
        "steps": steps.collect::<Value>(), "plan": response.plan.iter().map(api::repair::text::to_json).collect::<Value>(),
    })
}
