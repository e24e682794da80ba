//! What controllers keep of a Pod: some hundred bytes of several kilobytes, for a Job may have 100,000 of them. That is enough to
//! write to a Pod as well: finalizers are taken off without sending the whole object.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use api::job_state::INTERRUPTED;
use api::kind::Kind;
use api::pod_end::EndReason;
use api::proto::batch_v1::{JobAdmission, JobFailure, JobUsage};
use api::proto::core_v1::{Pod, PodCondition, PodSpec, PodStatus, Toleration};
use api::proto::meta_v1::OwnerReference;
use api::quota::Usage;
use api::time::{self, Instant};
use api::why::pod::{Failure, Pending};
use api::why::reason::{CONTAINER_CREATING, CRASH_LOOP, WAITING_FOR_RANK_0};
use api::{checkpoint, condition, files, indexes, job_gang, meta, requeue, why};
use parking_lot::Mutex;

use crate::cache::object_view::{ObjectView, View};
use crate::cache::pod_address::PodAddress;
use crate::cache::pod_claims::{self, PodClaim};
use crate::cache::pod_queue::PodQueue;
use crate::cache::pod_rank::PodRank;
use crate::cache::pod_status::{
    disruption, exits, has_lost_files, has_unknown_result, incidents, is_damaged, is_disrupted, last_exit, message,
    started_at,
};
use crate::cache::pod_usage::{PodUsage, Rate};

pub use api::job_state::JOB_TRACKING;
pub use api::pod_phase::Phase;

/// A Pod has all that an [`ObjectView`] has, and this.
#[derive(Clone, Debug, PartialEq)]
pub struct PodView {
    pub object: ObjectView,
    pub created: Option<Instant>,
    /// It is being deleted with a grace period, which only another delete ends.
    pub in_grace: bool,
    /// The node it is bound to; empty: none yet.
    pub node: String,
    /// How long it stays on a node that wants its Pods gone.
    pub tolerations: Arc<Vec<Toleration>>,
    /// The PersistentVolumeClaims that it mounts.
    pub claims: Box<[PodClaim]>,
    /// It has the annotation [`api::volumes::CLAIM_ERROR`].
    pub has_claim_error: bool,
    /// Without that of its index, for in all others the Pods of a Job are alike.
    pub labels: Arc<BTreeMap<String, String>>,
    /// What it is in an Indexed Job.
    pub index: Option<i32>,
    /// How many Pods of its index failed before it, and how many of these the Job's podFailurePolicy ignored.
    pub index_failures: Failures,
    /// Set while it can be a backend of a Service.
    pub address: Option<Box<PodAddress>>,
    /// Set if it takes part in the rendezvous of a gang.
    pub rank: Option<Box<PodRank>>,
    pub phase: Phase,
    pub ready: bool,
    /// Since when it is ready, or not ready.
    pub ready_since: Option<Instant>,
    /// Type and status of its conditions.
    pub conditions: Arc<Vec<(String, String)>>,
    /// The containers that have ended with another code than 0, and these codes. Init containers come last.
    pub exits: Vec<(String, i32)>,
    /// Its node has no record of how one of its containers ended, or no longer has its files.
    pub result_unknown: bool,
    /// It ran when the restored snapshot was taken, and its node is lost, or it was deleted to skip the wait for that.
    pub is_lost_in_restore: bool,
    /// Restarts of its init and app containers.
    pub restarts: i32,
    /// Those of them that followed a non-zero exit.
    pub failed_restarts: i32,
    /// What its containers have left as termination message, for the Jobs that wait for its own. Only until its Job has counted it.
    pub output: Option<Box<str>>,
    /// That message is cut, or is not text. `output` is `None` then.
    pub output_damaged: bool,
    /// It was told to stop before it had finished, so an exit code of 0 does not prove that its work is done.
    pub interrupted: bool,
    /// When its last container ended; else when it stopped being ready, or was asked to end.
    pub finished: Option<Instant>,
    /// Why it does not run. Set for a queued bare Pod, while it stores files, and like `failure` until its Job has counted it.
    pub wait: Option<Arc<Pending>>,
    /// When that wait began, if not at its creation.
    pub waits_since: Option<Instant>,
    /// How it or one of its containers has failed.
    pub failure: Option<Box<Failure>>,
    /// Each way in which its containers have failed, also before a restart. Once it is released, only a failed checkpoint.
    pub incidents: Box<[JobFailure]>,
    /// Its condition `UnsentData`, if data that it sent was lost.
    pub data_loss: Option<Box<PodCondition>>,
    /// What its finished containers have used.
    pub usage: JobUsage,
    /// The scheduler deleted it before it had finished, to make room for another Pod.
    pub preempted: bool,
    /// Its condition `DisruptionTarget`, if it was stopped before it had finished and for no fault of its own.
    pub disruption: Option<Box<PodCondition>>,
    /// How its node has cut its work short. Only until its Job has counted it.
    pub node_failure: Option<Box<PodCondition>>,
    /// A reason for its end that only its Job and the nodes' state show. Set only in the Job controller's copy.
    pub attributed: Option<EndReason>,
    /// It has the annotation [`api::stall::STOP_REQUEST`].
    pub is_stopped_as_stalled: bool,
    /// It has the annotation [`api::relocation::REQUEST`].
    pub is_asked_to_move: bool,
    /// One of its containers of any kind has started.
    pub has_run: bool,
    /// Its annotation [`requeue::PING`], or 0.
    pub ping: u64,
    /// The latest of them that its node has answered.
    pub observed_ping: u64,
    /// When the first of its main containers started, as far as its status still tells.
    pub started: Option<Instant>,
    /// `spec.jobDeadline`.
    pub job_deadline: Option<Instant>,
    /// Its containers have exited, and its node stores its files or has stored its results.
    pub is_storing: bool,
    /// What became of its checkpoint.
    pub checkpoint: Option<checkpoint::Outcome>,
    /// What it can add to its gang's next set of checkpoints.
    pub checkpoint_offer: Option<api::checkpoint_set::Ready>,
    /// See [`checkpoint::is_continued`].
    pub is_continued: bool,
    /// Of an admitted bare Pod. `max_grace_seconds` is set only if it is below the Pod's own grace period.
    pub admission: Option<Box<JobAdmission>>,
    /// The scheduler has chosen a node for it, but not bound it yet.
    pub is_nominated: bool,
    /// `spec.gang.minCount`; 0 if it is not in a gang.
    pub gang_min_count: i32,
    /// `spec.avoidedNodes`, until it is bound.
    pub avoided_nodes: Option<Box<api::proto::core_v1::AvoidedNodes>>,
    /// `status.devices`.
    pub devices: Box<[String]>,
    /// Its place in a queue, or the quota that it is charged.
    pub queue: Option<Box<PodQueue>>,
    /// What it uses of ResourceQuotas.
    pub quota_usage: Arc<Usage>,
    /// Set once it is bound.
    pub accounting: Option<PodUsage>,
    /// It is exempt from retirement: a user wants that, or only its node has its whole log.
    pub is_kept: bool,
}

/// Failures of one index of a Job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Failures {
    pub counted: i32,
    pub ignored: i32,
}

impl Failures {
    pub fn all(self) -> i32 {
        self.counted.saturating_add(self.ignored)
    }
}

impl Deref for PodView {
    type Target = ObjectView;

    fn deref(&self) -> &ObjectView {
        &self.object
    }
}

impl View for PodView {
    fn view(&self) -> Cow<'_, ObjectView> {
        Cow::Borrowed(&self.object)
    }
}

impl PodView {
    /// Takes what is kept.
    pub fn of(pod: Pod) -> PodView {
        let (queue, accounting) = (PodQueue::of(&pod), PodUsage::of(&pod, rate));
        let (admission, has_long_log) = (admission(&pod), api::log_run::exceeds_archive(&pod));
        let meta = pod.metadata.unwrap_or_default();
        let (spec, status) = (pod.spec.unwrap_or_default(), pod.status.unwrap_or_default());
        let containers = || status.init_container_statuses.iter().chain(&status.container_statuses);
        let is_storing = files::has_only_files_left(&status);
        let quota_usage = quota_usage(&spec, is_storing || Phase::of(&status.phase).has_ended());
        let object = ObjectView::new(Pod::INFO, &meta);
        let ready = condition::find(&status.conditions, "Ready");
        let ready_since = ready.and_then(|ready| time::opt(&ready.last_transition_time));
        let finished = last_exit(&spec, &status)
            .or_else(|| ready_since.filter(|_| ready.is_some_and(|ready| ready.status == "False")))
            .or_else(|| asked_to_end(object.deletion?, meta.deletion_grace_period_seconds.unwrap_or_default()));
        let number = |key: &str| meta.annotations.get(key)?.parse::<i32>().ok().filter(|number| *number >= 0);
        let [counted, ignored] = [indexes::FAILURES, indexes::IGNORED_FAILURES].map(|key| number(key).unwrap_or(0));
        let message = message(&status).filter(|_| object.has_finalizer(JOB_TRACKING));
        let output_damaged = message.is_some_and(is_damaged);
        let was_deleted = object.deletion.is_some() && meta.annotations.contains_key(INTERRUPTED);
        let is_tracked = object.has_finalizer(JOB_TRACKING);
        let incidents = incidents(&spec, &status, is_tracked, was_deleted);
        let (wait, waits_since) = wait(&spec, &status, is_tracked || is_storing || admission.is_some()).unzip();
        let was_cut_short = was_deleted || (object.deletion.is_some() && status.phase != Phase::Succeeded.word());
        PodView {
            queue,
            quota_usage,
            accounting,
            is_kept: has_long_log || api::retirement::is_kept(&meta),
            preempted: was_cut_short && is_disrupted(&status, job_gang::PREEMPTED),
            disruption: disruption(&status, was_deleted || (was_cut_short && spec.node_name.is_empty())),
            started: status.container_statuses.iter().filter_map(started_at).min(),
            job_deadline: time::opt(&spec.job_deadline),
            is_storing,
            checkpoint: checkpoint::Outcome::of(&status),
            checkpoint_offer: status
                .checkpoint_copy
                .as_ref()
                .and_then(|copy| api::checkpoint_set::Ready::of(&meta, copy)),
            is_continued: checkpoint::is_continued(&meta, &status),
            node_failure: is_tracked.then(|| requeue::node_failure(&spec, &status)).flatten().map(Box::new),
            attributed: None,
            is_stopped_as_stalled: api::stall::is_stop_requested(&meta),
            is_asked_to_move: api::relocation::is_requested(&meta),
            has_run: containers()
                .chain(&status.ephemeral_container_statuses)
                .any(|container| !container.container_id.is_empty()),
            ping: meta.annotations.get(requeue::PING).and_then(|ping| ping.parse().ok()).unwrap_or(0),
            observed_ping: status.observed_ping.parse().unwrap_or(0),
            admission,
            is_nominated: !status.nominated_node_name.is_empty(),
            gang_min_count: spec.gang.as_ref().map_or(0, |gang| gang.min_count),
            wait: wait.map(|wait| pod_claims::explain(wait, &meta.annotations)),
            has_claim_error: meta.annotations.contains_key(api::volumes::CLAIM_ERROR),
            avoided_nodes: spec.avoided_nodes.clone().filter(|_| spec.node_name.is_empty()).map(Box::new),
            devices: status.devices.as_slice().into(),
            waits_since: waits_since.flatten(),
            failure: is_tracked.then(|| why::pod::failure(&spec, &status, was_deleted)).flatten().map(Box::new),
            incidents: incidents.into(),
            data_loss: why::unsent_data::of_pod(&status).cloned().map(Box::new),
            usage: why::usage::of_pod(&status),
            claims: pod_claims::of(&meta.name, &spec),
            address: PodAddress::of(&meta.labels, &spec, &status),
            rank: PodRank::of(&meta, &status),
            created: time::opt(&meta.creation_timestamp),
            in_grace: meta.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0),
            node: spec.node_name,
            tolerations: tolerations(spec.tolerations),
            index: number(indexes::INDEX),
            index_failures: Failures { counted, ignored },
            phase: Phase::of(&status.phase),
            ready: condition::is_true(&status.conditions, "Ready"),
            ready_since,
            exits: exits(&status),
            result_unknown: containers().any(has_unknown_result) || has_lost_files(&status),
            is_lost_in_restore: (status.reason == api::silence::NODE_LOST || was_deleted)
                && meta.annotations.contains_key(api::restore::PAUSED),
            restarts: sum(containers().map(|container| container.restart_count)),
            failed_restarts: sum(containers().map(|container| container.failed_restarts)),
            finished,
            output: message.filter(|_| !output_damaged).map(|message| message.trim_end().into()),
            output_damaged,
            interrupted: was_deleted || is_disrupted(&status, "TerminationByKubelet"),
            conditions: conditions(status),
            labels: labels(meta.labels),
            object,
        }
    }

    /// The owner that manages it.
    pub fn controller(&self) -> Option<&OwnerReference> {
        self.owners.iter().find(|owner| owner.controller == Some(true))
    }

    /// The key of the Job that manages it, `namespace/name`.
    pub fn job_key(&self) -> Option<String> {
        let owner = self.controller().filter(|owner| owner.kind == "Job" && owner.api_version.starts_with("batch/"))?;
        Some(meta::key_of(&self.namespace, &owner.name))
    }

    /// Succeeded or Failed.
    pub fn is_terminal(&self) -> bool {
        self.phase.has_ended()
    }

    /// It has not ended, but only stores its files, and so holds no resources.
    pub fn only_stores(&self) -> bool {
        self.is_storing && !self.is_terminal()
    }

    /// It counts against its node and its queue.
    pub fn holds_resources(&self) -> bool {
        !self.is_storing && !self.is_terminal()
    }

    /// It has ended while it was being deleted, and its agent has not removed it yet.
    pub fn awaits_removal(&self) -> bool {
        self.in_grace && self.is_terminal()
    }

    /// What keeps it from starting. Pulling an image, fetching files and running init containers are progress.
    /// A wait for rank 0 is a stall only of that rank.
    pub fn stall(&self) -> Option<&Pending> {
        let wait = self.wait.as_deref().filter(|_| self.phase == Phase::Pending)?;
        (![CONTAINER_CREATING, files::FETCHING, CRASH_LOOP, WAITING_FOR_RANK_0].contains(&wait.reason.as_str()))
            .then_some(wait)
    }

    /// Whether nothing of it has started, for a reason that another node may not have.
    pub fn is_stuck_on_node(&self) -> bool {
        !self.has_run && self.stall().is_some_and(|wait| api::relocation::is_node_specific(&wait.why))
    }

    /// When its stall began. `measured` is the reading of its stall clock.
    pub fn stalled_since(&self, measured: Option<Duration>, now: Instant) -> Instant {
        measured.map(|stalled| now - stalled).or(self.waits_since).or(self.created).unwrap_or(now)
    }

    /// It is a rank of a gang, and has printed nothing for its `stallDeadlineSeconds`.
    pub fn is_silent(&self) -> bool {
        self.conditions.iter().any(|(kind, status)| kind == api::stall::CONDITION && status == "True")
    }

    /// Its agent attributes a failure to an unhealthy node.
    pub fn has_unhealthy_node(&self) -> bool {
        self.incidents.iter().any(|incident| incident.reason == api::relocation::NODE_UNHEALTHY)
    }

    /// It has failed with its node, and its task has a requeue left.
    pub fn is_requeued(&self) -> bool {
        self.attributed == Some(EndReason::NodeFailure)
    }

    /// It was OOM-killed, and its task runs again with more memory.
    pub fn is_outgrown(&self) -> bool {
        self.attributed == Some(EndReason::Outgrown)
    }

    /// Not counted by its Job yet.
    pub fn is_tracked(&self) -> bool {
        self.has_finalizer(JOB_TRACKING)
    }
}

/// A sum that can't overflow, whatever an agent reports.
pub fn sum(counters: impl Iterator<Item = i32>) -> i32 {
    counters.fold(0, i32::saturating_add)
}

/// The deletionTimestamp is the end of the grace period. One that no calendar holds counts as none.
fn asked_to_end(gone_at: Instant, grace_seconds: i64) -> Option<Instant> {
    let grace = chrono::TimeDelta::try_seconds(grace_seconds);
    grace.and_then(|grace| gone_at.checked_sub_signed(grace)).or(Some(gone_at))
}

/// What many Pods have in common is kept once: Pods that come one after another are mostly alike.
struct Common<T>(Mutex<VecDeque<Arc<T>>>);

impl<T: PartialEq> Common<T> {
    /// The latest values, with which new ones are compared.
    const LATEST: usize = 8;

    const fn new() -> Self {
        Common(Mutex::new(VecDeque::new()))
    }

    fn share(&self, value: T) -> Arc<T> {
        let mut latest = self.0.lock();
        if let Some(known) = latest.iter().find(|known| ***known == value) {
            return known.clone();
        }
        let new = Arc::new(value);
        latest.truncate(Self::LATEST - 1);
        latest.push_front(new.clone());
        new
    }
}

/// Those that matter on a tainted node.
fn tolerations(mut tolerations: Vec<Toleration>) -> Arc<Vec<Toleration>> {
    static LATEST: Common<Vec<Toleration>> = Common::new();
    tolerations.retain(|toleration| toleration.effect.is_empty() || toleration.effect == "NoExecute");
    LATEST.share(tolerations)
}

fn labels(mut labels: BTreeMap<String, String>) -> Arc<BTreeMap<String, String>> {
    static LATEST: Common<BTreeMap<String, String>> = Common::new();
    labels.remove(indexes::INDEX);
    LATEST.share(labels)
}

fn rate(rate: Rate) -> Arc<Rate> {
    static LATEST: Common<Rate> = Common::new();
    LATEST.share(rate)
}

fn quota_usage(spec: &PodSpec, has_ended: bool) -> Arc<Usage> {
    static LATEST: Common<Usage> = Common::new();
    LATEST.share(Usage::of_pod(spec, has_ended))
}

fn conditions(status: PodStatus) -> Arc<Vec<(String, String)>> {
    static LATEST: Common<Vec<(String, String)>> = Common::new();
    LATEST.share(status.conditions.into_iter().map(|condition| (condition.r#type, condition.status)).collect())
}

fn wait(spec: &PodSpec, status: &PodStatus, is_needed: bool) -> Option<(Arc<Pending>, Option<Instant>)> {
    static LATEST: Common<Pending> = Common::new();
    let has_ended = Phase::of(&status.phase).has_ended();
    let (wait, since) = (is_needed && !has_ended).then(|| why::pod::pending(spec, status))??;
    Some((LATEST.share(wait), since))
}

fn admission(pod: &Pod) -> Option<Box<JobAdmission>> {
    let mut admission = api::queue::of_pod(pod.metadata.as_ref()?)?.admission?;
    admission.max_grace_seconds = capped_grace(pod.spec.as_ref()?, &admission);
    Some(Box::new(admission))
}

/// The queue's limit on the grace period, if it is below the Pod's own.
pub fn capped_grace(spec: &PodSpec, admission: &JobAdmission) -> Option<i64> {
    const DEFAULT_SECONDS: i64 = 30;
    admission.max_grace_seconds.filter(|most| *most < spec.termination_grace_period_seconds.unwrap_or(DEFAULT_SECONDS))
}

#[cfg(test)]
mod tests {
    use api::proto::core_v1::{ContainerState, ContainerStateTerminated, ContainerStatus};
    use api::proto::meta_v1::{ObjectMeta, Time};

    use super::*;

    #[test]
    fn only_a_pod_that_ran_in_a_snapshot_and_was_given_up_is_lost_in_the_restore() {
        let is_lost = |annotations: &[&str], reason: &str| {
            let metadata = ObjectMeta {
                deletion_timestamp: annotations
                    .contains(&INTERRUPTED)
                    .then_some(Time { seconds: Some(1), nanos: None }),
                annotations: annotations.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect(),
                ..Default::default()
            };
            let status = PodStatus { reason: reason.to_owned(), ..Default::default() };
            PodView::of(Pod { metadata: Some(metadata), status: Some(status), ..Default::default() }).is_lost_in_restore
        };
        let (restored, node_lost) = (api::restore::PAUSED, api::silence::NODE_LOST);
        assert!(is_lost(&[restored], node_lost) && is_lost(&[restored, INTERRUPTED], ""));
        assert!(!is_lost(&[restored], "Evicted") && !is_lost(&[], node_lost) && !is_lost(&[INTERRUPTED], ""));
    }

    #[test]
    fn a_pod_that_still_runs_has_not_finished_with_its_init_container() {
        let at = |seconds| Some(Time { seconds: Some(seconds), nanos: None });
        let ended = |seconds| ContainerStatus {
            state: Some(ContainerState {
                terminated: Some(ContainerStateTerminated { finished_at: at(seconds), ..Default::default() }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let finished = |main: ContainerStatus| {
            let metadata = ObjectMeta {
                deletion_timestamp: at(130),
                deletion_grace_period_seconds: Some(30),
                ..Default::default()
            };
            let status = PodStatus {
                init_container_statuses: vec![ended(10)],
                container_statuses: vec![ended(20), main],
                ..Default::default()
            };
            PodView::of(Pod { metadata: Some(metadata), status: Some(status), ..Default::default() }).finished
        };
        assert_eq!(finished(ContainerStatus::default()), time::opt(&at(100)), "when it was asked to end");
        assert_eq!(finished(ended(110)), time::opt(&at(110)));
    }

    #[test]
    fn numbers_that_nothing_can_hold_do_no_harm() {
        let at = api::proto::meta_v1::Time { seconds: Some(1_800_000_000), nanos: None };
        let restarted = || ContainerStatus { restart_count: i32::MAX, failed_restarts: i32::MAX, ..Default::default() };
        for grace in [i64::MAX, i64::MIN, i64::MAX / 1000] {
            let metadata = ObjectMeta {
                deletion_timestamp: Some(at),
                deletion_grace_period_seconds: Some(grace),
                ..Default::default()
            };
            let status = PodStatus { container_statuses: vec![restarted(), restarted()], ..Default::default() };
            let pod = PodView::of(Pod { metadata: Some(metadata), status: Some(status), ..Default::default() });
            assert_eq!((pod.finished, pod.restarts, pod.failed_restarts), (pod.deletion, i32::MAX, i32::MAX));
        }
    }
}
