//! Workloads that need only quota, as in the API server's forecast. They have no Job objects or Pods, so a test can afford thousands.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::proto::batch_v1::JobAdmission;
use api::proto::core_v1::PodSpec;
use api::quantity::Quantity;
use queueing::nodes::Unlimited;
use queueing::{Admitted, Decision, Engine, Id, Notice, Order, Shape, Waiting, Workload};
use serde_json::{Value, json};

use super::{Lab, object};

/// How long an evicted Job takes to stop.
pub const STOP_SECONDS: i64 = 3;

/// A resource group with one resource in the flavor `f`.
pub fn group(resource: &str, nominal: i64, mut limits: Value) -> Value {
    (limits["name"], limits["nominalQuota"]) = (json!(resource), json!(nominal.to_string()));
    json!({"coveredResources": [resource], "flavors": [{"name": "f", "resources": [limits]}]})
}

/// The spec of a ClusterQueue with this many CPUs.
pub fn cpus(nominal: i64, mut spec: Value) -> Value {
    spec["resourceGroups"] = json!([group("cpu", nominal, json!({}))]);
    spec
}

#[derive(Clone, Debug, Default)]
pub struct Job {
    pub queue: String,
    pub requests: Vec<(&'static str, i64)>,
    pub seconds: i64,
    pub pods: (i32, i32),
    pub priority: i32,
    pub from_class: bool,
    pub is_forbidden: bool,
    pub time_limit: Option<i64>,
    pub spec: Option<Box<PodSpec>>,
}

pub fn job(queue: &str, cpu: i64, seconds: i64) -> Job {
    Job { queue: queue.to_owned(), requests: vec![("cpu", cpu)], seconds, pods: (1, 1), ..Job::default() }
}

impl Job {
    pub fn class(self, priority: i32) -> Job {
        Job { priority, from_class: true, ..self }
    }
}

pub struct Running {
    pub admission: Arc<JobAdmission>,
    pub admitted: Admitted,
    ends: i64,
}

#[derive(Default)]
pub struct Workloads {
    /// With their run times.
    all: BTreeMap<Id, (Waiting, i64)>,
    pub running: BTreeMap<Id, Running>,
    notices: BTreeMap<Id, Arc<Notice>>,
    pub last_eviction: i64,
}

impl Lab {
    /// It has the flavors `f` and `g`.
    pub fn without_nodes() -> Lab {
        Lab { is_quota_only: true, ..Lab::of(Vec::new()) }
    }

    pub fn engine(&mut self) -> &mut Engine {
        &mut self.queues.ledger.engine
    }

    /// Creates or replaces a ClusterQueue, and a LocalQueue of the same name.
    pub fn queue_with(&mut self, name: &str, mut spec: Value) {
        spec.as_object_mut().unwrap().entry("namespaceSelector").or_insert(json!({}));
        self.set_queue(name, object(&Value::from_iter([("spec", spec)])));
    }

    pub fn cohort(&mut self, name: &str, cpu: i64) {
        let spec = json!({"resourceGroups": [group("cpu", cpu, json!({}))]});
        self.engine().set_cohort(name, Some(&object(&json!({"spec": spec}))));
    }

    pub fn enqueue(&mut self, name: &str, job: Job) {
        let requests = job.requests.iter().map(|(name, amount)| ((*name).to_owned(), Quantity::whole(*amount)));
        let shape = Shape::new(&format!("ns/{}", job.queue), &job.spec.unwrap_or_default(), &requests.collect());
        self.serial += 1;
        let waiting = Waiting {
            name: name.into(),
            order: Order { priority: job.priority, sequence: self.serial },
            since: self.instant(),
            shape: Arc::new(Shape {
                min_count: job.pods.0,
                count: job.pods.1,
                time_limit: job.time_limit,
                priority_from_class: job.from_class,
                is_forbidden: job.is_forbidden,
                ..shape
            }),
        };
        self.engine().set(name.into(), Some(Workload::Waiting(waiting.clone())));
        self.quota.all.insert(name.into(), (waiting, job.seconds));
    }

    /// Submits a Job and lets the engine decide.
    pub fn request(&mut self, name: &str, job: Job) {
        self.enqueue(name, job);
        self.settle();
    }

    /// The Job is gone, and so are its Pods.
    pub fn remove(&mut self, name: &str) {
        if let Some(running) = self.quota.running.remove(name) {
            self.ends.remove(&(running.ends, name.into(), String::new()));
        }
        self.quota.all.remove(name);
        self.quota.notices.remove(name);
        self.engine().set(name.into(), None);
    }

    pub(super) fn decide_quota(&mut self) {
        let now = self.instant();
        for decision in self.engine().decide(&mut Unlimited, now) {
            match decision {
                Decision::Grant { id, admission } => {
                    let (waiting, seconds) = &self.quota.all[&id];
                    let running =
                        Running { admitted: waiting.admitted(&admission), admission, ends: self.now + seconds };
                    self.ends.insert((running.ends, id.clone(), String::new()));
                    self.quota.notices.remove(&id);
                    self.started.push((id.clone(), self.now));
                    assert!(self.quota.running.insert(id, running).is_none(), "a Job was admitted twice");
                }
                Decision::Evict { id, notice, .. } => {
                    let running = self.quota.running.get_mut(&id).unwrap();
                    self.ends.remove(&(running.ends, id.clone(), String::new()));
                    (running.ends, running.admitted.stopping) = (self.now + STOP_SECONDS, true);
                    self.ends.insert((running.ends, id.clone(), String::new()));
                    self.lost.push((id.clone(), 0));
                    self.quota.last_eviction = self.now;
                    self.quota.notices.insert(id, notice);
                }
                Decision::Preempt { .. } => {}
                Decision::Grow { .. } | Decision::Shrink { .. } => panic!("these Jobs are no arrays"),
                Decision::Wait { id, notice } => drop(self.quota.notices.insert(id, notice)),
            }
        }
    }

    pub fn admitted(&self) -> Vec<&str> {
        self.quota.running.keys().map(|id| &**id).collect()
    }

    pub fn admitted_in(&self, queue: &str) -> usize {
        self.quota.running.values().filter(|running| running.admission.cluster_queue == queue).count()
    }

    pub fn reason(&self, name: &str) -> &'static str {
        self.quota.notices.get(name).map_or("", |notice| notice.reason)
    }

    pub(super) fn end_workload(&mut self, id: &Id) {
        if self.quota.running.remove(id).unwrap().admitted.stopping {
            self.queues.ledger.engine.set(id.clone(), Some(Workload::Waiting(self.quota.all[id].0.clone())));
        } else {
            self.remove(id);
        }
    }

    pub(super) fn restore_workloads(&mut self) {
        for (id, (waiting, _)) in &self.quota.all {
            let admitted = self.quota.running.get(id).map(|running| Workload::Admitted(running.admitted.clone()));
            self.queues.ledger.engine.set(id.clone(), admitted.or_else(|| Some(Workload::Waiting(waiting.clone()))));
        }
    }
}
