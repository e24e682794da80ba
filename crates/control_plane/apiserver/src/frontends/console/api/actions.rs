//! `POST /ui/api/actions/ACTION`: what the console's buttons do, with the caller's permissions.

use api::job_state::JobState;
use api::kind::Kind;
use api::meta::Object;
use api::queue::StopPolicy;
use api::status::{self, StatusError};
use api::suspension;
use apiserver_core::auth::audit;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Part;
use apiserver_core::storage::cache::CachedObject;
use axum::body::Body;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Node, Pod};
use proto::kueue_v1beta2::ClusterQueue;
use proto::meta_v1::{DeleteOptions, Preconditions};
use proto::policy_v1::Eviction;
use serde_json::{Value, json};

use super::call::{Call, options, target};
use super::params::Params;
use super::{nodes, runs};

/// The evictions of a drain that are in flight together.
const EVICTIONS_AT_ONCE: usize = 32;

pub(super) async fn perform(call: &Call, action: &str, body: Body) -> Result<Value, StatusError> {
    let name = &call.params.name;
    let said = |kind: &str, done: &str, changed: bool| json!({"message": format!("{kind} {name} {} {done}.", if changed { "was" } else { "is already" })});
    let result = match action {
        "retry" | "rerun" => runs::retry(call, body, action == "rerun").await?,
        "cancel" => cancel(call).await?,
        "suspend" => said("Job", "suspended", suspend(call, true).await?),
        "resume" => said("Job", "resumed", suspend(call, false).await?),
        "run" => runs::run(call, body).await?,
        "backfill" => runs::backfill(call, body).await?,
        "pause" => said("CronJob", "paused", pause(call, true).await?),
        "unpause" => said("CronJob", "resumed", pause(call, false).await?),
        "cordon" => said("Node", "cordoned", cordon(call, true).await?),
        "uncordon" => said("Node", "uncordoned", cordon(call, false).await?),
        "drain" => drain(call).await?,
        "hold" => said("Queue", "held", stop(call, StopPolicy::Hold).await?),
        "release" => said("Queue", "resumed", stop(call, StopPolicy::None).await?),
        _ => return Err(status::no_such_resource()),
    };
    // The page reads from the cache next. If that is late, its stream still shows the change.
    call.registry().caches.consistent().await.ok();
    Ok(result)
}

/// Rejects an object that has replaced the one that the page showed.
fn require_uid<K: Kind>(call: &Call, object: &K) -> Result<(), StatusError> {
    let uid = &call.params.uid;
    if uid.is_empty() || uid == object.uid() {
        return Ok(());
    }
    Err(status::precondition_failed(K::INFO, object.name(), "UID", uid, object.uid()))
}

/// Returns whether the object changed.
async fn patch<K: Kind>(
    call: &Call,
    change: impl Fn(&mut K) -> Result<(), StatusError> + Send + Sync,
) -> Result<bool, StatusError> {
    let modify = |current: &AnyObject| -> Result<AnyObject, StatusError> {
        let mut object = current.downcast_ref::<K>().cloned().ok_or_else(status::method_not_allowed)?;
        require_uid(call, &object)?;
        change(&mut object)?;
        Ok(Box::new(object))
    };
    let permit = call.permit::<K>("patch", "")?;
    Ok(call.registry().update(&call.ctx, permit, Part::Main, Box::new(modify), &options()).await?.changed)
}

async fn cancel(call: &Call) -> Result<Value, StatusError> {
    let Params { name, uid, .. } = &call.params;
    let written = call.registry().cancel(&call.ctx, call.permit::<Job>("create", "cancel")?, uid, &options()).await?;
    if !written.changed {
        return Err(status::conflict(Job::INFO, name, "its result is already decided"));
    }
    Ok(json!({"message": format!("Job {name} was cancelled.")}))
}

async fn suspend(call: &Call, suspended: bool) -> Result<bool, StatusError> {
    let change = |job: &mut Job| {
        if JobState::of(job).is_finished() {
            return Err(status::conflict(Job::INFO, job.name(), "it has finished"));
        }
        suspension::set_job(job, suspended);
        Ok(())
    };
    patch(call, change).await
}

async fn pause(call: &Call, paused: bool) -> Result<bool, StatusError> {
    let change = |cron_job: &mut CronJob| {
        suspension::set_cron_job(cron_job, paused, None);
        Ok(())
    };
    patch(call, change).await
}

async fn cordon(call: &Call, cordoned: bool) -> Result<bool, StatusError> {
    let change = |node: &mut Node| {
        node.spec.get_or_insert_default().unschedulable = cordoned;
        Ok(())
    };
    patch(call, change).await
}

async fn stop(call: &Call, policy: StopPolicy) -> Result<bool, StatusError> {
    let change = |queue: &mut ClusterQueue| {
        queue.spec.get_or_insert_default().stop_policy = Some(policy.as_str().to_owned());
        Ok(())
    };
    patch(call, change).await
}

async fn drain(call: &Call) -> Result<Value, StatusError> {
    let name = &call.params.name;
    // All permissions are checked first, so that a missing one does not leave the node half drained.
    let node = call.permit::<Node>("patch", "")?.target();
    call.require::<Pod>("list", "", "", "")?;
    call.require::<Pod>("create", "eviction", "", "")?;
    cordon(call, true).await?;
    audit::batch_item("patch", node, "", None);
    call.registry().caches.consistent().await?;
    let mut pods = call.cache::<Pod>().view("", 0).objects;
    pods.retain(|pod| nodes::occupied_by(pod) == name);
    let mut errors = Vec::new();
    for batch in pods.chunks(EVICTIONS_AT_ONCE) {
        let evictions: Vec<_> = batch.iter().map(|pod| evict(call, pod)).collect();
        errors.extend(futures::future::join_all(evictions).await.into_iter().filter_map(Result::err));
    }
    let total = pods.len();
    if let Some(error) = errors.first() {
        let message = format!(
            "node {name} was cordoned, but {} of its {total} Pods could not be evicted; drain it again: {}",
            errors.len(),
            error.message()
        );
        return Err(status::failure(error.code(), error.reason(), message));
    }
    let evicted = match total {
        0 => "It has no Pods".to_owned(),
        1 => "1 Pod is being evicted".to_owned(),
        _ => format!("{total} Pods are being evicted"),
    };
    Ok(json!({"message": format!("Node {name} was cordoned. {evicted}.")}))
}

async fn evict(call: &Call, pod: &CachedObject) -> Result<(), StatusError> {
    let preconditions = Some(Preconditions { uid: Some(pod.uid()), ..Preconditions::default() });
    let delete_options = Some(DeleteOptions { preconditions, ..DeleteOptions::default() });
    let eviction = Eviction { delete_options, ..Eviction::default() };
    let permit = call.registry().permit(&call.ctx, "create", target::<Pod>(pod.namespace(), pod.name()), "eviction")?;
    let result = call.registry().evict(&call.ctx, permit, &eviction, &options()).await;
    audit::batch_item("create", permit.target(), "eviction", result.as_ref().err());
    result.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}
