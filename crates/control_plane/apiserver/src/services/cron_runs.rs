//! Manual runs and backfills of CronJobs. Both need only `get` on the CronJobs and `create` on Jobs, like a client that does
//! the same by itself.

use std::collections::{BTreeSet, HashMap};

use api::cron_backfill::{self, Action, Run};
use api::kind::Kind;
use api::meta::Object;
use api::verdict::Verdict;
use api::{cron_run, job_changes, retry, status, time};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::version;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{BackfillRequest, BackfillResponse, BackfillRun, BackfillStep, CronJobRunRequest};

use super::history;
use crate::registry::runs::all;
use crate::registry::{Registry, StatusError, WriteOptions};

/// The CronJobs of one backfill.
const STEPS_MAX: usize = 200;
/// The scheduled times of all of them together.
const RUNS_MAX: usize = 5_000;

fn target<'a, K: Kind>(namespace: &'a str, name: &'a str) -> Target<'a> {
    Target { resource: resource_of::<K>(), namespace, name }
}

/// Authorizes the caller for all of them before it reads any.
async fn cron_jobs(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    names: &[&str],
) -> Result<Vec<CronJob>, StatusError> {
    registry.permit(ctx, "create", target::<Job>(namespace, ""), "")?;
    for name in names {
        registry.permit(ctx, "get", target::<CronJob>(namespace, name), "")?;
    }
    registry.caches.consistent().await?;
    let get = |name: &&str| {
        let stored = registry.cached(target::<CronJob>(namespace, name));
        stored.and_then(|stored| stored.decode().downcast()).ok_or_else(|| status::not_found(CronJob::INFO, name))
    };
    names.iter().map(get).collect()
}

/// Starts a manual run, and returns its Job and warnings. `options` count instead of the request's `dry_run`.
///
/// # Errors
/// 400 for invalid changes, 403 also if its Pods could not run with them or the cluster version is too low, 404, 409.
pub(crate) async fn run(
    registry: &Registry,
    ctx: &RequestContext,
    request: &CronJobRunRequest,
    options: &WriteOptions,
) -> Result<(Job, Vec<String>), StatusError> {
    let CronJobRunRequest { namespace, name, uid, job_name, .. } = request;
    let cron_job = cron_jobs(registry, ctx, namespace, &[name]).await?.remove(0);
    if !uid.is_empty() && uid != cron_job.uid() {
        return Err(status::precondition_failed(CronJob::INFO, name, "UID", uid, cron_job.uid()));
    }
    let mut job =
        if job_name.is_empty() { cron_run::unnamed(&cron_job) } else { cron_run::by_hand(&cron_job, job_name.clone()) };
    if let Some(changes) = request.changes.as_ref().filter(|changes| !job_changes::is_empty(changes)) {
        registry.require_changes_supported(target::<CronJob>(namespace, name))?;
        registry.change_job(ctx, &mut job, changes, &[])?;
    }
    let done = registry.one(ctx, registry.job_creation(ctx, namespace, job, options)?, options.dry_run).await?;
    Ok((done.object.downcast().expect("a Job was created"), done.warnings))
}

/// Creates the Jobs of past times, after admission has accepted all of them. Any `dry_run` makes it a preview.
///
/// # Errors
/// 400 for an invalid or too long range, 403, 404, and those of admission.
pub(crate) async fn backfill(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
) -> Result<BackfillResponse, StatusError> {
    let (namespace, options) = (&request.namespace, WriteOptions::default());
    let mut steps = plan(registry, ctx, request).await?;
    let new = steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
    let asks: Result<Vec<_>, _> =
        new.map(|run| registry.job_creation(ctx, namespace, run.job.clone(), &options)).collect();
    threads::in_place(|| registry.admit_all(ctx, &asks?))?;
    let mut response = BackfillResponse::default();
    let mut execution = Execution { registry, ctx, namespace, retries: HashMap::new(), warnings: Vec::new() };
    for step in &mut steps {
        let mut runs = Vec::new();
        for run in &mut step.runs {
            if request.dry_run.is_empty() {
                execution.perform(run).await.map_err(|error| interrupted(&error, run, step.range.1))?;
            }
            runs.push(BackfillRun {
                scheduled_time: cron_run::scheduled_time(&run.job).map(time::to_time),
                job: run.job.name().to_owned(),
                uid: run.job.uid().to_owned(),
                state: run.action.word().to_owned(),
                message: run.note().unwrap_or_default(),
            });
        }
        runs.sort_by_key(|run| time::opt(&run.scheduled_time));
        response.steps.push(BackfillStep { cron_job: step.cron_job.name().to_owned(), runs });
    }
    response.warnings = execution.warnings;
    Ok(response)
}

async fn plan(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
) -> Result<Vec<cron_backfill::Step>, StatusError> {
    let namespace = &request.namespace;
    registry.permit(ctx, "list", target::<Job>(namespace, ""), "")?;
    let names = Vec::from_iter(request.cron_jobs.iter().map(String::as_str).collect::<BTreeSet<_>>());
    if !(1..=STEPS_MAX).contains(&names.len()) {
        return Err(status::bad_request(format!("a backfill takes 1 to {STEPS_MAX} CronJobs, got {}", names.len())));
    }
    let mut cron_jobs = cron_jobs(registry, ctx, namespace, &names).await?;
    for cron_job in &mut cron_jobs {
        add_recorded_successes(registry, ctx, cron_job);
    }
    let planned = threads::in_place(|| {
        let jobs: Vec<Job> = all(&registry.caches, namespace).collect();
        cron_backfill::plan(cron_jobs, &jobs, request, ctx.now, version::current(&registry.caches), RUNS_MAX)
    });
    let mut steps = planned.map_err(|error| status::bad_request(error.to_string()))?;
    for run in steps.iter_mut().flat_map(|step| &mut step.runs).filter(|run| run.action == Action::Retry) {
        let job = target::<Job>(namespace, run.job.name());
        if registry.authorizer.permit(&ctx.identity, "create", job, "retry").is_err() {
            run.action = Action::Failed;
        }
    }
    Ok(steps)
}

/// A CronJob's status may hold only its last 20 runs, and the pipeline's grid also shows those of the history.
fn add_recorded_successes(registry: &Registry, ctx: &RequestContext, cron_job: &mut CronJob) {
    let entries = history::records_of(registry, ctx, cron_job.namespace(), cron_job.name());
    let attempts = entries.iter().map(|entry| {
        let name = if entry.retry_of.is_empty() { &entry.name } else { &entry.retry_of };
        (name.to_string(), entry.verdict == Verdict::Succeeded)
    });
    cron_backfill::add_successes(cron_job, attempts.collect());
}

struct Execution<'a> {
    registry: &'a Registry,
    ctx: &'a RequestContext,
    namespace: &'a str,
    /// The retries so far, by the name of their first attempt. A retry includes the later steps of its night.
    retries: HashMap<String, Job>,
    warnings: Vec<String>,
}

impl Execution<'_> {
    /// Updates `run` to what has happened.
    async fn perform(&mut self, run: &mut Run) -> Result<(), StatusError> {
        let (Execution { registry, ctx, namespace, .. }, options) = (&*self, WriteOptions::default());
        let name = retry::known_as(&run.job).to_owned();
        match run.action {
            _ if self.retries.contains_key(&name) => {}
            Action::Create => {
                let ask = registry.job_creation(ctx, namespace, run.job.clone(), &options)?;
                match registry.one(ctx, ask, false).await {
                    Err(error) if error.is_already_exists() => run.action = Action::Exists,
                    done => run.job = done?.object.downcast().expect("a Job was created"),
                }
            }
            Action::Retry => {
                let permit = registry.permit(ctx, "create", target::<Job>(namespace, &name), "retry")?;
                // Its upstream run was created after the request had arrived.
                let ctx = RequestContext { now: registry.now(), ..(*ctx).clone() };
                match registry.retry(&ctx, permit, "", &options).await {
                    // Another dependency has failed too.
                    Err(error) if error.is_conflict() => run.action = Action::Failed,
                    retried => {
                        let retried = retried?;
                        self.warnings.extend(retried.warnings);
                        self.retries.extend(retried.jobs.items.into_iter().map(|it| (retry::known_as(&it).into(), it)));
                    }
                }
            }
            Action::Exists | Action::Failed | Action::Succeeded => {}
        }
        if let Some(retry) = self.retries.get(&name) {
            (run.action, run.job) = (Action::Retry, retry.clone());
        }
        Ok(())
    }
}

/// The error of a backfill that may have created some Jobs.
fn interrupted(error: &StatusError, run: &Run, to: time::Instant) -> StatusError {
    let (cause, name, to) = (error.message(), run.job.name(), time::rfc3339(to));
    let message = format!(
        "the backfill stopped at Job {name}: {cause}; to create the rest, repeat it up to {to} and skip the succeeded times"
    );
    status::failure(error.code(), error.reason(), message)
}
