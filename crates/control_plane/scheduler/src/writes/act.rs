//! Writes what a pass has decided: binds, the deletion of victims, and the status of Pods that still wait.
//!
//! Single Pods share a group only because that is cheaper. If one of them was deleted in the meantime, the store refuses the
//! whole group, so its binds are sent again, one per group. A Pod that binds claims always has its own group, which also holds
//! those claims and their volumes. The groups of a gang (see `gang_writes`) are never taken apart.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::condition;
use api::meta::object_reference;
use api::proto::core_v1::{Namespace, Pod, PodCondition};
use api::proto::raftsman_v1::write::Op;
use chrono::{DateTime, Utc};
use client::commit::{GROUP_OPS_ETCD, GROUP_OPS_MAX};
use client::{Client, EventDraft, Fence, Group, GroupResult, Informer, ListOptions, Recorder, Write};
use futures::FutureExt;
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::model::pod::{SeenPod, Uid};
use crate::pass::preempt_plan::{Preemption, Survivor, Victim};
use crate::pass::{Pass, Placement, Refusal};
use crate::writes::gang_writes::{Step, bind, bind_gang, bind_with_claims, delete_together};

/// Binds of single Pods that share one group.
const GROUP_BINDS: usize = 32;
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// What the loop must learn about a pass that has been carried out.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Pods that did not get their node, or whose bind has an unknown outcome.
    pub failed: Vec<Placement>,
    /// Pods whose bind the API rejected. Unlike those in `failed`, they are certainly not bound.
    pub rejected: Vec<Placement>,
    /// Pods whose status could not be written.
    pub untold: Vec<Uid>,
    pub survivors: Vec<Survivor>,
}

/// Where writes and events go. Simulations replace the API server here.
pub trait Sink {
    /// Commits each list of writes as one atomic group, and returns one result for each.
    fn commit(&self, groups: Vec<Vec<Write>>) -> impl Future<Output = Vec<GroupResult>>;
    fn record(&self, event: EventDraft);
}

pub struct Api {
    pub client: Client,
    pub fence: Fence,
    pub recorder: Recorder,
    pub pods: Informer<SeenPod>,
    pub shutdown: CancellationToken,
}

impl Api {
    async fn commit_once(&self, groups: Vec<Vec<Write>>) -> Result<Vec<GroupResult>, client::Error> {
        let fenced = |writes| Group { writes, fence: Some(self.fence.clone()), ..Default::default() };
        self.client.commit(groups.into_iter().map(fenced).collect()).await
    }

    /// A bind with an unknown outcome may still be committed, so its room must not go to another Pod. It is sent again until it
    /// is stored or refused. A Pod is bound only once, so at most one of the copies takes effect.
    async fn commit_until_known(&self, groups: Vec<Vec<Write>>) -> Result<Vec<GroupResult>, client::Error> {
        let binds =
            groups.iter().enumerate().filter(|(_, writes)| writes.iter().any(|it| matches!(it.op(), Op::Bind(_))));
        let mut open: Vec<_> = binds.map(|(index, writes)| (index, writes.clone())).collect();
        let mut results = self.commit_once(groups).await?;
        loop {
            open.retain(|(index, _)| matches!(results[*index], GroupResult::Unknown { .. }));
            if open.is_empty() || self.shutdown.run_until_cancelled(tokio::time::sleep(RESEND_AFTER)).await.is_none() {
                return Ok(results);
            }
            let resent = self.commit_once(open.iter().map(|(_, writes)| writes.clone()).collect()).await?;
            // A conflict may mean that an earlier copy is stored. The informer must show that before the Pod is requeued.
            if resent.iter().any(GroupResult::is_conflict)
                && self.shutdown.run_until_cancelled(self.sync_pods()).await.flatten().is_none()
            {
                continue;
            }
            for ((index, _), result) in open.iter().zip(resent) {
                // An overloaded server or a full store says nothing about the earlier copies.
                if !matches!(&result, GroupResult::Refused { status, .. } if matches!(status.code, 401 | 429 | 500..)) {
                    results[*index] = result;
                }
            }
        }
    }

    /// Waits until the informer has reached the store's current revision. `None` if that cannot be read.
    async fn sync_pods(&self) -> Option<()> {
        let one = ListOptions { field_selector: "metadata.name=default".to_owned(), ..Default::default() };
        let revision = self.client.list::<Namespace>(one).await.ok()?.metadata.resource_version.parse().ok()?;
        self.pods.progress().caught_up(revision).await;
        Some(())
    }
}

impl Sink for Api {
    async fn commit(&self, groups: Vec<Vec<Write>>) -> Vec<GroupResult> {
        let count = groups.len();
        self.commit_until_known(groups).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "a scheduling pass exceeds a Commit limit");
            vec![GroupResult::Unknown { error: error.to_string() }; count]
        })
    }

    fn record(&self, event: EventDraft) {
        self.recorder.record(event);
    }
}

pub async fn carry_out(api: Api, pass: Pass, now: DateTime<Utc>) -> Outcome {
    unbroken(&pass, write_pass(&api, &pass, now)).await
}

/// After a panic it is unknown what has been written, so everything counts as failed and is tried again. Otherwise the Pods
/// would count as placed, and wait forever.
async fn unbroken(pass: &Pass, attempt: impl Future<Output = Outcome>) -> Outcome {
    AssertUnwindSafe(attempt).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!(pods = pass.placements.len(), "a scheduling pass panicked while binding; requeuing its Pods");
        let survivors = pass.preemptions.iter().flat_map(|it| it.victims.iter().map(|victim| it.survivor(victim)));
        Outcome {
            failed: pass.placements.iter().chain(pass.gangs.iter().flatten()).cloned().collect(),
            rejected: Vec::new(),
            untold: pass.refusals.iter().map(|refusal| Arc::clone(&refusal.pod.uid)).collect(),
            survivors: survivors.collect(),
        }
    })
}

pub async fn write_pass(sink: &impl Sink, pass: &Pass, now: DateTime<Utc>) -> Outcome {
    let singles = async {
        let unbound = bind_singles(sink, &pass.placements).await;
        // Nominations are written before their victims are deleted.
        let untold = report(sink, &pass.refusals, now).await;
        (unbound, untold, delete_victims(sink, &pass.preemptions).await)
    };
    let ((unbound, untold, survivors), of_gangs) = futures::join!(singles, bind_gangs(sink, &pass.gangs));
    let mut outcome = Outcome { untold, survivors, ..Outcome::default() };
    for (placement, rejection) in unbound.into_iter().chain(of_gangs) {
        let Some(error) = rejection else {
            outcome.failed.push(placement.clone());
            continue;
        };
        tracing::warn!(pod = placement.pod.key(), error, "a bind was rejected and will be retried");
        let message = format!("Binding rejected: {error}");
        sink.record(EventDraft::warning(placement.pod.reference(), "FailedScheduling", message));
        outcome.rejected.push(placement.clone());
    }
    outcome
}

/// The Pods that were not bound, each with the API's message if its bind was rejected.
type Unbound<'a> = Vec<(&'a Placement, Option<String>)>;

async fn bind_singles<'a>(sink: &impl Sink, placements: &'a [Placement]) -> Unbound<'a> {
    let (plain, with_claims): (Vec<_>, Vec<_>) = placements.iter().partition(|it| it.bindings.is_empty());
    let groups = plain.chunks(GROUP_BINDS).collect();
    let (bound, refused) = commit(sink, groups, |group| group.iter().map(|it| bind(it)).collect()).await;
    let alone = refused.into_iter().flat_map(|(group, _)| group).copied().chain(with_claims).collect();
    let (bound_alone, unbound) = commit(sink, alone, |placement| bind_with_claims(placement)).await;
    for placement in bound.into_iter().flatten().copied().chain(bound_alone) {
        record_bind(sink, placement);
    }
    unbound
}

async fn bind_gangs<'a>(sink: &impl Sink, gangs: &'a [Vec<Placement>]) -> Unbound<'a> {
    let progress = join_all(gangs.iter().map(|gang| commit_steps(sink, move |max_ops| bind_gang(gang, max_ops)))).await;
    let mut unbound = Vec::new();
    for (gang, Progress { done, rejection }) in gangs.iter().zip(progress) {
        for (index, member) in gang.iter().enumerate() {
            if index < done {
                record_bind(sink, member);
                continue;
            }
            // A group can also be rejected as a whole, for example because the store is full.
            let rejection = rejection.as_ref().filter(|(culprit, _)| culprit.is_none_or(|culprit| culprit == index));
            unbound.push((member, rejection.map(|(_, error)| error.clone())));
        }
    }
    unbound
}

async fn delete_victims(sink: &impl Sink, preemptions: &[Preemption]) -> Vec<Survivor> {
    let is_together = |a: &Victim, b: &Victim| a.gang.is_some() && a.gang == b.gang;
    let units: Vec<(&Preemption, &[Victim])> =
        preemptions.iter().flat_map(|it| it.victims.chunk_by(is_together).map(move |unit| (it, unit))).collect();
    let mut survivors = Vec::new();
    for units in units.chunks(GROUP_BINDS) {
        let deletions =
            units.iter().map(|&(_, unit)| commit_steps(sink, move |max_ops| delete_together(unit, max_ops)));
        for ((preemption, unit), Progress { done, rejection }) in units.iter().zip(join_all(deletions).await) {
            for victim in &unit[..done] {
                sink.record(EventDraft::normal(victim.pod.reference(), "Preempted", victim.cause.event()));
            }
            if let Some((_, error)) = rejection {
                tracing::warn!(
                    pod = unit[0].pod.key(),
                    error,
                    "the deletion of a victim was rejected and will be retried"
                );
            }
            survivors.extend(unit[done..].iter().map(|victim| preemption.survivor(victim)));
        }
    }
    survivors
}

/// Returns the Pods whose status was not written. Others write these Pods too, so each has a group of its own.
async fn report(sink: &impl Sink, refusals: &[Refusal], now: DateTime<Utc>) -> Vec<Uid> {
    let write = |refusal: &&Refusal| vec![Write::update_status(unschedulable(refusal, now))];
    let (told, untold) = commit(sink, refusals.iter().collect(), write).await;
    for refusal in told {
        sink.record(EventDraft::warning(refusal.pod.reference(), "FailedScheduling", refusal.message.to_string()));
    }
    let uid = |(refusal, rejection): (&Refusal, Option<String>)| {
        if let Some(error) = rejection {
            tracing::warn!(pod = refusal.pod.key(), error, "a status write was rejected and will be retried");
        }
        Arc::clone(&refusal.pod.uid)
    };
    untold.into_iter().map(uid).collect()
}

/// How far a sequence of groups has come.
#[derive(Default)]
struct Progress {
    /// This many Pods, from the first, are bound or deleted.
    done: usize,
    /// The index of the Pod at fault, if any, and the API's message.
    rejection: Option<(Option<usize>, String)>,
}

/// Commits the groups in order, up to the first failure. `steps` gets the number of operations that the store takes in a group.
async fn commit_steps(sink: &impl Sink, steps: impl Fn(usize) -> Vec<Step>) -> Progress {
    let mut progress = Progress::default();
    let mut remaining = steps(GROUP_OPS_MAX).into_iter();
    while let Some(Step { writes, subjects, done }) = remaining.next() {
        let Some(result) = sink.commit(vec![writes]).await.pop() else { break };
        match &result {
            GroupResult::Committed { .. } => {
                progress.done = done;
                // The store in the same process reads `FAILPOINTS`.
                #[cfg(debug_assertions)]
                fail::fail_point!("gang-between-groups", done > 0 && remaining.len() > 0, |_| {
                    eprintln!("failpoint gang-between-groups: this process dies");
                    std::process::abort()
                });
            }
            // The store is etcd. Only a sequence of a single group has a group this large, so nothing has been written.
            GroupResult::Refused { status, .. } if status.code == 413 && subjects.len() > GROUP_OPS_ETCD => {
                remaining = steps(GROUP_OPS_ETCD).into_iter();
            }
            _ => {
                let culprit = result.culprit().and_then(|index| subjects.get(index).copied());
                progress.rejection = rejection(result).map(|error| (culprit, error));
                break;
            }
        }
    }
    progress
}

/// Commits a group of writes for each item. Returns the items whose group is stored, and the others with their [`rejection`].
async fn commit<T>(
    sink: &impl Sink,
    items: Vec<T>,
    writes: impl Fn(&T) -> Vec<Write>,
) -> (Vec<T>, Vec<(T, Option<String>)>) {
    let results = sink.commit(items.iter().map(writes).collect()).await;
    let (mut stored, mut refused) = (Vec::new(), Vec::new());
    for (item, result) in items.into_iter().zip(results) {
        match result {
            GroupResult::Committed { .. } => stored.push(item),
            result => refused.push((item, rejection(result))),
        }
    }
    (stored, refused)
}

/// The API's message, if it refused the group for another reason than a conflict.
fn rejection(result: GroupResult) -> Option<String> {
    let is_conflict = result.is_conflict();
    match result {
        GroupResult::Refused { status, .. } if !is_conflict => Some(status.message),
        result => {
            tracing::debug!(?result, "write was not committed");
            None
        }
    }
}

fn record_bind(sink: &impl Sink, placement: &Placement) {
    for binding in &placement.bindings {
        if let Some(message) = binding.provisioned_message() {
            sink.record(EventDraft::normal(object_reference(&binding.claim), "ProvisioningSucceeded", message));
        }
    }
    let message = format!("Successfully assigned {} to {}", placement.pod.key(), placement.node);
    sink.record(EventDraft::normal(placement.pod.reference(), "Scheduled", message));
}

/// The Pod with `PodScheduled` False and its nomination.
fn unschedulable(refusal: &Refusal, now: DateTime<Utc>) -> Pod {
    let mut pod = refusal.pod.decode();
    let condition = PodCondition {
        r#type: "PodScheduled".into(),
        status: "False".into(),
        reason: "Unschedulable".into(),
        message: refusal.message.to_string(),
        causes: refusal.message.stored(),
        ..Default::default()
    };
    let status = pod.status.get_or_insert_default();
    condition::set(&mut status.conditions, condition, now);
    status.nominated_node_name.clone_from(&refusal.nominated_node);
    pod
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ROOMY, node, now, pod, world};

    #[tokio::test]
    async fn no_pod_of_a_pass_that_breaks_is_lost() {
        let pods = vec![pod("placed", &[]), pod("refused", &[("cpu", "100")])];
        let pass = world(&[node("n1", ROOMY)], pods).pass(now());
        let outcome = unbroken(&pass, async { panic!("a fault") }).await;
        assert_eq!(outcome.failed.iter().map(|failed| &*failed.pod.uid).collect::<Vec<_>>(), ["placed"]);
        assert_eq!(outcome.untold, [Uid::from("refused")]);
        let outcome = unbroken(&pass, async { Outcome::default() }).await;
        assert!(outcome.failed.is_empty() && outcome.untold.is_empty());
    }
}
