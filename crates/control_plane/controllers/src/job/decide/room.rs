//! Whether the API server would accept more Pods of a Job. A group is atomic, so a Job creates only as many as fit.
//!
//! The queue has already counted a queued Job's Pods against the ResourceQuotas, so such a Job does not ask their status again.

use std::sync::Arc;
use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::job_demand;
use api::kind::Kind;
use api::proto::core_v1::{LimitRange, Pod, PodSpec, ResourceQuota};
use api::quantity::Quantity;
use api::quota::{self, Shortage};
use api::why::reason::FAILED_CREATE;

use super::turn::Turn;
use super::waiting;

/// How often a gang checks whether it is its turn to be created.
const TURN_POLL: Duration = Duration::from_millis(250);

/// What the Job's namespace imposes on its Pods.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The template's spec with the defaults of LimitRanges, if there are any.
    pub defaulted: Option<PodSpec>,
    /// Why a LimitRange rejects that spec.
    pub violation: Option<String>,
    pub ranges: Vec<Arc<LimitRange>>,
    pub quotas: Vec<Arc<ResourceQuota>>,
    /// The names of those whose usage here includes room that is kept for queued Jobs.
    pub with_kept_room: Vec<String>,
    /// Another gang is being created in several Commits. Two of them could each take half of a ResourceQuota.
    pub is_other_assembling: bool,
    /// The Pods are in the quota scope `Terminating` only because of the run time limit in the Job's grant.
    pub has_queue_deadline: bool,
}

/// Why Pods cannot be created now.
pub(super) enum Obstacle {
    /// A ResourceQuota or a LimitRange.
    Quota(Diagnosis),
    /// The API server has rejected them. Its message is known once that has lasted.
    Rejected(Option<Diagnosis>),
    OtherGang,
}

impl Obstacle {
    /// `None` if the obstacle is expected to pass at once.
    pub(super) fn why(&self) -> Option<&Diagnosis> {
        match self {
            Obstacle::Quota(why) => Some(why),
            Obstacle::Rejected(why) => why.as_ref(),
            Obstacle::OtherGang => None,
        }
    }
}

/// The spec of the Job's next Pods, as far as their resources are concerned.
pub(super) fn pod_spec<'t>(turn: &'t Turn<'_>) -> Option<&'t PodSpec> {
    turn.resized.as_ref().map(|resized| &resized.spec).or_else(|| template_spec(turn))
}

/// The same at the size that the template states.
pub(super) fn template_spec<'a>(turn: &Turn<'a>) -> Option<&'a PodSpec> {
    let (snapshot, spec) = (turn.snapshot, turn.spec);
    snapshot.limits.defaulted.as_ref().or_else(|| spec.template.as_ref()?.spec.as_ref())
}

/// Why the LimitRanges and ResourceQuotas do not allow so many more Pods.
pub(super) fn shortage(turn: &Turn<'_>, pods: usize) -> Option<Shortage> {
    if relies_on_queue(turn) {
        shortage_beside_queue(turn, pods)
    } else {
        shortage_in(&turn.snapshot.limits.quotas, turn, pods)
    }
}

/// The same, without the amounts that a queue counts.
pub(super) fn shortage_beside_queue(turn: &Turn<'_>, pods: usize) -> Option<Shortage> {
    let quotas = turn.snapshot.limits.quotas.iter().map(|quota| Arc::new(without_limits_of_queues(quota)));
    shortage_in(&Vec::from_iter(quotas), turn, pods)
}

fn shortage_in(quotas: &[Arc<ResourceQuota>], turn: &Turn<'_>, pods: usize) -> Option<Shortage> {
    if let Some(message) = &turn.snapshot.limits.violation {
        return Some(Shortage::of_invalid(pods, message.clone()));
    }
    quota::check_pods(quotas, pod_spec(turn)?, pods).err()
}

/// False for an admitted Job whose Pods have been rejected because an unqueued Pod was faster, or that holds more than a lowered
/// quota allows. It then creates as many as the status allows.
fn relies_on_queue(turn: &Turn<'_>) -> bool {
    let job = &turn.snapshot.job;
    let Some(held) = job_demand::held(job) else { return turn.status.queue.is_some() };
    let waiting = job.status.as_ref().and_then(|status| status.waiting.as_ref());
    waiting.is_none_or(|waiting| waiting.reason != FAILED_CREATE)
        && never_fit(turn, usize::try_from(held.count).unwrap_or_default()).is_none()
}

/// The limits stay listed, because they also require each container to state its resources.
fn without_limits_of_queues(quota: &ResourceQuota) -> ResourceQuota {
    let mut quota = quota.clone();
    let hard = quota.spec.iter_mut().flat_map(|spec| &mut spec.hard);
    for (_, limit) in hard.filter(|(name, _)| queueing::counts_limit(name)) {
        *limit = Quantity::whole(i64::MAX).into();
    }
    quota
}

/// Why they would not allow so many Pods even in an empty namespace.
pub(super) fn never_fit(turn: &Turn<'_>, pods: usize) -> Option<Diagnosis> {
    let Limits { violation, quotas, .. } = &turn.snapshot.limits;
    let violation = violation.as_ref().map(|message| Diagnosis::new(message, CauseType::LimitRange));
    violation.or_else(|| quota::too_small(quotas, pod_spec(turn)?, pods))
}

/// The message of a shortage, with its causes.
pub(super) fn diagnose(turn: &Turn<'_>, shortage: &Shortage) -> Diagnosis {
    let causes =
        never_fit(turn, 1).map_or_else(|| vec![CauseType::QuotaExceeded.named(&*shortage.quota)], |it| it.causes);
    let is_kept = turn.snapshot.limits.with_kept_room.iter().any(|name| *name == *shortage.quota);
    let remark = if is_kept { "; the usage includes room that is kept for a queued Job" } else { "" };
    Diagnosis { message: format!("{}{remark}", shortage.message), causes }
}

/// Whether a ResourceQuota is too small for so many Pods whatever their grant, whose time limit can change their scopes.
pub(super) fn is_hopeless(turn: &Turn<'_>, pods: usize) -> bool {
    let covers_all = |quota: &&ResourceQuota| {
        quota.spec.as_ref().is_some_and(|it| it.scopes.is_empty() && it.scope_selector.is_none())
    };
    let mut quotas = turn.snapshot.limits.quotas.iter().map(Arc::as_ref).filter(covers_all);
    pod_spec(turn).is_some_and(|spec| quotas.any(|quota| quota::never_fit(&[quota], spec, pods).is_some()))
}

/// What keeps so many Pods from being created together. Arranges for the Job to be reconciled when that may have changed.
pub(super) fn obstacle(turn: &mut Turn<'_>, pods: usize) -> Option<Obstacle> {
    if let Some(shortage) = shortage(turn, pods) {
        let why = (pods > 1).then(|| never_fit(turn, pods)).flatten().unwrap_or_else(|| diagnose(turn, &shortage));
        turn.needs.quota = Some((shortage, pods));
        return Some(Obstacle::Quota(why));
    }
    if let Some(why) = never_fit(turn, pods) {
        return Some(Obstacle::Quota(why));
    }
    let rejected = &turn.snapshot.rejected;
    if !rejected.allows_create(Pod::INFO) {
        return Some(Obstacle::Rejected(rejected.create_error().map(waiting::cause)));
    }
    if pods > 1 && turn.snapshot.limits.is_other_assembling {
        turn.look_again(TURN_POLL);
        return Some(Obstacle::OtherGang);
    }
    None
}
