//! `jobs/retry`: runs a Job again, and those that failed because of it. `api::retry` decides; here it is written.

mod code;
mod deleted;
mod related;
mod review;
mod services;
mod tasks;
mod upstream;

use std::collections::HashSet;
use std::time::Duration;

use api::checkpoint::Start;
use api::cron_backfill::resume;
use api::job_state::{self, JobState};
use api::meta::Object;
use api::retry::{self, Scope, template};
use api::time::Instant;
use api::{clock, status};
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Target, resource_of};
use proto::batch_v1::{Job, JobList};
use proto::meta_v1::{ListMeta, ObjectMeta};
use proto::raftsman_v1::{JobRetryWithRequest, PlannedRun};

use super::ask::Check;
use super::{Ask, GroupAsk, Registry, StatusError, WriteOptions};
use upstream::Lookup;

/// How many unstarted followers are checked, because a transaction has a limit.
const CHECKS_MAX: usize = 32;
/// How often a retry is decided again because one of them has changed.
const ATTEMPTS_MAX: usize = 5;
/// The names in `also_change`.
const NAMES_MAX: usize = 1000;

/// What a retry is decided from.
struct Observed {
    /// The latest attempt of the named Job.
    start: Job,
    /// The related Jobs, with the deleted ones that are retried.
    jobs: Vec<Job>,
    scope: Scope,
    warnings: Vec<String>,
}

/// The result of a retry.
#[derive(Debug)]
pub struct Retried {
    /// The new Jobs. That of the named one comes first.
    pub jobs: JobList,
    /// What the retry does not repair, and what admission says about the changes.
    pub warnings: Vec<String>,
    /// The code and the inputs of each new Job.
    pub plan: Vec<PlannedRun>,
}

/// What becomes of a plan.
#[derive(Clone, Copy)]
enum Mode<'a> {
    Write(&'a WriteOptions),
    /// The request names files that may not be stored yet, so admission would reject its Jobs.
    PlanOnly,
}

/// Attempts are ordered by their creation times, so a retry is not dated before the earlier ones. Dates far in the future are
/// ignored, because the retry would then also replace every new Job of that name until then.
fn creation_time(retries: &[Job], jobs: &[Job], now: Instant) -> Instant {
    let names: HashSet<&str> = retries.iter().map(retry::known_as).collect();
    let attempts = jobs.iter().filter(|job| names.contains(retry::known_as(job)));
    attempts.filter_map(Job::created_at).filter(|at| !clock::is_future(*at, now)).fold(now, Instant::max)
}

impl Registry {
    /// [`Registry::retry_as`] without changes.
    ///
    /// # Errors
    /// The same.
    pub async fn retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        options: &WriteOptions,
    ) -> Result<Retried, StatusError> {
        self.retry_as(ctx, permit, &JobRetryWithRequest { uid: uid.to_owned(), ..Default::default() }, options).await
    }

    /// Creates the new Jobs, all in one group. A deleted Job is retried from its record. `permit` and `options` count instead
    /// of the request's namespace, name and `dry_run`.
    ///
    /// # Errors
    /// 400 for invalid changes, 403 if its Pods could not run with them, 404, 409 if the Job has not failed or somebody else
    /// runs it again, 413 if more depends on it than a group takes.
    pub async fn retry_as(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: &JobRetryWithRequest,
        options: &WriteOptions,
    ) -> Result<Retried, StatusError> {
        self.repair(ctx, permit, request, Mode::Write(options)).await
    }

    /// What [`Registry::retry_as`] would do. New uploads and tables need not be stored.
    ///
    /// # Errors
    /// The same.
    pub async fn plan_retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: &JobRetryWithRequest,
    ) -> Result<Retried, StatusError> {
        let has_files = request.table.is_some() || request.changes.iter().any(|changes| !changes.uploads.is_empty());
        let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
        self.repair(ctx, permit, request, if has_files { Mode::PlanOnly } else { Mode::Write(&dry_run) }).await
    }

    async fn repair(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: &JobRetryWithRequest,
        mode: Mode<'_>,
    ) -> Result<Retried, StatusError> {
        let target = permit.target();
        self.permit(ctx, "create", Target { name: "", ..target }, "")?;
        if request.also_change.len() > NAMES_MAX {
            return Err(status::bad_request(format!("at most {NAMES_MAX} other Jobs can be changed")));
        }
        tasks::validate(request)?;
        for _ in 0..ATTEMPTS_MAX {
            self.caches.consistent().await?;
            let Observed { start, jobs, scope, mut warnings } = self.observe_retry(ctx, permit, request).await?;
            let (repeated, mut plan) = threads::in_place(|| {
                (retry::repeated(&start, &jobs, &[], &scope), retry::plan_in(&start, &jobs, &scope))
            });
            if request.latest {
                self.require_templates(ctx, &repeated, &scope)?;
            }
            let accepted = usize::from(!request.accept_reason.is_empty());
            plan.retries[accepted..].iter().try_for_each(|retry| self.require_results(retry))?;
            let ctx = &RequestContext { now: creation_time(&plan.retries, &jobs, ctx.now), ..ctx.clone() };
            let waiting = retry::unstarted_followers(&plan.retries, &jobs, true);
            let stale = repeated[accepted..].iter().chain(&waiting);
            let stale = stale.filter(|job| !request.latest && self.has_newer_template(job));
            let newer_code: Vec<String> = stale.map(|job| retry::known_as(job).to_owned()).collect();
            warnings.splice(..0, code::template_warning(&start, &newer_code, scope.rerun));
            warnings.append(&mut plan.warnings);
            warnings.extend(self.change_retries(ctx, request, &repeated, &mut plan.retries, &scope, mode)?);
            warnings.extend(self.change_tasks(request, &repeated, &mut plan.retries, &scope)?);
            if accepted > 0 {
                self.accept(ctx, &request.accept_reason, &mut plan.retries, &waiting)?;
            }
            warnings.extend(self.check_services(&repeated[accepted..], &plan.retries[accepted..], request.force)?);
            let reviewed = self.review_retries(ctx, request, &repeated, &plan.retries, &jobs, &scope).await?;
            api::repair::tasks::require_repeated(&reviewed.runs[0], &scope.indexes)
                .map_err(|error| tasks::invalid(&start, &error))?;
            warnings.extend(reviewed.warnings);
            let Mode::Write(options) = mode else {
                return Ok(Retried {
                    jobs: JobList { metadata: None, items: plan.retries },
                    warnings,
                    plan: reviewed.runs,
                });
            };
            let waiting = retry::unstarted_followers(&plan.retries, &jobs, scope.replaces_result());
            let mut cancellations = Vec::new();
            for idle in repeated.iter().filter(|job| retry::is_idle(job)) {
                match self.cancellation(ctx, target, idle) {
                    Some(ask) => cancellations.push(ask),
                    None => warnings.push(format!("you may not cancel {}, so it runs before its retry", idle.name())),
                }
            }
            if let Some(jobs) = self.create_retries(ctx, target, plan.retries, cancellations, &waiting, options).await?
            {
                return Ok(Retried { jobs, warnings, plan: reviewed.runs });
            }
        }
        let cause = "its dependent Jobs were modified concurrently; try again";
        Err(status::conflict(target.resource.info, target.name, cause))
    }

    async fn observe_retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: &JobRetryWithRequest,
    ) -> Result<Observed, StatusError> {
        let (target, uid) = (permit.target(), request.uid.as_str());
        let mut scope = Scope {
            rerun: request.rerun,
            keeps_checkpoint: code::checkpoint_start(request)?.is_some_and(|start| start != Start::None),
            renewed: if request.latest {
                super::runs::all(&self.caches, target.namespace).collect()
            } else {
                Vec::new()
            },
            indexes: tasks::parse(&request.indexes)?,
            ..Scope::default()
        };
        // A Job that is missing from this view has its record by the revision that is read next.
        let cached = self.caches.kind(target.resource).view(target.namespace, 0).objects;
        self.history.reached(self.caches.revision()).await?;
        let named = match self.current(ctx, &permit) {
            Ok(live) if uid.is_empty() || live.uid() == uid => live.decode().downcast::<Job>().unwrap_or_default(),
            Err(error) if !error.is_not_found() => return Err(error),
            _ => self.recorded(ctx, target, uid, &scope).await?,
        };
        let conflict = |why: retry::Error| status::conflict(target.resource.info, named.name(), &why.to_string());
        let (mut live, mut jobs) = threads::in_place(|| (related::names(&cached), related::select(&cached, &named)));
        live.extend([named.name(), retry::known_as(&named)]);
        retry::add_deleted(&named, &mut jobs).map_err(conflict)?;
        if let Some(cron_job) = scope.template_for(&named) {
            let attempts = jobs.iter_mut().filter(|job| retry::known_as(job) == retry::known_as(&named));
            attempts.for_each(|job| template::drop_removed_dependencies(job, cron_job));
            let latest = retry::start(&named, &jobs, true);
            let is_whole = scope.indexes.is_empty() && request.accept_reason.is_empty();
            scope.rerun |=
                is_whole && latest.is_ok_and(|job| JobState::of(job) == JobState::Complete && scope.renews(job));
        }
        let start =
            threads::in_place(|| retry::start(&named, &jobs, scope.replaces_result()).cloned()).map_err(conflict)?;
        api::repair::tasks::require(&start, &scope.indexes).map_err(|error| tasks::invalid(&start, &error))?;
        scope.fix = code::fix(request, &start);
        if let Some(root) = self.deleted_root_cause(&start, &live, ctx.now) {
            return Err(conflict(retry::Error::Blocked(root)));
        }
        let lookup = Lookup::new(self, ctx, target.namespace, &cached);
        // Each further root cause has followers of its own. The number of those causes is bounded.
        let mut warnings = loop {
            let known = scope.others.len();
            let mut warnings = self.restore_followers(ctx, &start, &live, &mut jobs, &scope).await?;
            threads::in_place(|| related::add_relatives(&cached, &start, &mut jobs));
            warnings.extend(lookup.add_other_causes(&start, &mut jobs, &mut scope).await?);
            if scope.others.len() == known {
                break warnings;
            }
        };
        // The plan warns about an attempt that has the mark. One that was deleted before the name was reused has none.
        let is_deleted = || cached.iter().all(|job| job.uid() != start.uid());
        if !retry::is_name_reused(&start) && self.has_newer_namesake(&start, ctx.now) && is_deleted() {
            warnings.push(retry::name_taken_back(retry::known_as(&start)));
        }
        let mut upstream = std::mem::take(&mut scope.upstream);
        for job in retry::repeated(&start, &jobs, &[], &scope) {
            lookup.load(job, retry::upstream_names(job), &mut upstream).await?;
        }
        Ok(Observed { start, jobs, scope: Scope { upstream, ..scope }, warnings })
    }

    /// Creates the attempt `new`, and cancels the `waiting` one before it in the same transaction, so that dependents never see
    /// the cancellation alone. `None`, and nothing is written, if that one has started or is gone.
    ///
    /// # Errors
    /// Those of the creation.
    pub(crate) async fn replace_waiting(
        &self,
        ctx: &RequestContext,
        waiting: &Job,
        new: &Job,
    ) -> Result<Option<Job>, StatusError> {
        let target = Target { resource: resource_of::<Job>(), namespace: waiting.namespace(), name: waiting.name() };
        for _ in 0..ATTEMPTS_MAX {
            let current = self.cached(target).and_then(|cached| cached.decode().downcast::<Job>());
            let current = current.filter(|job| job.uid() == waiting.uid() && resume::is_waiting(job));
            let Some(cancellation) = current.as_ref().and_then(|job| self.cancellation(ctx, target, job)) else {
                break;
            };
            let options = WriteOptions::default();
            if let Some(mut created) =
                self.create_retries(ctx, target, vec![new.clone()], vec![cancellation], &[], &options).await?
            {
                return Ok(created.items.pop());
            }
            self.caches.consistent().await?;
        }
        Ok(None)
    }

    /// Cancels an attempt unless it has changed since it was seen. `None` without the permission.
    fn cancellation<'a>(&self, ctx: &RequestContext, jobs: Target<'a>, seen: &'a Job) -> Option<Ask<'a>> {
        let (target, now) = (Target { name: seen.name(), ..jobs }, ctx.now);
        let permit = self.authorizer.permit(&ctx.identity, "create", target, "cancel").ok()?;
        let modify = move |_: &AnyObject| -> Result<AnyObject, StatusError> {
            let mut job = seen.clone();
            job_state::cancel(&mut job, now);
            Ok(Box::new(job))
        };
        Some(Ask::Update { permit, part: Part::Status, modify: Box::new(modify), whole: false })
    }

    /// `None`: one of the `waiting` or cancelled Jobs has changed meanwhile, and may have started on the old result.
    async fn create_retries(
        &self,
        ctx: &RequestContext,
        target: Target<'_>,
        mut retries: Vec<Job>,
        cancellations: Vec<Ask<'_>>,
        waiting: &[&Job],
        options: &WriteOptions,
    ) -> Result<Option<JobList>, StatusError> {
        super::dependencies::hold_parents_among(&mut retries);
        let create = |job: Job| self.job_creation(ctx, target.namespace, job, options);
        let mut writes = retries.into_iter().map(create).collect::<Result<Vec<Ask<'_>>, StatusError>>()?;
        let checks = waiting.iter().take(CHECKS_MAX).map(|job| self.unchanged(ctx, target, job.meta()));
        let checks = checks.collect::<Result<Vec<Check<'_>>, StatusError>>()?;
        let first_check = writes.len();
        writes.extend(cancellations);
        let group = GroupAsk { writes, checks, ..GroupAsk::default() };
        let answer =
            self.commit(ctx, &mut [group], options.dry_run, Duration::ZERO).await?.pop().expect("one answer a group");
        let (revision, done) = match answer {
            Err(refused) if usize::try_from(refused.index).is_ok_and(|index| index >= first_check) => return Ok(None),
            answer => answer.map_err(|refused| refused.error)?,
        };
        let metadata = Some(ListMeta { resource_version: revision.to_string(), ..ListMeta::default() });
        let items = done.into_iter().take(first_check).filter_map(|done| done.object.downcast::<Job>());
        Ok(Some(JobList { metadata, items: items.collect() }))
    }

    fn unchanged<'a>(
        &self,
        ctx: &RequestContext,
        jobs: Target<'a>,
        seen: &'a ObjectMeta,
    ) -> Result<Check<'a>, StatusError> {
        let permit = self.permit(ctx, "get", Target { name: &seen.name, ..jobs }, "")?;
        Ok(Check { permit, uid: seen.uid.clone(), resource_version: seen.resource_version.clone() })
    }
}
