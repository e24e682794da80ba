//! `POST /ui/api/actions/ACTION`: what the console's buttons do, with the caller's permissions.

use std::collections::BTreeMap;

use api::drain::{self, Drain, NodeClient, PodRef, Then};
use api::job_state::JobState;
use api::kind::Kind;
use api::meta::Object;
use api::queue::StopPolicy;
use api::status::{self, StatusError};
use api::suspension;
use apiserver_core::auth::audit;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Part;
use axum::body::Body;
use axum::response::Response;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Node, Pod};
use proto::kueue_v1beta2::ClusterQueue;
use proto::meta_v1::DeleteOptions;
use proto::policy_v1::Eviction;
use serde::{Deserialize, Serialize};

use super::call::{Call, decode, options, target};
use super::contract::{responses, words};
use super::params::Params;
use super::plan::PlanRow;
use super::{live, nodes, runs};

/// The evictions of a drain that are in flight together.
const EVICTIONS_AT_ONCE: usize = 32;

words!(
    /// `POST /ui/api/actions/ACTION?ns=&name=&uid=` returns an `ActionResult`. Nodes and queues have no `ns`.
    /// `retry`, `rerun` and `run` take `Changes` as an optional body, because the values of variables must stay out of URLs.
    /// That of `retry` and `rerun` may also have the booleans `latest` and `dryRun`, and that of `retry` the strings
    /// `indexes`, `skipIndexes` and `acceptReason`. `cancelBackfill` takes the name of a backfill.
    /// `cancel` makes the Job fail as cancelled, and does not delete it. `retry` also works on a deleted Job.
    /// `cordon` takes an optional body with the string `reason`.
    /// `drain` cordons the node and evicts the Pods that can run again, without waiting for them. Its `warnings` name the work that
    /// it leaves running. It takes an optional body with the booleans `force` and `dryRun`.
    #[derive(Deserialize)]
    pub(super) enum Action {
        Retry,
        Rerun,
        Cancel,
        Suspend,
        Resume,
        Run,
        Pause,
        Unpause,
        Cordon,
        Uncordon,
        Drain,
        Hold,
        Release,
    }
);

/// The actions that apply to an object in its current state. `false`: the caller lacks the permission.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Actions(BTreeMap<Action, bool>);

impl<const N: usize> From<[(Action, bool); N]> for Actions {
    fn from(actions: [(Action, bool); N]) -> Actions {
        Actions(actions.into())
    }
}

responses!(
    #[derive(Default)]
    pub(super) struct ActionResult {
        /// What happened, in one sentence.
        pub message: String,
        /// The Job that `retry`, `rerun` or `run` created.
        pub job: Option<JobRef>,
        pub warnings: Option<Vec<String>>,
        /// The original names of all Jobs that were retried, including dependents.
        pub retried: Option<Vec<String>>,
        /// Their new attempts.
        pub plan: Option<Vec<PlanRow>>,
    }

    pub(super) struct JobRef {
        pub ns: String,
        pub name: String,
        pub uid: String,
    }
);

fn message(message: String) -> ActionResult {
    ActionResult { message, ..ActionResult::default() }
}

pub(super) async fn perform(call: &Call, action: &str, body: Body) -> Result<Response, StatusError> {
    let response = if action == "backfill" {
        live::single(runs::backfill(call, body).await?)
    } else if action == "cancelBackfill" {
        live::single(runs::cancel_backfill(call).await?)
    } else {
        let action = serde_json::from_value(action.into()).map_err(|_| status::no_such_resource())?;
        live::single(dispatch(call, action, body).await?)
    };
    // The page reads from the cache next. If that is late, its stream still shows the change.
    call.registry().caches.consistent().await.ok();
    Ok(response)
}

async fn dispatch(call: &Call, action: Action, body: Body) -> Result<ActionResult, StatusError> {
    let name = &call.params.name;
    let said = |kind: &str, done: &str, changed: bool| {
        message(format!("{kind} {name} {} {done}.", if changed { "was" } else { "is already" }))
    };
    Ok(match action {
        Action::Retry | Action::Rerun => runs::retry(call, body, action == Action::Rerun).await?,
        Action::Cancel => cancel(call).await?,
        Action::Suspend => said("Job", "suspended", suspend(call, true).await?),
        Action::Resume => said("Job", "resumed", suspend(call, false).await?),
        Action::Run => runs::run(call, body).await?,
        Action::Pause => said("CronJob", "paused", pause(call, true).await?),
        Action::Unpause => said("CronJob", "resumed", pause(call, false).await?),
        Action::Cordon => said("Node", "cordoned", cordon_with_reason(call, body).await?),
        Action::Uncordon => said("Node", "uncordoned", cordon(call, false).await?),
        Action::Drain => drain(call, body).await?,
        Action::Hold => said("Queue", "held", stop(call, StopPolicy::Hold).await?),
        Action::Release => said("Queue", "resumed", stop(call, StopPolicy::None).await?),
    })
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

async fn cancel(call: &Call) -> Result<ActionResult, StatusError> {
    let Params { name, uid, .. } = &call.params;
    let written = call.registry().cancel(&call.ctx, call.permit::<Job>("create", "cancel")?, uid, &options()).await?;
    if !written.changed {
        return Err(status::conflict(Job::INFO, name, "its result is already decided"));
    }
    Ok(message(format!("Job {name} was cancelled.")))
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
        drain::set_cordoned(node, cordoned);
        Ok(())
    };
    patch(call, change).await
}

async fn cordon_with_reason(call: &Call, body: Body) -> Result<bool, StatusError> {
    #[derive(Default, Deserialize)]
    struct CordonBody {
        reason: Option<String>,
    }
    call.permit::<Node>("patch", "")?;
    let CordonBody { reason } = runs::read(body).await?;
    let change = |node: &mut Node| {
        api::maintenance::cordon(node, reason.as_deref(), None);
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

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct DrainBody {
    force: bool,
    dry_run: bool,
}

async fn drain(call: &Call, body: Body) -> Result<ActionResult, StatusError> {
    let name = &call.params.name;
    // All permissions are checked first, so that a missing one does not leave the node half drained.
    call.permit::<Node>("patch", "")?;
    call.require::<Pod>("list", "", "", "")?;
    call.require::<Pod>("create", "eviction", "", "")?;
    let DrainBody { force, dry_run } = runs::read(body).await?;
    let options = drain::Options { force, ..drain::Options::default() };
    let round = Drain::begin(LocalNode { call, is_dry_run: dry_run }, options).await?.round(chrono::Utc::now()).await?;
    round.check(name, Then::Stop)?;
    let evicted = match round.evicted.len() {
        0 if round.pods.is_empty() => "It has no Pods".to_owned(),
        0 => "No Pod is being evicted".to_owned(),
        1 => "1 Pod is being evicted".to_owned(),
        count => format!("{count} Pods are being evicted"),
    };
    let awaited: Vec<String> = round.awaited.iter().map(ToString::to_string).collect();
    let message = if dry_run {
        format!("Draining node {name} would evict {} of its {} Pod(s).", round.evicted.len(), round.pods.len())
    } else if awaited.is_empty() {
        format!("Node {name} was cordoned. {evicted}.")
    } else {
        format!("Node {name} was cordoned. {evicted}. The node is not drained until its other Pods have finished.")
    };
    Ok(ActionResult { message, warnings: (!awaited.is_empty()).then_some(awaited), ..ActionResult::default() })
}

/// The node of the request, in this server's registry.
struct LocalNode<'a> {
    call: &'a Call,
    is_dry_run: bool,
}

impl NodeClient for LocalNode<'_> {
    type Error = StatusError;

    async fn cordon(&mut self) -> Result<(), StatusError> {
        if self.is_dry_run {
            return Ok(());
        }
        cordon(self.call, true).await?;
        audit::batch_item("patch", target::<Node>("", &self.call.params.name), "", None);
        Ok(())
    }

    async fn pods(&self) -> Result<Vec<Pod>, StatusError> {
        self.call.registry().caches.consistent().await?;
        let all = self.call.cache::<Pod>().view("", 0).objects;
        let pods = all.iter().filter(|pod| nodes::occupied_by(pod) == self.call.params.name);
        Ok(pods.map(|pod| decode(pod)).collect())
    }

    async fn jobs(&self, names: &[(&str, &str)]) -> Vec<Result<Job, StatusError>> {
        let read = |&(namespace, name): &(&str, &str)| {
            self.call.require::<Job>("get", "", namespace, name)?;
            self.call.live_job(namespace, name, "").ok_or_else(|| status::not_found(Job::INFO, name))
        };
        names.iter().map(read).collect()
    }

    async fn evict(
        &self,
        evictions: Vec<(&PodRef, DeleteOptions)>,
    ) -> Result<Vec<Result<(), StatusError>>, StatusError> {
        if self.is_dry_run {
            return Ok(evictions.iter().map(|_| Ok(())).collect());
        }
        let mut results = Vec::new();
        for batch in evictions.chunks(EVICTIONS_AT_ONCE) {
            let batch: Vec<_> = batch.iter().map(|(pod, delete)| evict(self.call, pod, delete.clone())).collect();
            results.extend(futures::future::join_all(batch).await);
        }
        Ok(results)
    }
}

async fn evict(call: &Call, pod: &PodRef, delete: DeleteOptions) -> Result<(), StatusError> {
    let eviction = Eviction { delete_options: Some(delete), ..Eviction::default() };
    let permit = call.registry().permit(&call.ctx, "create", target::<Pod>(&pod.namespace, &pod.name), "eviction")?;
    let result = call.registry().evict(&call.ctx, permit, &eviction, &options()).await;
    audit::batch_item("create", permit.target(), "eviction", result.as_ref().err());
    result
}
