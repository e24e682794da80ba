//! What the checkers see of the store at one revision. Amounts are whole CPUs.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::cause::{CauseType, Diagnosed};
use api::job_state::JobState;
use api::meta::Object;
use api::why::reason::FAILED_CREATE;
use api::{condition, job_demand};
use prost::Message;
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use proto::{batch_v1, core_v1};

use crate::cluster::node_name;
use crate::host;
use crate::manifests::PRIORITIES;
use crate::plan::{Plan, ResourceQuota};
use crate::store::Commit;

pub type Uid = String;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Job {
    pub uid: Uid,
    pub name: String,
    pub namespace: String,
    /// `None` if it is not queued.
    pub queue: Option<String>,
    /// Of each Pod.
    pub cpus: i64,
    pub parallelism: i64,
    pub completions: i64,
    pub is_array: bool,
    pub is_gang: bool,
    pub has_pod_deadline: bool,
    pub has_time_limit: bool,
    /// The name of the Job for which it still waits.
    pub depends_on: Option<String>,
    pub sequence: i64,
    /// In its queue.
    pub priority: i32,
    /// The value of its Pods' PriorityClass.
    pub pod_priority: i32,
    /// The fewest Pods for which it waits in its queue, also if they were rejected.
    pub wants: Option<i64>,
    /// The Pods for which it holds quota; `None` without an admission.
    pub admitted: Option<i64>,
    /// The bytes of memory that its admission charges for each Pod.
    pub charged_memory: i64,
    /// The flavor of its admission, or empty.
    pub flavor: String,
    /// The fewest Pods for which an admitted array stays charged.
    pub min_count: i64,
    /// The Pods that its admission has been granted in all.
    pub granted: i64,
    /// It will return all its quota.
    pub is_stopping: bool,
    pub is_suspended: bool,
    pub evictions: i32,
    /// The reason of its latest eviction, until it is admitted again.
    pub eviction: Option<String>,
    /// It has reserved nodes, or has preempted.
    pub has_hold: bool,
    pub avoids_nodes: bool,
    /// It was parked, and is tried again without preempting.
    pub is_requeued: bool,
    /// The reason of the condition `QuotaReserved`.
    pub reason: String,
    /// Its Pods were rejected.
    pub is_rejected: bool,
    pub succeeded: i64,
    pub failed: i64,
    /// How often it has been continued past its queue's run time limit.
    pub continuations: i32,
    pub outcome: Option<Outcome>,
    /// It is gone from the store, whether or not it had finished.
    pub is_deleted: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Complete,
    Failed { reason: String },
    Deleted,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pod {
    pub uid: Uid,
    pub name: String,
    pub job: Uid,
    pub node: Option<String>,
    /// The bytes that it requests.
    pub memory: i64,
    pub priority: i32,
    /// The end of its grace period, once it is being deleted.
    pub deadline: Option<Duration>,
    pub is_running: bool,
    /// Whether it has succeeded; `None` until it has ended.
    pub success: Option<bool>,
    /// Set while its containers have exited, and its node stores its checkpoint.
    pub storing: Option<Storing>,
    /// It has stored a new checkpoint.
    pub has_saved: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Storing {
    Progressing,
    Stalled,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    pub cpus: i64,
    pub is_ready: bool,
    /// It is ready, and neither cordoned nor tainted.
    pub is_usable: bool,
}

#[derive(Clone, Debug, Default)]
pub struct State {
    pub at: Duration,
    pub revision: i64,
    /// By UID. Deleted Jobs stay, because their Pods may still run.
    pub jobs: BTreeMap<Arc<str>, Arc<Job>>,
    /// By their keys in the store.
    pub pods: BTreeMap<Arc<str>, Arc<Pod>>,
    pub nodes: BTreeMap<Arc<str>, Node>,
    /// By namespace.
    pub resource_quotas: BTreeMap<Arc<str>, Arc<ResourceQuota>>,
}

fn whole(amount: Option<&proto::resource::Quantity>) -> Option<i64> {
    amount?.string.parse().ok()
}

fn bytes(amount: Option<&proto::resource::Quantity>) -> i64 {
    amount.and_then(|amount| api::quantity::value(amount).ok()).unwrap_or_default()
}

/// What the Job would ask for if a rejection of its Pods had not parked it.
fn demand(job: &batch_v1::Job) -> Option<job_demand::Demand> {
    if job_demand::parked(job).is_none_or(|parked| parked.reason != FAILED_CREATE) {
        return job_demand::of(job);
    }
    let mut unparked = job.clone();
    unparked.status.as_mut()?.conditions.retain(|condition| condition.r#type != condition::QUOTA_RESERVED);
    job_demand::of(&unparked)
}

impl Job {
    fn of(job: &batch_v1::Job) -> Option<Job> {
        let spec = job.spec.as_ref()?;
        let pod = spec.template.as_ref()?.spec.as_ref()?;
        let no_status = batch_v1::JobStatus::default();
        let status = job.status.as_ref().unwrap_or(&no_status);
        let place = status.queue.clone().unwrap_or_default();
        let admission = job_demand::held(job);
        let state = JobState::of(job);
        let class = PRIORITIES.into_iter().find(|(name, _)| *name == pod.priority_class_name);
        let reason_of = |kind| condition::find(&status.conditions, kind).map(|found| found.reason.clone());
        let is_ending = matches!(state, JobState::Failing | JobState::Succeeding) || job.is_deleting();
        let is_stopping = admission.is_some() && (is_ending || place.eviction.is_some() || spec.suspend == Some(true));
        Some(Job {
            uid: job.uid().into(),
            name: job.name().to_owned(),
            namespace: job.namespace().to_owned(),
            queue: status.queue.as_ref().map(|place| place.name.clone()),
            cpus: whole(pod.containers.first()?.resources.as_ref()?.requests.get("cpu"))?,
            parallelism: spec.parallelism?.into(),
            completions: spec.completions?.into(),
            is_array: job_demand::array_minimum(job).is_some(),
            is_gang: api::job_gang::min_count(spec).is_some(),
            has_pod_deadline: pod.active_deadline_seconds.is_some(),
            has_time_limit: job_demand::max_run_seconds(job).or(pod.active_deadline_seconds).is_some(),
            depends_on: api::dependency::awaited(job).into_iter().next(),
            sequence: place.sequence,
            priority: place.priority,
            pod_priority: class.map_or(0, |(_, value)| value),
            wants: match admission {
                Some(admission) => (admission.pending > 0 && !is_stopping).then_some(1),
                None => demand(job).map(|demand| demand.min_count.into()),
            },
            admitted: admission.map(|admission| admission.count.into()),
            charged_memory: bytes(admission.and_then(|admission| admission.requests.get("memory"))),
            flavor: admission.and_then(|admission| admission.flavors.get("cpu")).cloned().unwrap_or_default(),
            min_count: admission.map_or(0, |admission| admission.min_count.into()),
            granted: admission.map_or(0, |admission| admission.granted),
            is_stopping,
            is_suspended: spec.suspend == Some(true),
            is_deleted: false,
            evictions: place.evictions,
            eviction: place.eviction.map(|eviction| eviction.reason),
            has_hold: place.hold.is_some(),
            avoids_nodes: status.avoidance.is_some(),
            is_requeued: condition::is_true(&status.conditions, condition::REQUEUED),
            reason: reason_of(condition::QUOTA_RESERVED).unwrap_or_default(),
            is_rejected: status.waiting.as_ref().is_some_and(|waiting| waiting.reason == FAILED_CREATE),
            succeeded: status.succeeded.into(),
            failed: status.failed.into(),
            continuations: status.restarts.as_ref().map_or(0, |restarts| restarts.continuations),
            outcome: match state {
                JobState::Complete => Some(Outcome::Complete),
                JobState::Failed => Some(Outcome::Failed { reason: reason_of(state.word())? }),
                _ => None,
            },
        })
    }

    /// Whether it is admitted, and has all the Pods that it can use.
    pub fn is_satisfied(&self) -> bool {
        self.admitted.is_some_and(|pods| self.succeeded + pods >= self.completions)
    }

    /// Such a gang may keep its room for a while.
    pub fn is_interrupted_gang(&self) -> bool {
        self.is_gang && self.eviction.as_deref().is_some_and(|reason| reason != "Preempted")
    }

    /// Whether it is before `other` in the order of a queue.
    pub fn is_ahead_of(&self, other: &Job) -> bool {
        (-self.priority, self.sequence) < (-other.priority, other.sequence)
    }
}

impl Pod {
    fn of(pod: &core_v1::Pod) -> Option<Pod> {
        let spec = pod.spec.as_ref()?;
        let deletion = api::time::opt(&pod.meta().deletion_timestamp);
        let phase = pod.status.as_ref().map_or("", |status| &status.phase);
        let conditions = pod.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let storing = conditions.iter().find(|found| found.reason == api::files::STORING);
        let is_stalled = storing.is_some_and(|found| found.diagnosis().has(CauseType::TransferRetrying));
        Some(Pod {
            storing: storing.map(|_| if is_stalled { Storing::Stalled } else { Storing::Progressing }),
            has_saved: condition::is_true(conditions, api::checkpoint::CONDITION),
            uid: pod.uid().into(),
            name: pod.name().to_owned(),
            job: pod.meta().labels.get(api::job_state::CONTROLLER_UID)?.as_str().into(),
            node: Some(spec.node_name.clone()).filter(|name| !name.is_empty()),
            memory: bytes(spec.containers.first()?.resources.as_ref()?.requests.get("memory")),
            priority: spec.priority.unwrap_or_default(),
            deadline: deletion.map(|time| Duration::from_secs(time.timestamp().unsigned_abs()) - host::EPOCH),
            is_running: phase == "Running",
            success: ["Succeeded", "Failed"].contains(&phase).then_some(phase == "Succeeded"),
        })
    }
}

impl Node {
    fn of(node: &core_v1::Node) -> Option<Node> {
        let status = node.status.as_ref()?;
        let is_open = node.spec.as_ref().is_none_or(|spec| !spec.unschedulable && spec.taints.is_empty());
        let is_ready = condition::is_true(&status.conditions, "Ready");
        Some(Node { cpus: whole(status.allocatable.get("cpu"))?, is_ready, is_usable: is_ready && is_open })
    }
}

fn resource_quota(quota: &core_v1::ResourceQuota) -> Option<ResourceQuota> {
    let spec = quota.spec.as_ref()?;
    Some(ResourceQuota {
        namespace: quota.namespace().to_owned(),
        cpus: whole(spec.hard.get("requests.cpu"))?,
        pods: whole(spec.hard.get("pods")),
        terminating: spec.scopes.first().map(|scope| scope == "Terminating"),
    })
}

/// Decodes a stored object and summarizes it.
fn read<K: Message + Default, T>(value: &[u8], summarize: impl Fn(&K) -> Option<T>) -> T {
    let envelope = api::storage::unwrap(value).expect("objects are stored in an envelope");
    let object = K::decode(envelope.raw).expect("the key tells the kind");
    summarize(&object).expect("the plan's objects have these fields")
}

/// Returns whether the map has changed.
fn set<T: PartialEq>(map: &mut BTreeMap<Arc<str>, T>, key: &str, value: Option<T>) -> bool {
    let has_changed = map.get(key) != value.as_ref();
    match value {
        Some(value) => map.insert(key.into(), value),
        None => map.remove(key),
    };
    has_changed
}

impl State {
    /// Returns whether anything that the checkers see has changed.
    pub fn apply(&mut self, commit: &Commit) -> bool {
        self.at = commit.at;
        self.revision = commit.revision;
        commit.events.iter().filter(|event| self.apply_event(event) == Some(true)).count() > 0
    }

    fn apply_event(&mut self, event: &Event) -> Option<bool> {
        let kv = event.kv.as_ref()?;
        let (resource, key) = std::str::from_utf8(&kv.key).ok()?.strip_prefix("/registry/")?.split_once('/')?;
        let value = (event.r#type() == EventType::Put).then_some(&kv.value[..]);
        match (resource, value) {
            ("jobs", Some(value)) => {
                let job = read(value, Job::of);
                Some(set(&mut self.jobs, &job.uid.clone(), Some(Arc::new(job))))
            }
            ("jobs", None) => {
                let job = self.jobs.values_mut().find(|job| api::meta::key_of(&job.namespace, &job.name) == key)?;
                let outcome = job.outcome.clone().or(Some(Outcome::Deleted));
                *job = Arc::new(Job {
                    wants: None,
                    admitted: None,
                    has_hold: false,
                    outcome,
                    is_deleted: true,
                    ..Job::clone(job)
                });
                Some(true)
            }
            ("pods", _) => Some(set(&mut self.pods, key, value.map(|value| Arc::new(read(value, Pod::of))))),
            ("nodes", _) => Some(set(&mut self.nodes, key, value.map(|value| read(value, Node::of)))),
            ("resourcequotas", _) => {
                let quota = value.map(|value| Arc::new(read(value, resource_quota)));
                Some(set(&mut self.resource_quotas, api::meta::split_key(key).0, quota))
            }
            _ => None,
        }
    }

    /// For each flavor of the plan, the part of the state that counts against its quotas.
    pub fn by_flavor(&self, plan: &Plan) -> Vec<Cow<'_, State>> {
        if !plan.has_flavors {
            return vec![Cow::Borrowed(self)];
        }
        let part = |flavor: String| {
            let mut part = self.clone();
            part.nodes.retain(|name, _| **name == flavor);
            part.jobs.retain(|_, job| job.admitted.is_none() || job.flavor == flavor);
            part.pods.retain(|_, pod| part.jobs.contains_key(&*pod.job));
            part.pods.retain(|_, pod| part.jobs[&*pod.job].admitted.is_some() || pod.node.as_ref() == Some(&flavor));
            Cow::Owned(part)
        };
        (0..plan.node_cpus.len()).map(node_name).map(part).collect()
    }

    /// The Pods that hold resources: they have not ended, and do more than store files.
    pub fn live_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.values().map(Arc::as_ref).filter(|pod| pod.success.is_none() && pod.storing.is_none())
    }

    pub fn pods_of<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Pod> {
        self.pods.values().map(Arc::as_ref).filter(|pod| pod.job == job.uid)
    }

    pub fn live_pods_of<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Pod> {
        self.live_pods().filter(|pod| pod.job == job.uid)
    }

    pub fn all_jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().map(Arc::as_ref)
    }

    /// The Pods that count against the Job's queue and ResourceQuota.
    pub fn charged(&self, job: &Job) -> i64 {
        job.admitted.unwrap_or(0).max(self.live_pods_of(job).count() as i64)
    }
}
