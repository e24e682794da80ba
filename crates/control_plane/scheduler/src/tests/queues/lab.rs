//! The scheduler's test cluster: the real ledger, engine, scheduler and write path, on a store that can fail. It stands in for the
//! Job controller and the agents, and jumps from event to event.

mod drafts;
mod pods;
pub mod quota;
mod resource_quota;
mod store;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::meta::Object;
use api::proto::batch_v1::{Job, JobAdmission, JobEviction, JobInterruption, JobQueueStatus};
use api::proto::core_v1::{Node, Pod, ResourceQuota};
use api::proto::kueue_v1beta2::ClusterQueue;
use api::time::{self, Instant, to_time};
use api::{job_demand, job_gang};
use queueing::nodes::Nodes;
use queueing::{Charge, Directive, Id, Ledger, Notice, Phase, Subject, Update, Workload};
use serde_json::{Value, json};

use self::drafts::merge;
pub use self::drafts::{Draft, groups, job, object};
pub use self::pods::{gang, host, member, node_of, nomination, task};
pub use self::store::{Fault, Store, is_bind, is_delete};
use crate::testing::{self, World};
use crate::{Admission, Settings};

pub const GPU: &str = "nvidia.com/gpu";
pub const FOREVER: i64 = 1_000_000_000;
/// While nothing else happens, the scheduler's reviews are this far apart instead of a second.
const IDLE_STEP: i64 = 60;

pub struct Task {
    pub pod: Pod,
    pub started: Option<i64>,
    ends: i64,
}

pub struct Run {
    pub job: Job,
    pub gpus: i64,
    seconds: i64,
    version: i64,
    pub tasks: BTreeMap<String, Task>,
    pub notice: Option<Arc<Notice>>,
}

impl Run {
    pub fn place(&self) -> &JobQueueStatus {
        api::queue::of_job(&self.job).unwrap()
    }

    fn place_mut(&mut self) -> &mut JobQueueStatus {
        self.job.status.as_mut().unwrap().queue.as_mut().unwrap()
    }

    fn pod(&self) -> Pod {
        let spec = self.job.spec.as_ref().unwrap();
        let mut pod = spec.template.clone().unwrap().spec.unwrap();
        pod.gang = job_gang::of_pod(spec, self.job.uid(), job_demand::of(&self.job).map_or(1, |it| it.min_count));
        pod.job_deadline = job_demand::deadline(&self.job).map(to_time);
        pod.node_selector.extend(self.place().admission.iter().flat_map(|it| it.node_selector.clone()));
        Pod { metadata: self.job.metadata.clone(), spec: Some(pod), status: None }
    }

    pub fn running(&self) -> i64 {
        self.tasks.values().filter(|task| task.started.is_some()).count() as i64
    }
}

#[derive(Default)]
pub struct Queues {
    pub ledger: Ledger,
    updates: Vec<Update>,
}

impl Admission for Queues {
    fn decide(&mut self, nodes: &mut dyn Nodes, now: Instant) -> Option<Instant> {
        self.updates.extend(self.ledger.decide(nodes, now).0);
        None
    }
}

pub struct Lab {
    pub world: World,
    pub queues: Queues,
    settings: Settings,
    pub nodes: Vec<Node>,
    pub store: Store,
    /// The scheduler makes a pass after this many changes.
    pub watch_batch: usize,
    /// Unqueued Pods on these nodes never end.
    pub frozen: Vec<String>,
    /// Of the unqueued Pods that have not started.
    run_times: BTreeMap<String, i64>,
    /// When and where each unqueued Pod has started.
    pub starts: BTreeMap<String, (i64, String)>,
    pub quota: quota::Workloads,
    is_quota_only: bool,
    /// The messages whose causes have been checked.
    checked: BTreeSet<String>,
    pub yields: usize,
    pub leader_changes: usize,
    specs: BTreeMap<String, ClusterQueue>,
    resource_quotas: Vec<Arc<ResourceQuota>>,
    pub now: i64,
    serial: i64,
    /// The unfinished Jobs.
    pub jobs: BTreeMap<Id, Run>,
    /// The time, the workload and the Pod. Either name is empty if there is none.
    ends: BTreeSet<(i64, Id, String)>,
    preemptors: BTreeSet<Id>,
    /// The Job of each Pod that has started, with the time.
    pub started: Vec<(Id, i64)>,
    /// The Job of each preempted Pod, with the GPU-seconds that it had used when it ended.
    pub lost: Vec<(Id, i64)>,
    /// The preemptors that did not start once their victims had stopped, although nobody in their queue outranked them.
    pub in_vain: Vec<Id>,
}

impl Lab {
    /// Nodes with 8 GPUs. The flavor `any` has all nodes, and `even` and `odd` have half of them each.
    pub fn new(nodes: usize, settings: Settings) -> Lab {
        let node = |number: usize| {
            let (name, half) = (format!("n{number}"), ["even", "odd"][number % 2]);
            let metadata = json!({"name": name, "labels": {"name": name, "half": half}});
            object(&json!({"metadata": metadata, "status": {"allocatable": {GPU: "8", "pods": "110"}}}))
        };
        Lab::with_nodes(settings, &Vec::from_iter((0..nodes).map(node)))
    }

    pub fn with_nodes(settings: Settings, nodes: &[Node]) -> Lab {
        let (queues, specs, now, serial, jobs, ends, preemptors, started, lost, in_vain) = Default::default();
        let (frozen, run_times, starts, quota, is_quota_only, checked, yields, leader_changes) = Default::default();
        let (world, nodes, store, watch_batch) =
            (testing::world(&[], Vec::new()), nodes.to_vec(), Store::new(), usize::MAX);
        let mut lab = Lab {
            world,
            queues,
            settings,
            nodes,
            store,
            watch_batch,
            frozen,
            run_times,
            starts,
            quota,
            is_quota_only,
            checked,
            yields,
            leader_changes,
            specs,
            resource_quotas: Vec::new(),
            now,
            serial,
            jobs,
            ends,
            preemptors,
            started,
            lost,
            in_vain,
        };
        lab.change_leader();
        Lab { leader_changes: 0, ..lab }
    }

    /// Forgets all that is not stored.
    pub fn change_leader(&mut self) {
        let old = std::mem::take(&mut self.queues).ledger.engine;
        // A test may have removed tasks.
        let is_task = |name: &String| self.jobs.values().any(|run| run.tasks.contains_key(name));
        self.store.pods.retain(|name, pod| pod.annotation(queueing::CHARGE_ANNOTATION).is_none() || is_task(name));
        self.store.watch.clear();
        (self.store.is_fenced, self.leader_changes) = (false, self.leader_changes + 1);
        self.world = World::new(self.settings, &self.nodes, self.store.pods.values().cloned().collect());
        self.world.take_over();
        ["f", "g"].into_iter().for_each(|name| self.engine().set_flavor(name, Some(&Default::default())));
        for (name, labels) in [("any", json!({})), ("even", json!({"half": "even"})), ("odd", json!({"half": "odd"}))] {
            self.queues.ledger.engine.set_flavor(name, Some(&object(&json!({"spec": {"nodeLabels": labels}}))));
        }
        for (name, mut queue) in self.specs.clone() {
            queue.status.get_or_insert_default().remembered_usage =
                old.queue_report(&name).and_then(|it| it.remembered);
            self.set_queue(&name, queue);
        }
        self.queues.ledger.engine.set_resource_quotas("ns", &self.resource_quotas);
        self.restore_workloads();
        for id in Vec::from_iter(self.jobs.keys().cloned()) {
            self.observe(&id);
            let hold = self.jobs[&id].notice.as_ref().and_then(|notice| notice.hold.clone());
            hold.into_iter().for_each(|hold| self.queues.ledger.engine.restore(id.clone(), hold));
        }
    }

    /// A queue of the cohort `lab` that reclaims its GPUs.
    pub fn queue(&mut self, name: &str, gpus: i64, patch: Value) {
        let mut queue = json!({"spec": {"cohortName": "lab", "namespaceSelector": {}, "resourceGroups": groups(&[("any", gpus)]),
            "preemption": {"reclaimWithinCohort": "Any"}}});
        merge(&mut queue, patch);
        self.set_queue(name, object(&queue));
    }

    fn set_queue(&mut self, name: &str, queue: ClusterQueue) {
        self.queues.ledger.engine.set_cluster_queue(name, Some(&queue));
        self.queues.ledger.engine.set_local_queue("ns", name, Some(&object(&json!({"spec": {"clusterQueue": name}}))));
        self.specs.insert(name.to_owned(), queue);
    }

    pub fn change_node(&mut self, number: usize, change: impl FnOnce(&mut Node)) {
        change(&mut self.nodes[number]);
        self.world.cluster.node_changed(&self.nodes[number]);
    }

    pub fn instant(&self) -> Instant {
        time::later(testing::now(), self.now)
    }

    pub fn submit(&mut self, name: &str, draft: Draft) {
        self.serial += 1;
        let metadata =
            json!({"namespace": "ns", "name": name, "uid": name, "creationTimestamp": time::rfc3339(self.instant())});
        let Draft { job, gpus, seconds } =
            draft.with(json!({"metadata": metadata, "status": {"queue": {"sequence": self.serial}}}));
        self.jobs.insert(
            name.into(),
            Run { job: object(&job), gpus, seconds, version: 0, tasks: BTreeMap::new(), notice: None },
        );
        self.observe(&name.into());
    }

    /// Submits a Job, and lets a second pass.
    pub fn run(&mut self, name: &str, draft: Draft) {
        self.submit(name, draft);
        self.advance(1);
    }

    /// Submits a Job whose controller does not act on its grant, and returns that.
    pub fn stall(&mut self, name: &str, draft: Draft) -> Option<Arc<JobAdmission>> {
        self.submit(name, draft);
        let now = self.instant();
        self.world.pass_with(Some(&mut self.queues), now);
        std::mem::take(&mut self.queues.updates).into_iter().find_map(|update| match update.issued {
            Some((Directive::Grant(grant), _)) if &*update.id == name => Some(grant),
            _ => None,
        })
    }

    /// The Job stores its grant, and creates no Pods.
    pub fn store_grant(&mut self, name: &str, grant: &JobAdmission) {
        self.jobs.get_mut(name).unwrap().place_mut().admission = Some(grant.clone());
        self.observe(&name.into());
    }

    pub fn observe(&mut self, id: &Id) {
        let run = self.jobs.get_mut(id).unwrap();
        run.version += 1;
        let mut workload = Workload::of_job(&run.job, &[]);
        let shape = workload.as_mut().map(|workload| match workload {
            Workload::Waiting(waiting) => &mut waiting.shape,
            Workload::Admitted(admitted) => {
                admitted.shape.insert(Arc::new(queueing::Shape::of_job(&run.job, &[]).unwrap()))
            }
        });
        shape.into_iter().for_each(|shape| crate::describe(Arc::make_mut(shape), run.pod()));
        if let Some(workload) = workload.as_mut().filter(|_| !self.resource_quotas.is_empty()) {
            workload.count_against(&self.resource_quotas, &run.job, &run.pod().spec.unwrap());
        }
        self.queues.ledger.observe(id, Subject::Job(id.clone()), run.version, workload.clone());
        if workload.is_none() {
            self.jobs.remove(id);
        }
    }

    /// What the Job controller does.
    pub fn reconcile(&mut self, id: &Id, grant: Option<&JobAdmission>) {
        self.create_pods(id, grant);
        self.observe(id);
    }

    /// The same, before the ledger has seen the Job's new version.
    pub fn create_pods(&mut self, id: &Id, grant: Option<&JobAdmission>) {
        let (now, run) = (self.instant(), self.jobs.get_mut(id).unwrap());
        let (runnable, minimum) =
            (job_demand::of(&run.job).map_or(0, |it| it.count), job_demand::array_minimum(&run.job));
        let (alive, place) = (run.tasks.len() as i32, run.place_mut());
        if let Some(grant) = grant {
            let admission = place.admission.get_or_insert_with(|| grant.clone());
            (admission.count, admission.granted, place.eviction) = (grant.count, grant.granted, None);
        }
        place.admission.take_if(|_| alive == 0 && (runnable == 0 || place.eviction.is_some()));
        let Some(admission) = place.admission.as_mut().filter(|_| place.eviction.is_none()) else { return };
        if let Some(minimum) = minimum {
            admission.min_count = minimum.min(runnable);
            admission.count =
                grant.map_or(alive, |grant| grant.count).max(if admission.min_count > 1 { minimum } else { 0 });
            admission.pending = (runnable - admission.count).max(0);
        }
        admission.count = admission.count.min(runnable);
        let admission = admission.clone();
        run.job.status.as_mut().unwrap().start_time = admission.time;
        for _ in alive..admission.count {
            self.serial += 1;
            let (mut pod, uid) = (run.pod(), format!("{id}-{}", self.serial));
            let meta = pod.metadata.as_mut().unwrap();
            (meta.name, meta.uid, meta.creation_timestamp) = (uid.clone(), uid.clone(), Some(to_time(now)));
            Charge::of_job(&run.job, &admission).stamp(meta);
            self.store.put(pod.clone());
            run.tasks.insert(uid, Task { pod, started: None, ends: 0 });
        }
        self.deliver(usize::MAX);
    }

    fn bind(&mut self, id: &Id, uid: &str, node: String) {
        let (now, run) = (self.instant(), self.jobs.get_mut(id).unwrap());
        // The tasks of an array differ by up to a quarter.
        let spread = job_demand::array_minimum(&run.job).map_or(1, |_| run.seconds / 4 + 1);
        let task = run.tasks.get_mut(uid).unwrap();
        (task.started, task.ends) =
            (Some(self.now), self.now + run.seconds - self.started.len() as i64 * 7919 % spread);
        task.pod.spec.as_mut().unwrap().node_name = node;
        task.pod.status.get_or_insert_default().start_time = Some(to_time(now));
        self.ends.insert((task.ends, id.clone(), uid.to_owned()));
        self.started.push((id.clone(), self.now));
    }

    /// A Pod takes its whole grace period to stop.
    fn delete(&mut self, id: &Id, uid: &str) {
        let (now, run) = (self.instant(), self.jobs.get_mut(id).unwrap());
        let Some(task) = run.tasks.get_mut(uid).filter(|task| !task.pod.is_deleting()) else { return };
        let grace = task.started.and(task.pod.spec.as_ref().unwrap().termination_grace_period_seconds).unwrap_or(0);
        self.ends.remove(&(task.ends, id.clone(), uid.to_owned()));
        self.ends.insert((self.now + grace, id.clone(), uid.to_owned()));
        task.pod.metadata.as_mut().unwrap().deletion_timestamp = Some(to_time(time::later(now, grace)));
        if self.store.pods.get(uid).is_some_and(|stored| !stored.is_deleting()) {
            self.store.put(task.pod.clone());
        }
        let run_seconds = self.now + grace - task.started.unwrap_or(self.now);
        self.lost.push((id.clone(), run_seconds * run.gpus));
        run.place_mut().interruptions.push(JobInterruption { run_seconds, ..Default::default() });
    }

    fn follow(&mut self, id: &Id, directive: Directive) {
        let (time, run) = (Some(to_time(self.instant())), self.jobs.get_mut(id).unwrap());
        match directive {
            Directive::Grant(grant) => {
                run.notice = None;
                self.preemptors.remove(id);
                self.reconcile(id, Some(&grant));
            }
            Directive::Evict(notice) if run.place().eviction.is_none() => {
                self.preemptors.remove(id);
                run.place_mut().eviction = Some(JobEviction {
                    reason: notice.reason.into(),
                    message: notice.why.message.clone(),
                    time,
                    causes: notice.why.stored(),
                });
                run.place_mut().evictions += 1;
                Vec::from_iter(run.tasks.keys().cloned()).iter().for_each(|uid| self.delete(id, uid));
                self.reconcile(id, None);
            }
            Directive::Evict(_) => {}
            Directive::Revoke => self.observe(id),
            Directive::Wait(notice) => run.notice = Some(notice),
        }
    }

    /// Runs passes until nothing more happens at this time. Returns whether the scheduler has a timer.
    pub fn settle(&mut self) -> bool {
        if self.is_quota_only {
            self.decide_quota();
            return false;
        }
        let (now, has_queues) = (self.instant(), !self.specs.is_empty() || !self.jobs.is_empty());
        for _ in 0..if has_queues { 1000 } else { 10_000 } {
            self.deliver(self.watch_batch);
            let pass = self.world.pass_with(if has_queues { Some(&mut self.queues) } else { None }, now);
            let (wake_at, is_current) = (pass.wake_at, self.queues.updates.is_empty() && self.store.watch.is_empty());
            let is_quiet = pass.is_empty() && is_current && wake_at.is_none_or(|at| at > now);
            self.write(pass);
            match (has_queues, is_quiet) {
                (false, false) => continue,
                (false, true) => {
                    // A queued preemptor does overcommit its nodes, until its victims have stopped.
                    self.assert_not_overcommitted();
                    return wake_at.is_some();
                }
                (true, _) => {}
            }
            for Update { id, issued, .. } in std::mem::take(&mut self.queues.updates) {
                issued.into_iter().for_each(|(directive, _)| self.follow(&id, directive));
            }
            let promised = self.world.cluster.all_placed().filter(|it| it.pod.role() == Some(Phase::Promised));
            let promised: BTreeSet<Id> = promised.filter_map(|it| it.pod.workload.clone()).collect();
            let is_outranked = |run: &Run| {
                self.jobs
                    .values()
                    .any(|it| it.place().name == run.place().name && it.place().priority > run.place().priority)
            };
            let still_asks = |id: &&Id| {
                self.jobs.get(*id).is_some_and(|run| {
                    !is_outranked(run) && run.place().admission.as_ref().is_none_or(|it| it.pending > 0)
                })
            };
            self.in_vain.extend(self.preemptors.difference(&promised).filter(still_asks).cloned());
            self.preemptors = promised;
            if is_quiet {
                return wake_at.is_some();
            }
        }
        panic!("the decisions do not come to rest at {}", self.now);
    }

    /// Calls `observe` with each state and the seconds for which it lasts.
    pub fn watch(&mut self, seconds: i64, mut observe: impl FnMut(&Lab, i64)) {
        let until = self.now + seconds;
        loop {
            let review = self.settle().then_some(self.now + IDLE_STEP);
            let timer =
                self.queues.ledger.engine.next_wakeup().map(|at| (at - testing::now()).num_seconds().max(self.now + 1));
            let end = self.ends.first().map(|(at, ..)| *at);
            if self.now == until && end != Some(until) {
                return;
            }
            let next = [review, timer, end].into_iter().flatten().fold(until, i64::min);
            observe(self, next - self.now);
            self.now = next;
            // Without the scheduler, nothing happens between events.
            if !self.end_next() && self.is_quota_only && timer != Some(next) {
                return;
            }
        }
    }

    /// Ends what is due of one workload, so that the Pods of a gang end together. Returns whether anything was due.
    fn end_next(&mut self) -> bool {
        let Some((_, id, _)) = self.ends.first().filter(|it| it.0 <= self.now).cloned() else { return false };
        while self.ends.first().is_some_and(|it| it.0 <= self.now && it.1 == id) {
            let (.., uid) = self.ends.pop_first().unwrap();
            if id.is_empty() {
                self.end_pod(uid);
            } else if uid.is_empty() {
                self.end_workload(&id);
            } else {
                let run = self.jobs.get_mut(&id).unwrap();
                run.job.status.as_mut().unwrap().succeeded +=
                    i32::from(!run.tasks.remove(&uid).unwrap().pod.is_deleting());
                self.store.remove(&uid);
                self.reconcile(&id, None);
            }
        }
        true
    }

    pub fn advance(&mut self, seconds: i64) {
        self.watch(seconds, |_, _| {});
    }

    pub fn running(&self, name: &str) -> i64 {
        self.jobs[name].running()
    }

    pub fn started_at(&self, name: &str) -> Option<i64> {
        self.started.iter().find(|(id, _)| **id == *name).map(|(_, at)| *at)
    }

    /// The GPUs that the Pods of a queue use.
    pub fn used(&self, queue: &str) -> i64 {
        self.jobs.values().filter(|run| run.place().name == queue).map(|run| run.gpus * run.running()).sum()
    }

    /// The Job of each preempted Pod, sorted.
    pub fn victims(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(self.lost.iter().map(|(id, _)| &**id));
        names.sort_unstable();
        names
    }
}
