//! A small world for tests of `decide`: a Job and its Pods, to which Plans are applied as the API server would.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::cause::{Cause, CauseType, Diagnosis};
use api::indexes::INDEXED;
use api::meta::Object;
use api::proto::batch_v1::{Job, JobFailure, JobSharedNode, JobSpec, JobStatus, JobUsage};
use api::proto::core_v1::{NodeCondition, PodCondition, PodSpec, PodTemplateSpec};
use api::proto::meta_v1::{LabelSelector, ObjectMeta};
use api::proto::raftsman_v1::object::Object as Kind;
use api::proto::raftsman_v1::write::Op;
use api::time::{Instant, to_time};
use api::why::pod::{Failure, Pending};
use chrono::DateTime;
use client::commit::GROUP_OPS_ETCD;
use serde_json::{Value, json};

use crate::cache::job_indices::{failed_by_job, pods_by_job};
use crate::cache::pod_view::{Phase, PodView};
use crate::directives::Directive;
use crate::job::decide::{Limits, NodeProblems, Snapshot, decide};
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;

#[derive(Clone)]
pub(super) struct World {
    pub now: Instant,
    /// `None`: for ever.
    pub leading_since: Option<Instant>,
    pub job: Job,
    pub pods: BTreeMap<String, PodView>,
    pub parents: BTreeMap<String, Arc<Job>>,
    pub waited_for: bool,
    pub rejected: Rejected,
    pub nodes: NodeProblems,
    pub outdated: Option<super::rendezvous::Outdated>,
    pub unhealthy_nodes: BTreeMap<String, NodeCondition>,
    pub shared: Vec<JobSharedNode>,
    pub directive: Option<Directive>,
    pub limits: Limits,
    pub stalls: BTreeMap<String, Duration>,
    /// The spec of the latest Pod.
    pub last_spec: PodSpec,
    /// The names of all Pods that were ever created, in order.
    pub created: Vec<String>,
    revision: u64,
    seed: u64,
}

impl World {
    pub(super) fn new(spec: JobSpec) -> World {
        let labels = BTreeMap::from([("of".to_owned(), "pi".to_owned())]);
        let mut template = spec.template.clone().unwrap_or_else(|| PodTemplateSpec {
            spec: Some(PodSpec { restart_policy: "Never".into(), ..Default::default() }),
            ..Default::default()
        });
        template.metadata = Some(ObjectMeta { labels: labels.clone(), ..Default::default() });
        let selector = Some(LabelSelector { match_labels: labels, ..Default::default() });
        let now = DateTime::UNIX_EPOCH;
        let metadata = ObjectMeta {
            name: "pi".into(),
            namespace: "default".into(),
            uid: "job-uid".into(),
            resource_version: "1".into(),
            creation_timestamp: Some(to_time(now)),
            ..Default::default()
        };
        let spec = JobSpec { template: Some(template), selector, ..spec };
        let job = Job { metadata: Some(metadata), spec: Some(spec), status: None };
        let (pods, parents) = (BTreeMap::new(), BTreeMap::new());
        World {
            now,
            leading_since: None,
            job,
            pods,
            parents,
            waited_for: false,
            rejected: Rejected::default(),
            nodes: NodeProblems::default(),
            outdated: None,
            unhealthy_nodes: BTreeMap::new(),
            shared: Vec::new(),
            directive: None,
            limits: Limits::default(),
            stalls: BTreeMap::new(),
            last_spec: PodSpec::default(),
            created: Vec::new(),
            revision: 1,
            seed: 0,
        }
    }

    /// From a spec in JSON.
    pub(super) fn of(spec: &Value) -> World {
        World::new(api::proto::json::decode(spec.to_string().as_bytes()).unwrap().value)
    }

    pub(super) fn status(&self) -> JobStatus {
        self.job.status.clone().unwrap_or_default()
    }

    /// The Pods that have not ended.
    pub(super) fn alive(&self) -> Vec<PodView> {
        self.pods.values().filter(|pod| !pod.is_terminal()).cloned().collect()
    }

    pub(super) fn report_all(&mut self, phase: Phase) {
        self.alive().iter().for_each(|pod| self.report(&pod.name, phase));
    }

    /// Lets time pass, and settles.
    pub(super) fn wait(&mut self, seconds: i64) {
        self.now += chrono::TimeDelta::seconds(seconds);
        self.settle();
    }

    /// Edits the spec, and settles.
    pub(super) fn change(&mut self, edit: impl FnOnce(&mut JobSpec)) {
        edit(self.job.spec.as_mut().unwrap());
        self.touch_job();
        self.settle();
    }

    /// The scheduler preempts a Pod.
    pub(super) fn preempt(&mut self, name: &str) {
        self.pods.get_mut(name).unwrap().preempted = true;
        self.disrupt(name, api::job_gang::PREEMPTED);
    }

    /// Deletes a Pod with the condition `DisruptionTarget`.
    pub(super) fn disrupt(&mut self, name: &str, reason: &str) {
        let (pod, last_transition_time) = (self.pods.get_mut(name).unwrap(), Some(to_time(self.now)));
        let condition = PodCondition { reason: reason.into(), last_transition_time, ..Default::default() };
        pod.disruption = Some(Box::new(condition));
        pod.conditions = Arc::new(vec![("DisruptionTarget".into(), "True".into())]);
        self.delete(name);
    }

    /// The namespace has a ResourceQuota of so many Pods.
    pub(super) fn pod_quota(&mut self, hard: i32, used: i32) {
        let hard = json!({"pods": hard.to_string()});
        let used = json!({"pods": used.to_string()});
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}, "status": {"hard": hard, "used": used}});
        self.limits.quotas = vec![Arc::new(api::proto::json::decode(quota.to_string().as_bytes()).unwrap().value)];
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let pods = |of: &dyn Fn(&PodView) -> bool| {
            self.pods.values().filter(|pod| of(pod)).cloned().map(Arc::new).collect::<Vec<_>>()
        };
        Snapshot {
            now: self.now,
            leading_for: self.leading_since.map_or(Duration::MAX, |since| (self.now - since).to_std().unwrap()),
            seed: self.seed,
            group_max: GROUP_OPS_ETCD,
            job: Arc::new(self.job.clone()),
            pods: pods(&|pod| pod.controller().is_some() && !pods_by_job(pod).is_empty()),
            unowned: pods(&|pod| pod.controller().is_none()),
            failed: pods(&|pod| !failed_by_job(pod).is_empty()),
            parents: self.parents.clone(),
            upstream: Default::default(),
            waited_for: self.waited_for,
            has_slot: true,
            earlier_attempt: None,
            stopped_peak: 0,
            stopped_with_incident: None,
            nodes: self.nodes.clone(),
            outdated: self.outdated.clone(),
            unhealthy_nodes: self.unhealthy_nodes.clone(),
            shared: self.shared.clone(),
            rejected: self.rejected.clone(),
            directive: self.directive.clone(),
            limits: self.limits.clone(),
            stalls: self.stalls.clone(),
        }
    }

    /// Decides and applies.
    pub(super) fn look(&mut self) -> Plan {
        self.seed += 1;
        let plan = self.decide();
        self.apply(&plan).expect("nobody else writes");
        plan
    }

    pub(super) fn decide(&self) -> Plan {
        decide(&self.snapshot(), &|name| self.pods.contains_key(name)).plan
    }

    /// Looks until a Plan neither writes nor asks to look again at once.
    pub(super) fn settle(&mut self) {
        for _ in 0..1000 {
            let plan = self.look();
            if plan.writes.is_empty() {
                return;
            }
        }
        panic!("it never settles");
    }

    /// The user or an agent changes something: what was seen before is stale.
    pub(super) fn touch_job(&mut self) {
        self.revision += 1;
        self.job.metadata.as_mut().unwrap().resource_version = self.revision.to_string();
    }

    /// Applies a group, all of it or, when the resourceVersion of anything is stale, nothing.
    pub(super) fn apply(&mut self, plan: &Plan) -> Result<(), String> {
        for write in &plan.writes {
            self.check(write.op())?;
        }
        self.revision += 1;
        for write in &plan.writes {
            self.write(write.op().clone());
        }
        Ok(())
    }

    fn check(&self, op: &Op) -> Result<(), String> {
        let fresh = |seen: &str, now: &str, what: &str| {
            if seen.is_empty() || seen == now { Ok(()) } else { Err(format!("{what} is stale")) }
        };
        match op {
            Op::UpdateStatus(object) => {
                let Some(Kind::Job(job)) = &object.object else { panic!("only Jobs have their status written") };
                fresh(job.resource_version(), self.job.resource_version(), "the Job")
            }
            Op::Create(object) => {
                let Some(Kind::Pod(pod)) = &object.object else { panic!("only Pods are created") };
                if self.pods.contains_key(pod.name()) { Err("exists".into()) } else { Ok(()) }
            }
            Op::Metadata(write) => {
                let pod = self.pods.get(&write.name).ok_or("no such Pod")?;
                fresh(&write.uid, &pod.uid, "the Pod")?;
                fresh(&write.resource_version, &pod.resource_version, "the Pod")
            }
            Op::Delete(delete) => self.pods.get(&delete.name).map(|_| ()).ok_or("no such Pod".into()),
            other => panic!("not a write of this controller: {other:?}"),
        }
    }

    fn write(&mut self, op: Op) {
        let version = self.revision.to_string();
        match op {
            Op::UpdateStatus(object) => {
                let Some(Kind::Job(job)) = object.object else { unreachable!("checked") };
                // The API server refuses what breaks the rules for a Job's status.
                let wrong = api::kind::validate_status(&*job, &self.job);
                assert!(wrong.is_empty(), "{wrong:?}\nfrom {:?}\nto {:?}", self.job.status, job.status);
                self.job.status = job.status;
                let meta = self.job.metadata.as_mut().unwrap();
                meta.finalizers = job.metadata.unwrap().finalizers;
                meta.resource_version = version;
            }
            Op::Create(object) => {
                let Some(Kind::Pod(mut pod)) = object.object else { unreachable!("checked") };
                let meta = pod.metadata.as_mut().unwrap();
                meta.uid = format!("uid-{}", meta.name);
                meta.resource_version = version;
                meta.creation_timestamp = Some(to_time(self.now));
                self.last_spec = pod.spec.clone().unwrap();
                // A Pod waits only where a test says so.
                let view = PodView { wait: None, ..PodView::of(*pod) };
                self.created.push(view.name.clone());
                self.pods.insert(view.name.clone(), view);
            }
            Op::Metadata(write) => {
                let pod = self.pods.get_mut(&write.name).unwrap();
                pod.object.finalizers.retain(|finalizer| !write.remove_finalizers.contains(finalizer));
                pod.object.finalizers.extend(write.add_finalizers);
                pod.object.owners.retain(|owner| !write.remove_owner_uids.contains(&owner.uid));
                pod.object.owners.extend(write.add_owners);
                pod.is_asked_to_move |= write.annotations.contains_key(api::relocation::REQUEST);
                pod.is_stopped_as_stalled |= write.annotations.contains_key(api::stall::STOP_REQUEST);
                if let Some((rank, address)) = pod.rank.as_mut().zip(write.annotations.get(api::rendezvous::ADDRESS)) {
                    rank.given_address = Some(address.clone());
                }
                pod.ping = write.annotations.get(api::requeue::PING).map_or(pod.ping, |ping| ping.parse().unwrap());
                pod.object.resource_version = version;
                self.sweep(&write.name);
            }
            Op::Delete(delete) => self.delete(&delete.name),
            _ => unreachable!("checked"),
        }
    }

    /// Begins a deletion, as the API server does.
    pub(super) fn delete(&mut self, name: &str) {
        self.revision += 1;
        let now = self.now;
        if let Some(pod) = self.pods.get_mut(name) {
            pod.object.deletion = pod.deletion.or(Some(now));
            pod.interrupted |= pod.is_tracked() && !pod.is_terminal();
            pod.object.resource_version = self.revision.to_string();
            pod.finished = pod.finished.or(Some(now));
            if pod.node.is_empty() && pod.is_tracked() && !pod.is_terminal() {
                pod.phase = Phase::Failed;
            }
        }
        self.sweep(name);
    }

    /// The agent reports.
    pub(super) fn report(&mut self, name: &str, phase: Phase) {
        self.revision += 1;
        let now = self.now;
        let Some(pod) = self.pods.get_mut(name) else { return };
        if pod.is_terminal() {
            return;
        }
        pod.node = "n1".into();
        pod.phase = phase;
        pod.started = pod.started.or((phase != Phase::Pending).then_some(now));
        pod.wait = None;
        pod.ready = phase == Phase::Running;
        pod.ready_since = Some(now);
        pod.object.resource_version = self.revision.to_string();
        if pod.is_terminal() {
            pod.finished = Some(now);
        }
        self.sweep(name);
    }

    /// A Pod that has not ended fails with this exit code, after 7 ms of CPU time.
    pub(super) fn exit(&mut self, name: &str, code: i32) {
        let Some(pod) = self.pods.get_mut(name).filter(|pod| !pod.is_terminal()) else { return };
        let cause = JobFailure { reason: "Error".into(), exit_code: Some(code), ..Default::default() };
        pod.failure = Some(Box::new(Failure { cause, is_past: false }));
        pod.usage = JobUsage { peak_memory_bytes: code.into(), cpu_milliseconds: 7, incomplete: false };
        self.report(name, Phase::Failed);
    }

    /// The scheduler finds no room for a Pod on so many nodes.
    pub(super) fn unschedulable(&mut self, name: &str, nodes: u8) {
        let message = format!("0/{nodes} nodes are available: {nodes} Insufficient cpu.");
        if let Some(pod) = self.pods.get_mut(name).filter(|pod| pod.node.is_empty()) {
            let why = Diagnosis::new(message, Cause { count: nodes.into(), ..CauseType::Insufficient.named("cpu") });
            pod.wait = Some(Arc::new(Pending::obstacle("Unschedulable", why)));
        }
    }

    /// A Pod waits on its node.
    pub(super) fn stall(&mut self, name: &str, reason: &str) {
        self.report(name, Phase::Pending);
        self.pods.get_mut(name).unwrap().wait = Some(Arc::new(Pending::obstacle(reason, "a test")));
    }

    /// A Pod that is being deleted goes when it has ended (or was never bound) and nobody holds it.
    fn sweep(&mut self, name: &str) {
        let gone = |pod: &PodView| {
            pod.deletion.is_some() && pod.finalizers.is_empty() && (pod.is_terminal() || pod.node.is_empty())
        };
        if self.pods.get(name).is_some_and(gone) {
            self.pods.remove(name);
        }
    }

    /// A finished parent, or one that still runs; `indexes` are those that it completed and failed, of so many.
    pub(super) fn parent(&mut self, name: &str, condition: &str, indexes: Option<(&str, &str, i32)>) {
        let metadata = ObjectMeta { name: name.into(), uid: format!("uid-{name}"), ..Default::default() };
        let mut parent = Job { metadata: Some(metadata), ..Default::default() };
        let status = parent.status.get_or_insert_default();
        if condition != "Running" {
            status.conditions.push(api::condition::job(condition, true, "BackoffLimitExceeded", "", self.now));
        }
        if let Some((completed, failed, completions)) = indexes {
            status.completed_indexes = completed.into();
            status.failed_indexes = Some(failed.into());
            let mode = Some(INDEXED.to_owned());
            parent.spec = Some(JobSpec { completions: Some(completions), completion_mode: mode, ..Default::default() });
        }
        self.parents.insert(name.into(), Arc::new(parent));
    }
}
