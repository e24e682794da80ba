//! The actions that create Jobs. Each authorizes the caller before it reads the body.

use api::meta::Object;
use api::retry;
use api::status::{self, StatusError};
use api::time::{self, Instant};
use apiserver_core::auth::audit;
use axum::body::Body;
use proto::batch_v1::Job;
use proto::raftsman_v1::{BackfillRequest, BackfillStep, CronJobRunRequest, JobRetryWithRequest};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::actions::{ActionResult, JobRef};
use super::call::{Call, millis, non_empty, options, target};
use super::contract::{Time, responses};
use super::params::Params;
use super::plan::{self, PlanRow};
use crate::frontends::rest::{CHANGES_BODY_MAX, Changes, read_body};
use crate::registry::WriteOptions;
use crate::services::{backfills, cron_runs};

/// The notes about single runs that a backfill shows.
const NOTES_MAX: usize = 3;
/// The times that it names for each CronJob.
const TIMES_MAX: usize = 4;
/// The Jobs that it names as running again.
const REPEATED_MAX: usize = 200;

pub(super) async fn read<T: DeserializeOwned + Default>(body: Body) -> Result<T, StatusError> {
    let bytes = read_body(CHANGES_BODY_MAX, body).await?;
    if bytes.is_empty() {
        return Ok(T::default());
    }
    serde_json::from_slice(&bytes).map_err(invalid_body)
}

fn invalid_body(error: impl std::fmt::Display) -> StatusError {
    status::bad_request(format!("invalid request body: {error}"))
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RetryBody {
    latest: bool,
    dry_run: bool,
    indexes: String,
    skip_indexes: String,
    accept_reason: String,
    /// Flattening `Changes` itself would let unknown fields pass.
    #[serde(flatten)]
    changes: Map<String, Value>,
}

fn created(job: &Job, message: String, warnings: Vec<String>) -> ActionResult {
    let job = JobRef { ns: job.namespace().into(), name: job.name().into(), uid: job.uid().into() };
    ActionResult { message, job: Some(job), warnings: Some(warnings), ..ActionResult::default() }
}

fn authorize_creation(call: &Call) -> Result<(), StatusError> {
    call.params.require_object(true)?;
    call.registry().permit(&call.ctx, "create", target::<Job>(&call.params.namespace, ""), "").map(drop)
}

pub(super) async fn retry(call: &Call, body: Body, rerun: bool) -> Result<ActionResult, StatusError> {
    let (Params { name, uid, .. }, permit) = (&call.params, call.permit::<Job>("create", "retry")?);
    let RetryBody { latest, dry_run, indexes, skip_indexes, accept_reason, changes } = read(body).await?;
    if dry_run {
        audit::dry_run();
    }
    let changes = Some(serde_json::from_value::<Changes>(changes.into()).map_err(invalid_body)?.into());
    let request = JobRetryWithRequest {
        uid: uid.clone(),
        changes,
        rerun,
        latest,
        indexes,
        skip_indexes,
        accept_reason,
        ..JobRetryWithRequest::default()
    };
    let retried = call.registry().retry_as(&call.ctx, permit, &request, &WriteOptions { dry_run, ..options() }).await?;
    let jobs = retried.jobs.items;
    let job = jobs.first().ok_or_else(|| status::internal_error("the retry created no Job"))?;
    let dependents = match jobs.len() - 1 {
        0 => String::new(),
        1 => ", with 1 Job that depends on it".to_owned(),
        count => format!(", with {count} Jobs that depend on it"),
    };
    let verb = if !request.accept_reason.is_empty() {
        "is accepted"
    } else if rerun {
        "runs again"
    } else {
        "is retried"
    };
    let result = created(job, format!("Job {name} {verb} as {}{dependents}.", job.name()), retried.warnings);
    let names = jobs.iter().map(|job| retry::known_as(job).to_owned()).collect();
    Ok(ActionResult { retried: Some(names), plan: Some(plan::rows(&retried.plan)), ..result })
}

pub(super) async fn cancel_backfill(call: &Call) -> Result<ActionResult, StatusError> {
    call.params.require_object(true)?;
    let Params { namespace, name, .. } = &call.params;
    let response = backfills::cancel(call.registry(), &call.ctx, namespace, name, &options()).await?;
    let spared = response
        .spared
        .iter()
        .take(NOTES_MAX)
        .map(|job| format!("{job} still runs, because it handles a Job that has already run"));
    let count = response.cancelled.len();
    let message = format!("Backfill {name}: {count} {} cancelled.", if count == 1 { "Job was" } else { "Jobs were" });
    Ok(ActionResult { message, warnings: Some(spared.collect()), ..ActionResult::default() })
}

pub(super) async fn run(call: &Call, body: Body) -> Result<ActionResult, StatusError> {
    authorize_creation(call)?;
    let Params { namespace, name, uid, .. } = call.params.clone();
    let changes = Some(read::<Changes>(body).await?.into());
    let request = CronJobRunRequest { namespace, name, uid, changes, ..CronJobRunRequest::default() };
    let (job, warnings) = cron_runs::run(call.registry(), &call.ctx, &request, &options()).await?;
    Ok(created(&job, format!("Job {} was created.", job.name()), warnings))
}

/// The body of `POST /ui/api/actions/backfill?ns=&name=`. Both ends of the range are inclusive.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Backfill {
    /// Upstream first.
    cron_jobs: Vec<String>,
    from: Time,
    to: Time,
    parallel: u32,
    skip_succeeded: bool,
    #[serde(default)]
    rerun: bool,
    #[serde(default)]
    restart: bool,
    dry_run: bool,
}

responses!(
    pub(super) struct BackfillResult {
        steps: Vec<BackfillCounts>,
        /// The first 200 Jobs that are new attempts of existing ones.
        repeated: Vec<String>,
        warnings: Vec<String>,
        /// Absent if its Jobs only replace waiting ones that belong to no backfill.
        name: Option<String>,
        /// It continues an earlier backfill of that name.
        resumed: bool,
        plan: Vec<PlanRow>,
    }

    /// The number of a CronJob's scheduled times, by what happens to them.
    struct BackfillCounts {
        name: String,
        /// The first 4 that get a Job.
        times: Vec<Time>,
        created: usize,
        existing: usize,
        failed: usize,
        skipped: usize,
    }
);

pub(super) async fn backfill(call: &Call, body: Body) -> Result<BackfillResult, StatusError> {
    authorize_creation(call)?;
    let Backfill { cron_jobs, from, to, parallel, skip_succeeded, rerun, restart, dry_run } = read(body).await?;
    if dry_run {
        audit::dry_run();
    }
    let text = |at| Instant::from_timestamp_millis(at).map_or_else(|| at.to_string(), time::rfc3339);
    let request = BackfillRequest {
        namespace: call.params.namespace.clone(),
        cron_jobs,
        from: text(from),
        to: text(to),
        parallelism: parallel,
        skip_succeeded,
        rerun,
        restart,
        dry_run: Vec::from_iter(dry_run.then(|| "All".to_owned())),
    };
    let response = cron_runs::backfill(call.registry(), &call.ctx, &request).await?;
    let runs = response.steps.iter().flat_map(|step| &step.runs);
    let repeated =
        runs.clone().filter(|run| run.state == "Retried").take(REPEATED_MAX).map(|run| run.job.clone()).collect();
    let mut notes = runs.map(|run| &run.message).filter(|note| !note.is_empty());
    let mut warnings: Vec<String> = response.warnings.iter().chain(notes.by_ref().take(NOTES_MAX)).cloned().collect();
    warnings.extend(
        Some(notes.count()).filter(|more| *more > 0).map(|more| format!("{more} more such notes are not shown")),
    );
    Ok(BackfillResult {
        steps: response.steps.iter().map(summary).collect(),
        repeated,
        warnings,
        name: non_empty(&response.name),
        resumed: response.resumed,
        plan: plan::rows(&response.plan),
    })
}

fn summary(step: &BackfillStep) -> BackfillCounts {
    let with = |states: &'static [&str]| step.runs.iter().filter(move |run| states.contains(&run.state.as_str()));
    let created = with(&["Created", "Retried"]);
    BackfillCounts {
        name: step.cron_job.clone(),
        times: created.clone().take(TIMES_MAX).filter_map(|run| millis(&run.scheduled_time)).collect(),
        created: created.count(),
        existing: with(&["Exists"]).count(),
        failed: with(&["Failed"]).count(),
        skipped: with(&["Succeeded"]).count(),
    }
}
