//! Manual runs and backfills of CronJobs. Both need only `get` on the CronJobs and `create` on Jobs, like a client that does
//! the same by itself.

use std::collections::BTreeSet;

use api::cron_backfill::{self, Action, Cluster, Executor, Outcome, Run, rerun};
use api::kind::Kind;
use api::meta::Object;
use api::verdict::Verdict;
use api::{cron_run, job_changes, status, time};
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
/// 400 for an invalid or too long range, 403, 404, 409 if a run that is to be rerun has not started, and those of admission.
pub(crate) async fn backfill(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
) -> Result<BackfillResponse, StatusError> {
    let (namespace, options) = (&request.namespace, WriteOptions::default());
    let mut executor = Executor::new(Caller { registry, ctx });
    let rerun::Plan { mut steps, warnings } = plan(registry, ctx, request, &executor).await?;
    let new = steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
    let asks: Result<Vec<_>, _> =
        new.map(|run| registry.job_creation(ctx, namespace, run.job.clone(), &options)).collect();
    threads::in_place(|| registry.admit_all(ctx, &asks?))?;
    let mut response = BackfillResponse { steps: Vec::new(), warnings };
    if request.dry_run.is_empty() {
        let mut runs = Vec::new();
        for step in &mut steps {
            runs.extend(step.runs.iter_mut().map(|run| (run, step.range.1)));
        }
        if request.rerun {
            // An interruption then leaves whole nights. Equal times stay upstream first.
            runs.sort_by_cached_key(|(run, _)| cron_run::scheduled_time(&run.job));
        }
        for (run, to) in runs {
            let outcome = executor.perform(run).await.map_err(|error| interrupted(&error, run, to, request))?;
            response.warnings.extend(outcome.warnings);
        }
    }
    for step in &steps {
        let mut runs = Vec::new();
        for run in &step.runs {
            runs.push(BackfillRun {
                scheduled_time: cron_run::scheduled_time(&run.job).map(time::to_time),
                job: run.job.name().to_owned(),
                uid: run.job.uid().to_owned(),
                state: run.state().to_owned(),
                message: run.note().unwrap_or_default(),
            });
        }
        runs.sort_by_key(|run| time::opt(&run.scheduled_time));
        response.steps.push(BackfillStep { cron_job: step.cron_job.name().to_owned(), runs });
    }
    Ok(response)
}

async fn plan(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
    executor: &Executor<Caller<'_>>,
) -> Result<rerun::Plan, StatusError> {
    let namespace = &request.namespace;
    registry.permit(ctx, "list", target::<Job>(namespace, ""), "")?;
    let names = Vec::from_iter(request.cron_jobs.iter().map(String::as_str).collect::<BTreeSet<_>>());
    if !(1..=STEPS_MAX).contains(&names.len()) {
        return Err(status::bad_request(format!("a backfill takes 1 to {STEPS_MAX} CronJobs, got {}", names.len())));
    }
    let mut cron_jobs = cron_jobs(registry, ctx, namespace, &names).await?;
    executor.read_history(&mut cron_jobs).await?;
    if request.rerun {
        return threads::in_place(|| plan_rerun(registry, ctx, request, cron_jobs));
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
    Ok(rerun::Plan { steps, warnings: Vec::new() })
}

/// `cron_jobs` are the named ones.
fn plan_rerun(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
    mut cron_jobs: Vec<CronJob>,
) -> Result<rerun::Plan, StatusError> {
    let (namespace, first) = (&request.namespace, &request.cron_jobs[0]);
    registry.permit(ctx, "list", target::<CronJob>(namespace, ""), "")?;
    registry.permit(ctx, "create", target::<Job>(namespace, ""), "retry")?;
    rerun::require_version(version::current(&registry.caches))
        .map_err(|error| status::forbidden(CronJob::INFO, first, &error.to_string()))?;
    let others = all::<CronJob>(&registry.caches, namespace);
    cron_jobs.extend(others.filter(|other| request.cron_jobs.iter().all(|name| name != other.name())));
    let jobs: Vec<Job> = all(&registry.caches, namespace).collect();
    rerun::plan(cron_jobs, &jobs, request, ctx.now, RUNS_MAX).map_err(|error| match error {
        rerun::Error::Waiting(..) => status::conflict(CronJob::INFO, first, &error.to_string()),
        _ => status::bad_request(error.to_string()),
    })
}

/// The registry, with the permissions of the request's user.
struct Caller<'a> {
    registry: &'a Registry,
    ctx: &'a RequestContext,
}

impl Cluster for Caller<'_> {
    type Error = StatusError;

    fn reason(error: &StatusError) -> &str {
        error.reason()
    }

    async fn history(&self, cron_job: &CronJob) -> Result<Vec<(String, bool)>, StatusError> {
        let entries = history::records_of(self.registry, self.ctx, cron_job.namespace(), cron_job.name());
        let attempts = entries.iter().map(|entry| {
            let name = if entry.retry_of.is_empty() { &entry.name } else { &entry.retry_of };
            (name.to_string(), entry.verdict == Verdict::Succeeded)
        });
        Ok(attempts.collect())
    }

    async fn create(&self, job: Job) -> Result<Job, StatusError> {
        let (namespace, options) = (job.namespace().to_owned(), WriteOptions::default());
        // Attempts are ordered by their creation times, and the first one may be newer than the request.
        let first = self.registry.cached(target::<Job>(&namespace, api::retry::known_as(&job)));
        let first = first.and_then(|first| first.decode().downcast::<Job>()?.created_at());
        let now = first
            .filter(|at| !api::clock::is_future(*at, self.ctx.now))
            .map_or(self.ctx.now, |at| at.max(self.ctx.now));
        let ctx = &RequestContext { now, ..self.ctx.clone() };
        let creation = self.registry.job_creation(ctx, &namespace, job, &options)?;
        Ok(self.registry.one(ctx, creation, false).await?.object.downcast().expect("a Job was created"))
    }

    async fn retry(&self, namespace: &str, name: &str) -> Result<Outcome, StatusError> {
        let permit = self.registry.permit(self.ctx, "create", target::<Job>(namespace, name), "retry")?;
        // Its upstream run was created after the request had arrived.
        let ctx = RequestContext { now: self.registry.now(), ..self.ctx.clone() };
        let retried = self.registry.retry(&ctx, permit, "", &WriteOptions::default()).await?;
        Ok(Outcome { created: retried.jobs.items, warnings: retried.warnings })
    }
}

/// The error of a backfill that may have created some Jobs.
fn interrupted(error: &StatusError, run: &Run, to: time::Instant, request: &BackfillRequest) -> StatusError {
    let (cause, name, to) = (error.message(), run.job.name(), time::rfc3339(to));
    let rest = match cron_run::scheduled_time(&run.job).filter(|_| request.rerun) {
        Some(at) => format!("repeat it from the night of {} when its Jobs have finished", time::rfc3339(at)),
        None => format!("repeat it up to {to} and skip the succeeded times"),
    };
    let message = format!("the backfill stopped at Job {name}: {cause}; to create the rest, {rest}");
    status::failure(error.code(), error.reason(), message)
}
