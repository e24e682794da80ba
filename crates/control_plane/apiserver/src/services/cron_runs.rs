//! Manual runs and backfills of CronJobs. Both need only `get` on the CronJobs and `create` on Jobs, like a client that does
//! the same by itself.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use api::cron_backfill::progress::{self, Attempts};
use api::cron_backfill::{Action, Cluster, Executor, Outcome, Run, rerun, resume};
use api::kind::Kind;
use api::meta::Object;
use api::verdict::Verdict;
use api::{cron_run, job_changes, repair, status, time};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{BackfillRequest, BackfillResponse, BackfillRun, BackfillStep, CronJobRunRequest};

use super::{history, lineage};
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
/// 400 for invalid changes, 403 also if its Pods could not run with them, 404, 409.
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
        registry.change_job(ctx, &mut job, changes, &[])?;
    }
    let done = registry.one(ctx, registry.job_creation(ctx, namespace, job, options)?, options.dry_run).await?;
    Ok((done.object.downcast().expect("a Job was created"), done.warnings))
}

/// Creates the Jobs of past times, after admission has accepted all of them. Any `dry_run` makes it a preview.
///
/// # Errors
/// 400 for an invalid or too long range, 403, 404, 409 if an input is gone or a waiting run cannot be replaced, and those of admission.
pub(crate) async fn backfill(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
) -> Result<BackfillResponse, StatusError> {
    let (namespace, options) = (&request.namespace, WriteOptions::default());
    let Planned { plan, reviewed, replaced } = plan(registry, ctx, request).await?;
    let rerun::Plan { mut steps, mut warnings, name, is_resumed } = plan;
    warnings.extend(reviewed.warnings);
    let mut executor = Executor::new(Caller { registry, ctx, replaced });
    let new = steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
    let asks: Result<Vec<_>, _> =
        new.map(|run| registry.job_creation(ctx, namespace, run.job.clone(), &options)).collect();
    threads::in_place(|| registry.admit_all(ctx, &asks?))?;
    let mut response = BackfillResponse { steps: Vec::new(), warnings, name, resumed: is_resumed, plan: reviewed.runs };
    if request.dry_run.is_empty() {
        let to = steps.iter().map(|step| step.range.1).max().unwrap_or(ctx.now);
        let mut created = HashMap::new();
        for run in resume::in_order(&mut steps, request) {
            let performed = async {
                use_standby_if_needed(registry, run, &created).await?;
                executor.perform(run).await
            };
            let outcome = performed.await.map_err(|error| interrupted(&error, run, to, request, &response.name))?;
            if matches!(run.action, Action::Create | Action::Retry) {
                created.insert(api::retry::known_as(&run.job).to_owned(), run.job.uid().to_owned());
            }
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

/// Gives a kept Job a new attempt after all, if it has started before its inputs got theirs. Those are `created` by now.
async fn use_standby_if_needed(
    registry: &Registry,
    run: &mut Run,
    created: &HashMap<String, String>,
) -> Result<(), StatusError> {
    let Some(standby) = run.standby.take() else { return Ok(()) };
    registry.caches.consistent().await?;
    let kept = registry.cached(target::<Job>(run.job.namespace(), run.job.name()));
    let kept = kept.and_then(|kept| kept.decode().downcast::<Job>());
    if kept.is_some_and(|kept| resume::has_read_old_input(&kept, created)) {
        run.job = standby;
        run.action = Action::Create;
    }
    Ok(())
}

/// A backfill that has passed its review.
struct Planned {
    plan: rerun::Plan,
    reviewed: repair::Plan,
    /// The attempts that have not started and give way to new ones, by the names of those.
    replaced: HashMap<String, Job>,
}

async fn plan(registry: &Registry, ctx: &RequestContext, request: &BackfillRequest) -> Result<Planned, StatusError> {
    let namespace = &request.namespace;
    let cron_jobs = read_cron_jobs(registry, ctx, request).await?;
    let first = &request.cron_jobs[0];
    let jobs: Vec<Job> = threads::in_place(|| all(&registry.caches, namespace).collect());
    history::catch_up(registry).await?;
    let attempts = threads::in_place(|| history::attempts(registry, ctx, namespace, &jobs));
    let first_name = progress::first_name(request, cron_jobs.values());
    let outdated = threads::in_place(|| outdated_runs(registry, namespace, &attempts, &first_name));
    let state = resume::Namespace { cron_jobs: &cron_jobs, jobs: &jobs, attempts: &attempts, outdated: &outdated };
    let mut plan = threads::in_place(|| resume::plan(&state, request, ctx.now, RUNS_MAX))
        .map_err(|error| status::bad_request(error.to_string()))?;
    for run in plan.steps.iter_mut().flat_map(|step| &mut step.runs) {
        let is_attempt = run.action == Action::Create && api::retry::known_as(&run.job) != run.job.name();
        if is_attempt {
            registry.permit(ctx, "create", target::<Job>(namespace, ""), "retry")?;
        }
        let job = target::<Job>(namespace, run.job.name());
        if run.action == Action::Retry && registry.authorizer.permit(&ctx.identity, "create", job, "retry").is_err() {
            run.action = Action::Failed;
        }
    }
    let drafts = resume::drafts(&plan, &state);
    let mut replaced = HashMap::new();
    for draft in &drafts {
        if let Some(waiting) = draft.previous.filter(|previous| resume::is_waiting(previous)) {
            registry.permit(ctx, "create", target::<Job>(namespace, waiting.name()), "cancel")?;
            replaced.insert(draft.job.name().to_owned(), waiting.clone());
        }
    }
    let reviewed = registry.review_backfill(ctx, namespace, first, &drafts, &jobs).await?;
    Ok(Planned { plan, reviewed, replaced })
}

/// The requested CronJobs with the successes in their history, and for a rerun all others.
async fn read_cron_jobs(
    registry: &Registry,
    ctx: &RequestContext,
    request: &BackfillRequest,
) -> Result<BTreeMap<String, CronJob>, StatusError> {
    let namespace = &request.namespace;
    registry.permit(ctx, "list", target::<Job>(namespace, ""), "")?;
    let names = Vec::from_iter(request.cron_jobs.iter().map(String::as_str).collect::<BTreeSet<_>>());
    if !(1..=STEPS_MAX).contains(&names.len()) {
        return Err(status::bad_request(format!("a backfill takes 1 to {STEPS_MAX} CronJobs, got {}", names.len())));
    }
    let mut cron_jobs = cron_jobs(registry, ctx, namespace, &names).await?;
    Executor::new(Caller { registry, ctx, replaced: HashMap::new() }).read_history(&mut cron_jobs).await?;
    if request.rerun {
        registry.permit(ctx, "list", target::<CronJob>(namespace, ""), "")?;
        registry.permit(ctx, "create", target::<Job>(namespace, ""), "retry")?;
        cron_jobs.extend(all::<CronJob>(&registry.caches, namespace).filter(|other| !names.contains(&other.name())));
    }
    Ok(cron_jobs.into_iter().map(|cron_job| (cron_job.name().to_owned(), cron_job)).collect())
}

/// Of the runs that the backfills with this [`progress::first_name`] have done, those whose inputs have been replaced since.
fn outdated_runs(registry: &Registry, namespace: &str, attempts: &Attempts, name: &str) -> HashSet<String> {
    let mut resolver = lineage::resolver(registry, namespace);
    let done =
        attempts.all().filter(|attempt| attempt.verdict == Verdict::Succeeded && attempt.backfill.starts_with(name));
    done.filter(|attempt| resolver.outdated(&attempt.run, &attempt.cron_job).is_some())
        .map(|attempt| attempt.run.clone())
        .collect()
}

/// The registry, with the permissions of the request's user.
struct Caller<'a> {
    registry: &'a Registry,
    ctx: &'a RequestContext,
    /// See [`Planned::replaced`].
    replaced: HashMap<String, Job>,
}

impl Cluster for Caller<'_> {
    type Error = StatusError;

    fn reason(error: &StatusError) -> &str {
        error.reason()
    }

    async fn history(&self, cron_job: &CronJob) -> Result<Vec<(String, bool)>, StatusError> {
        let entries = history::records_of(self.registry, self.ctx, cron_job.namespace(), cron_job.name());
        let attempts = entries.iter().filter(|entry| entry.verdict != Verdict::Cancelled).map(|entry| {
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
        if let Some(waiting) = self.replaced.get(job.name())
            && let Some(created) = self.registry.replace_waiting(ctx, waiting, &job).await?
        {
            return Ok(created);
        }
        let rerun_attempt = api::rerun::is_attempt(&job).then(|| job.name().to_owned());
        let creation = self.registry.job_creation(ctx, &namespace, job, &options)?;
        match (self.registry.one(ctx, creation, false).await, rerun_attempt) {
            // A Job that has appeared since the plan may have the old template or inputs, so a rerun cannot count it.
            (Err(error), Some(name)) if error.reason() == "AlreadyExists" => {
                Err(status::conflict(Job::INFO, &name, "another attempt of that run was created meanwhile"))
            }
            (created, _) => Ok(created?.object.downcast().expect("a Job was created")),
        }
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
fn interrupted(
    error: &StatusError,
    run: &Run,
    to: time::Instant,
    request: &BackfillRequest,
    backfill: &str,
) -> StatusError {
    let (cause, name, to) = (error.message(), run.job.name(), time::rfc3339(to));
    let rest = match cron_run::scheduled_time(&run.job).filter(|_| request.rerun) {
        _ if !backfill.is_empty() => format!("repeat it, without --restart, which resumes {backfill}"),
        Some(at) => format!("repeat it from the night of {} when its Jobs have finished", time::rfc3339(at)),
        None => format!("repeat it up to {to} and skip the succeeded times"),
    };
    let message = format!("the backfill stopped at Job {name}: {cause}; to create the rest, {rest}");
    status::failure(error.code(), error.reason(), message)
}
