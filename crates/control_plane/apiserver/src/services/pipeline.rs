//! The grid of a pipeline, from the watch cache and the history's index. [`api::pipeline`] arranges it.

use std::collections::{BTreeMap, HashMap, HashSet};

use api::job_state::ended_at;
use api::kind::Kind;
use api::meta::Object;
use api::pipeline::{self, COLUMNS_MAX, Run, STEPS_MAX};
use api::status::{self, StatusError};
use api::time::{self, Instant};
use api::verdict::Verdict;
use api::{job_record, retry};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::cache::Filter;
use apiserver_core::storage::job_record::index::Entry;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{Pipeline, PipelineRequest, PipelineRun};

use super::{history, lineage};
use crate::registry::Registry;

const COLUMNS_DEFAULT: usize = 30;
/// A run after the end of the range can belong to a column within it.
const SPREAD_MAX: chrono::TimeDelta = chrono::TimeDelta::days(1);

/// The pipeline of a CronJob. Needs `list cronjobs` and `get jobs` in the namespace.
///
/// # Errors
/// 400 for an invalid range, 403, 404.
pub(crate) async fn get(
    registry: &Registry,
    ctx: &RequestContext,
    request: &PipelineRequest,
) -> Result<Pipeline, StatusError> {
    let namespace = if request.namespace.is_empty() { "default" } else { &request.namespace };
    history::require_get(registry, ctx, namespace, "")?;
    let cron_jobs = Target { resource: resource_of::<CronJob>(), namespace, name: "" };
    registry.authorizer.require_all(
        &ctx.identity,
        &registry.permit(ctx, "list", cron_jobs, "")?,
        &Filter::default(),
    )?;
    let (from, to) = (time::opt(&request.from), time::opt(&request.to));
    if from.zip(to).is_some_and(|(from, to)| to < from) {
        return Err(status::bad_request("the end of the range (`to`) is before its start (`from`)"));
    }
    let limit = if request.limit == 0 { COLUMNS_DEFAULT } else { COLUMNS_MAX.min(request.limit as usize) };
    history::catch_up(registry).await?;

    let all = registry.caches.kind(cron_jobs.resource).view(namespace, 0).objects;
    let upstream: BTreeMap<&str, &[String]> = all.iter().map(|object| (object.name(), object.awaits())).collect();
    if !upstream.contains_key(request.cron_job.as_str()) {
        return Err(status::not_found(CronJob::INFO, &request.cron_job));
    }
    let mut names = pipeline::steps(&request.cron_job, &upstream);
    let omitted = names.len().saturating_sub(STEPS_MAX);
    // The steps around the one that was asked for.
    let position = names.iter().position(|name| *name == request.cron_job).unwrap_or_default();
    names.drain(..position.saturating_sub(STEPS_MAX / 2).min(omitted));
    names.truncate(STEPS_MAX);
    let find = |name: &&str| registry.cached(Target { name, ..cron_jobs })?.decode().downcast::<CronJob>();
    let steps: Vec<CronJob> = names.iter().filter_map(find).collect();

    let mut jobs = live_runs(registry, namespace, &steps);
    let until = to.and_then(|to| to.checked_add_signed(SPREAD_MAX)).unwrap_or(Instant::MAX_UTC);
    let with_runs = |cron_job: CronJob| {
        let live = jobs.remove(cron_job.name()).unwrap_or_default();
        // One more shows whether there are older columns.
        let mut runs = runs_until(registry, ctx, &cron_job, &live, to.unwrap_or(until), limit + 1);
        if to.is_some() {
            let later = runs_until(registry, ctx, &cron_job, &live, until, COLUMNS_MAX);
            runs.extend(later.into_iter().find(|run| Some(run.at) > to));
        }
        (cron_job, runs)
    };
    let mut steps: Vec<_> = steps.into_iter().map(with_runs).collect();
    threads::in_place(|| mark_outdated(registry, namespace, &mut steps));
    let empty_until = request.empty_columns.then_some(ctx.now);
    let grid =
        threads::blocking(move || pipeline::grid_with_empty_columns(steps, (from, to), limit, empty_until)).await;
    Ok(Pipeline { omitted_steps: u32::try_from(omitted).unwrap_or(u32::MAX), ..grid.map_err(status::internal_error)? })
}

fn mark_outdated(registry: &Registry, namespace: &str, steps: &mut [(CronJob, Vec<Run>)]) {
    let mut resolver = lineage::resolver(registry, namespace);
    for (cron_job, runs) in steps {
        for run in runs.iter_mut().filter(|run| run.verdict() == Verdict::Succeeded) {
            run.cell.outdated = resolver.outdated(&run.name, cron_job.name());
        }
    }
}

/// The existing Jobs of these CronJobs, by the CronJob's name. Only the runs of CronJobs are decoded.
fn live_runs(registry: &Registry, namespace: &str, cron_jobs: &[CronJob]) -> HashMap<String, Vec<Job>> {
    let names: HashSet<&str> = cron_jobs.iter().map(Object::name).collect();
    let mut runs = HashMap::<String, Vec<Job>>::new();
    let jobs = registry.caches.kind(resource_of::<Job>()).view(namespace, 0).objects;
    let marked = jobs.iter().filter(|job| job.is_cron_run);
    for job in marked.filter_map(|job| job.decode().downcast::<Job>()) {
        if let Some(name) = job_record::cron_job(&job).filter(|name| names.contains(name)) {
            runs.entry(name.to_owned()).or_default().push(job);
        }
    }
    runs
}

/// The latest `limit` runs of a CronJob, oldest first, as far as the index knows them now. `live` are its existing Jobs. Records
/// are left out if the caller may not get Jobs.
pub(crate) fn runs(
    registry: &Registry,
    ctx: &RequestContext,
    cron_job: &CronJob,
    live: &[Job],
    limit: usize,
) -> Vec<Run> {
    runs_until(registry, ctx, cron_job, live, Instant::MAX_UTC, limit)
}

fn runs_until(
    registry: &Registry,
    ctx: &RequestContext,
    cron_job: &CronJob,
    live: &[Job],
    until: Instant,
    limit: usize,
) -> Vec<Run> {
    let mut records = history::records_of(registry, ctx, cron_job.namespace(), cron_job.name());
    records.retain(|entry| entry.scheduled.is_some_and(|at| at <= until));
    let mut times: Vec<Option<Instant>> = records.iter().map(|entry| entry.scheduled).collect();
    times.sort_unstable();
    times.dedup();
    let oldest = times.get(times.len().saturating_sub(limit)).copied().flatten();
    let recorded: HashSet<&str> = records.iter().map(|entry| &*entry.uid).collect();
    let mut unrecorded: Vec<&Job> = live.iter().filter(|job| !recorded.contains(job.uid())).collect();
    unrecorded.sort_by_key(|job| retry::order(job));
    let recorded = records.iter().filter(|entry| entry.scheduled >= oldest).map(|entry| (entry.end, attempt(entry)));
    // A finished Job can outlive its record.
    let unrecorded =
        unrecorded.into_iter().map(|job| (ended_at(job).unwrap_or(Instant::MAX_UTC), Run::of(job, ctx.now)));
    let mut attempts: Vec<_> = recorded.chain(unrecorded).collect();
    attempts.sort_by_key(|(ended, _)| *ended);
    pipeline::runs(cron_job, attempts.into_iter().filter_map(|(_, run)| run).collect(), until, limit)
}

fn attempt(entry: &Entry) -> Option<Run> {
    let cell = PipelineRun {
        verdict: Some(entry.job_verdict()),
        root_cause: entry.root_cause.as_deref().cloned(),
        duration_seconds: entry.run_time.map(|time| time.num_seconds()),
        changes: entry.changes.to_vec(),
        start_time: entry.start.map(time::to_time),
        end_time: Some(time::to_time(entry.end)),
        code: entry.code.to_string(),
        ..PipelineRun::default()
    };
    let name = if entry.retry_of.is_empty() { &entry.name } else { &entry.retry_of };
    Some(Run { at: entry.scheduled?, name: name.to_string(), cell })
}
