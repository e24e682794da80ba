//! Shows and cancels a backfill or rerun as a whole. [`super::cron_runs`] creates its Jobs.

use std::collections::HashSet;

use api::cron_backfill::progress;
use api::meta::Object;
use api::status::{self, StatusError};
use api::verdict::Verdict;
use api::{dependency, rerun};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::cache::Filter;
use proto::batch_v1::Job;
use proto::raftsman_v1::{BackfillCancelResponse, BackfillProgress};

use super::history;
use crate::registry::{Registry, WriteOptions};

/// The backfills in a list.
const LISTED_MAX: usize = 200;

fn job<'a>(namespace: &'a str, name: &'a str) -> Target<'a> {
    Target { resource: resource_of::<Job>(), namespace, name }
}

/// The runs of all CronJobs in the namespace.
async fn runs(registry: &Registry, ctx: &RequestContext, namespace: &str) -> Result<Vec<Job>, StatusError> {
    let permit = registry.permit(ctx, "list", job(namespace, ""), "")?;
    registry.authorizer.require_all(&ctx.identity, &permit, &Filter::default())?;
    registry.caches.consistent().await?;
    let cached = registry.caches.kind(resource_of::<Job>()).view(namespace, 0).objects;
    // A Job that is missing from this view has its record afterwards.
    history::catch_up(registry).await?;
    let marked = cached.iter().filter(|job| job.is_cron_run);
    Ok(threads::in_place(|| marked.filter_map(|job| job.decode().downcast::<Job>()).collect()))
}

/// The latest backfills that have one of these `names`, or include a CronJob that has. Without names, all.
///
/// # Errors
/// 403 unless the caller may list Jobs.
pub(crate) async fn list(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    names: &[&str],
) -> Result<Vec<BackfillProgress>, StatusError> {
    let jobs = runs(registry, ctx, namespace).await?;
    let mut all = threads::in_place(|| history::attempts(registry, ctx, namespace, &jobs).backfills());
    let is_named = |name: &String| names.contains(&name.as_str());
    all.retain(|backfill| names.is_empty() || is_named(&backfill.name) || backfill.cron_jobs.iter().any(is_named));
    all.truncate(LISTED_MAX);
    Ok(all)
}

/// Cancels nothing unless the caller may cancel all.
///
/// # Errors
/// 403, 404.
pub(crate) async fn cancel(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
    options: &WriteOptions,
) -> Result<BackfillCancelResponse, StatusError> {
    let jobs = runs(registry, ctx, namespace).await?;
    let is_recorded =
        || history::attempts(registry, ctx, namespace, &[]).backfills().iter().any(|known| known.name == name);
    if jobs.iter().all(|job| progress::name_of(job) != Some(name)) && !threads::in_place(is_recorded) {
        let list = api::advice::Command::within("raftsman cron backfills", namespace);
        let message = format!("backfill {:?} not found; {list} lists their names", api::meta::cut(name, 100));
        return Err(status::failure(404, "NotFound", message));
    }
    let planned = threads::in_place(|| progress::cancellation(&jobs, name));
    for unfinished in &planned.cancelled {
        registry.permit(ctx, "create", job(namespace, unfinished.name()), "cancel")?;
    }
    let names = |jobs: &[&Job]| Vec::from_iter(jobs.iter().map(|job| job.name().to_owned()));
    let mut cancelled = names(&planned.cancelled);
    if options.dry_run {
        return Ok(BackfillCancelResponse { cancelled, spared: names(&planned.spared) });
    }
    // A step of a rerun may start meanwhile, so its handlers are decided afterwards.
    let is_step = |job: &&Job| rerun::can_withdraw(job) && !dependency::of(job).iter().any(dependency::is_handler);
    let mut decided =
        cancel_each(registry, ctx, planned.cancelled.into_iter().filter(is_step).collect(), options).await?;
    let jobs = runs(registry, ctx, namespace).await?;
    let rest = threads::in_place(|| progress::cancellation(&jobs, name));
    let spared = names(&rest.spared);
    decided.extend(cancel_each(registry, ctx, rest.cancelled, options).await?);
    let ended = jobs.iter().filter(|job| Verdict::ended(job).is_some_and(|verdict| verdict != Verdict::Cancelled));
    decided.extend(ended.map(|job| job.name().to_owned()));
    let kept: HashSet<&String> = spared.iter().chain(&decided).collect();
    cancelled.retain(|name| !kept.contains(name));
    Ok(BackfillCancelResponse { cancelled, spared })
}

/// Returns the names of those that had come to another end.
async fn cancel_each(
    registry: &Registry,
    ctx: &RequestContext,
    jobs: Vec<&Job>,
    options: &WriteOptions,
) -> Result<Vec<String>, StatusError> {
    let mut decided = Vec::new();
    for unfinished in jobs {
        let permit = registry.permit(ctx, "create", job(unfinished.namespace(), unfinished.name()), "cancel")?;
        match registry.cancel(ctx, permit, unfinished.uid(), options).await {
            Ok(written) => {
                let is_cancelled = written.object.downcast_ref().is_some_and(progress::is_cancelled);
                decided.extend((!is_cancelled).then(|| unfinished.name().to_owned()));
            }
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(decided)
}
