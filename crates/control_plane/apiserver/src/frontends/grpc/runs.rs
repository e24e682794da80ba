//! The RPCs that create Jobs for their caller: retries, manual runs and backfills.

use apiserver_core::model::resource::Resource;
use bytes::Bytes;
use prost::Message;
use proto::raftsman_v1 as pb;
use tonic::{Request, Response, Status};

use super::kinds::decoded;
use super::{context, dry_run, namespace, warnings};
use crate::frontends::grpc_status::grpc;
use crate::registry::{Registry, WriteOptions};
use crate::services::{backfills, cron_runs};

fn options(asked: &[String]) -> Result<WriteOptions, Status> {
    Ok(WriteOptions { dry_run: dry_run(asked)?, ..WriteOptions::default() })
}

/// `Retry`, `RetryWith` and `PlanRetry`.
pub(super) async fn retry(
    registry: &Registry,
    resource: &'static Resource,
    method: &str,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    // The first four fields of both requests are the same.
    let mut asked: pb::JobRetryWithRequest = decoded(request.into_inner())?;
    if method == "Retry" {
        let pb::JobRetryWithRequest { namespace, name, dry_run, uid, .. } = asked;
        asked = pb::JobRetryWithRequest { namespace, name, dry_run, uid, ..Default::default() };
    }
    let (target, options) = (namespace::target(resource, &asked.namespace, &asked.name), options(&asked.dry_run)?);
    let permit = registry.permit(&ctx, "create", target, "retry").map_err(grpc)?;
    if method == "PlanRetry" {
        let planned = registry.plan_retry(&ctx, permit, &asked).await.map_err(grpc)?;
        let plan = pb::RetryPlan { runs: planned.plan, jobs: planned.jobs.items, warnings: planned.warnings };
        return Ok(Response::new(plan.encode_to_vec().into()));
    }
    let retried = registry.retry_as(&ctx, permit, &asked, &options).await.map_err(grpc)?;
    warnings::attach(Ok(retried.jobs.encode_to_vec().into()), &retried.warnings)
}

pub(super) async fn run(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let mut asked: pb::CronJobRunRequest = decoded(request.into_inner())?;
    asked.namespace = namespace::of_object(resource, &asked.namespace).to_owned();
    let (job, warnings) = cron_runs::run(registry, &ctx, &asked, &options(&asked.dry_run)?).await.map_err(grpc)?;
    warnings::attach(Ok(job.encode_to_vec().into()), &warnings)
}

pub(super) async fn backfill(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let mut asked: pb::BackfillRequest = decoded(request.into_inner())?;
    asked.namespace = namespace::of_object(resource, &asked.namespace).to_owned();
    dry_run(&asked.dry_run)?;
    let response = cron_runs::backfill(registry, &ctx, &asked).await.map_err(grpc)?;
    warnings::attach(Ok(response.encode_to_vec().into()), &response.warnings)
}

pub(super) async fn list_backfills(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::BackfillListRequest = decoded(request.into_inner())?;
    let names = Vec::from_iter(Some(asked.name.as_str()).filter(|name| !name.is_empty()));
    let namespace = namespace::of_object(resource, &asked.namespace);
    let items = backfills::list(registry, &ctx, namespace, &names).await.map_err(grpc)?;
    Ok(Response::new(pb::BackfillList { items }.encode_to_vec().into()))
}

pub(super) async fn cancel_backfill(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::BackfillCancelRequest = decoded(request.into_inner())?;
    let namespace = namespace::of_object(resource, &asked.namespace);
    let response =
        backfills::cancel(registry, &ctx, namespace, &asked.name, &options(&asked.dry_run)?).await.map_err(grpc)?;
    Ok(Response::new(response.encode_to_vec().into()))
}
