//! Carries a pass out: binds in groups, many groups in one Commit, then the events.
//!
//! Binds share a group only because that is cheaper. When one Pod of a group was deleted meanwhile the store refuses the whole
//! group, so the binds of a refused group are sent again, each in a group of its own. A Pod that binds claims always has its
//! own group, which also holds those claims and their volumes.

use std::panic::AssertUnwindSafe;

use api::condition;
use api::meta::{Object, object_reference};
use api::proto::core_v1::{Pod, PodCondition};
use api::volumes::Binding;
use chrono::{DateTime, Utc};
use client::{Client, EventDraft, Fence, Group, GroupResult, Recorder, Write};
use futures::FutureExt;

use crate::decide::{Pass, Placement, Refusal};

/// Binds that share one group.
const GROUP_BINDS: usize = 32;

/// What the loop must hear of a pass that has been carried out.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Pods that did not get the node after all.
    pub failed: Vec<Placement>,
    /// Pods whose bind the API rejected. Unlike those in `failed`, they are certainly not bound.
    pub rejected: Vec<Placement>,
    /// The uids of Pods that could not be told why they wait.
    pub untold: Vec<String>,
}

pub async fn carry_out(client: Client, fence: Fence, recorder: Recorder, pass: Pass, now: DateTime<Utc>) -> Outcome {
    unbroken(&pass, attempt(&client, &fence, &recorder, &pass, now)).await
}

/// If an attempt panics, nobody knows how far it came. So all of its Pods count as failed, and are looked at again. Otherwise they
/// would count as placed, and wait for ever.
async fn unbroken(pass: &Pass, attempt: impl Future<Output = Outcome>) -> Outcome {
    AssertUnwindSafe(attempt).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!(pods = pass.placements.len(), "a scheduling pass panicked while binding; requeuing its Pods");
        let untold = pass.refusals.iter().map(|refusal| refusal.pod.uid.clone()).collect();
        Outcome { failed: pass.placements.clone(), rejected: Vec::new(), untold }
    })
}

async fn attempt(client: &Client, fence: &Fence, recorder: &Recorder, pass: &Pass, now: DateTime<Utc>) -> Outcome {
    let (plain, with_claims): (Vec<_>, Vec<_>) = pass.placements.iter().partition(|it| it.bindings.is_empty());
    let groups = plain.chunks(GROUP_BINDS).collect();
    let (bound, refused) = commit(client, fence, groups, |group| group.iter().map(|it| bind(it)).collect()).await;
    let alone = refused.into_iter().flat_map(|(group, _)| group).copied().chain(with_claims).collect();
    let (bound_alone, failed) = commit(client, fence, alone, |placement| bind_with_claims(placement)).await;
    for placement in bound.into_iter().flatten().copied().chain(bound_alone) {
        for binding in &placement.bindings {
            let event =
                |message| EventDraft::normal(object_reference(&binding.claim), "ProvisioningSucceeded", message);
            binding.provisioned_message().map(event).into_iter().for_each(|event| recorder.record(event));
        }
        recorder.record(scheduled(placement));
    }
    // Each of these Pods is written by others too, so each has a group of its own.
    let tell = |refusal: &&Refusal| vec![Write::update_status(unschedulable(refusal, now))];
    let (told, untold) = commit(client, fence, pass.refusals.iter().collect(), tell).await;
    for refusal in told {
        let pod = object_reference(&*refusal.pod.pod);
        recorder.record(EventDraft::warning(pod, "FailedScheduling", refusal.message.as_ref()));
    }
    let mut outcome = Outcome::default();
    for (placement, rejection) in failed {
        let Some(error) = rejection else {
            outcome.failed.push(placement.clone());
            continue;
        };
        tracing::warn!(pod = placement.pod.pod.key(), error, "a bind was rejected and will be retried");
        let pod = object_reference(&*placement.pod.pod);
        recorder.record(EventDraft::warning(pod, "FailedScheduling", format!("Binding rejected: {error}")));
        outcome.rejected.push(placement.clone());
    }
    for (refusal, rejection) in untold {
        if let Some(error) = rejection {
            tracing::warn!(pod = refusal.pod.pod.key(), error, "a status write was rejected and will be retried");
        }
        outcome.untold.push(refusal.pod.uid.clone());
    }
    outcome
}

/// Commits a group of writes for each item. Answers the items whose group is stored, and those whose group isn't, each
/// with the API's message if it rejected the group for another reason than a conflict.
async fn commit<T>(
    client: &Client,
    fence: &Fence,
    items: Vec<T>,
    writes: impl Fn(&T) -> Vec<Write>,
) -> (Vec<T>, Vec<(T, Option<String>)>) {
    let group = |item| Group { writes: writes(item), fence: Some(fence.clone()), ..Default::default() };
    let results = match client.commit(items.iter().map(group).collect()).await {
        Ok(results) => results,
        Err(error) => {
            tracing::warn!(%error, "a scheduling pass exceeds a Commit limit");
            return (Vec::new(), items.into_iter().map(|item| (item, None)).collect());
        }
    };
    let (mut stored, mut refused) = (Vec::new(), Vec::new());
    for (item, result) in items.into_iter().zip(results) {
        let is_conflict = result.is_conflict();
        match result {
            GroupResult::Committed { .. } => stored.push(item),
            GroupResult::Refused { status, .. } if !is_conflict => refused.push((item, Some(status.message))),
            result => {
                tracing::debug!(?result, "write was not committed");
                refused.push((item, None));
            }
        }
    }
    (stored, refused)
}

fn bind(placement: &Placement) -> Write {
    let mut seen = placement.pod.pod.meta().clone();
    // By uid alone: a Pod that was labelled meanwhile is still the Pod to bind.
    seen.resource_version.clear();
    Write::bind(&seen, &placement.node)
}

/// Creates or takes the Pod's volumes, binds its claims and binds the Pod.
fn bind_with_claims(placement: &Placement) -> Vec<Write> {
    let mut writes = vec![bind(placement)];
    for Binding { claim, volume, is_new } in placement.bindings.iter().cloned() {
        writes.extend([if is_new { Write::create(volume) } else { Write::update(volume) }, Write::update(claim)]);
    }
    writes
}

fn scheduled(placement: &Placement) -> EventDraft {
    let pod = &*placement.pod.pod;
    let message = format!("Successfully assigned {}/{} to {}", pod.namespace(), pod.name(), placement.node);
    EventDraft::normal(object_reference(pod), "Scheduled", message)
}

/// The Pod with `PodScheduled` False.
fn unschedulable(refusal: &Refusal, now: DateTime<Utc>) -> Pod {
    let mut pod = Pod::clone(&refusal.pod.pod);
    let condition = PodCondition {
        r#type: "PodScheduled".into(),
        status: "False".into(),
        reason: "Unschedulable".into(),
        message: refusal.message.to_string(),
        ..Default::default()
    };
    condition::set(&mut pod.status.get_or_insert_default().conditions, condition, now);
    pod
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::census::Census;
    use crate::pending::WaitingPod;
    use crate::pod::{Pools, SeenPod};

    fn waiting(name: &str) -> WaitingPod {
        let metadata = ObjectMeta { name: name.into(), uid: name.into(), ..Default::default() };
        let pod = Pod { metadata: Some(metadata), ..Default::default() };
        let seen = SeenPod::of(pod.clone(), &mut Pools::default());
        WaitingPod::new(Arc::new(pod), seen.class, seen.marks, &Census::default())
    }

    #[tokio::test]
    async fn no_pod_of_a_pass_that_breaks_is_lost() {
        let pass = Pass {
            placements: vec![Placement { pod: waiting("placed"), node: "n1".into(), bindings: Vec::new() }],
            refusals: vec![Refusal { pod: waiting("refused"), message: "no room".into() }],
            report_at: None,
        };
        let outcome = unbroken(&pass, async { panic!("a fault") }).await;
        assert_eq!(outcome.failed.iter().map(|failed| failed.pod.uid.as_str()).collect::<Vec<_>>(), ["placed"]);
        assert_eq!(outcome.untold, ["refused"]);
        let outcome = unbroken(&pass, async { Outcome::default() }).await;
        assert!(outcome.failed.is_empty() && outcome.untold.is_empty());
    }
}
