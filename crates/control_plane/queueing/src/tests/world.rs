//! Carries out the engine's decisions, as the controllers do, with a clock in seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::proto::batch_v1::JobAdmission;
use api::proto::core_v1::PodSpec;
use api::proto::json::{Json, decode};
use api::quantity::Quantity;
use api::time::{self, Instant};
use serde_json::{Value, json};

use crate::{Admitted, Decision, Engine, Id, Notice, Order, Shape, Waiting, Workload};

pub const FOREVER: i64 = 1_000_000_000;
/// How long an evicted Job takes to stop.
pub const STOP_SECONDS: i64 = 3;

pub fn object<T: Json>(value: &Value) -> T {
    decode(value.to_string().as_bytes()).unwrap().value
}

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

#[derive(Clone, Debug)]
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
    let (queue, requests) = (queue.to_owned(), vec![("cpu", cpu)]);
    Job {
        queue,
        requests,
        seconds,
        pods: (1, 1),
        priority: 0,
        from_class: false,
        is_forbidden: false,
        time_limit: None,
        spec: None,
    }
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
pub struct World {
    pub engine: Engine,
    pub now: i64,
    jobs: BTreeMap<Id, (Waiting, i64)>,
    sequence: i64,
    pub running: BTreeMap<Id, Running>,
    ends: BTreeSet<(i64, Id)>,
    pub notices: BTreeMap<Id, Arc<Notice>>,
    /// Every admission and eviction so far, with its time.
    pub started: Vec<(i64, Id)>,
    pub evicted: Vec<(i64, Id)>,
}

impl World {
    pub fn new() -> World {
        let mut world = World::default();
        world.engine.set_flavor("f", Some(&Default::default()));
        world
    }

    /// Creates or replaces a ClusterQueue, and a LocalQueue of the same name.
    pub fn queue(&mut self, name: &str, mut spec: Value) {
        if spec.get("namespaceSelector").is_none() {
            spec["namespaceSelector"] = json!({});
        }
        self.engine.set_cluster_queue(name, Some(&object(&json!({"spec": spec}))));
        self.engine.set_local_queue("ns", name, Some(&object(&json!({"spec": {"clusterQueue": name}}))));
    }

    pub fn cohort(&mut self, name: &str, cpu: i64) {
        let spec = json!({"resourceGroups": [group("cpu", cpu, json!({}))]});
        self.engine.set_cohort(name, Some(&object(&json!({"spec": spec}))));
    }

    fn instant(&self) -> Instant {
        time::later(Instant::default(), self.now)
    }

    pub fn submit(&mut self, name: &str, job: Job) {
        let requests = job.requests.iter().map(|(name, amount)| ((*name).to_owned(), Quantity::whole(*amount)));
        let shape = Shape::new(&format!("ns/{}", job.queue), &job.spec.unwrap_or_default(), &requests.collect());
        self.sequence += 1;
        let waiting = Waiting {
            name: name.into(),
            order: Order { priority: job.priority, sequence: self.sequence },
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
        self.engine.set(name.into(), Some(Workload::Waiting(waiting.clone())));
        self.jobs.insert(name.into(), (waiting, job.seconds));
    }

    /// Submits a Job and lets the engine decide.
    pub fn run(&mut self, name: &str, job: Job) {
        self.submit(name, job);
        self.decide();
    }

    /// The Job is gone, and so are its Pods.
    pub fn delete(&mut self, name: &str) {
        if let Some(running) = self.running.remove(name) {
            self.ends.remove(&(running.ends, name.into()));
        }
        self.jobs.remove(name);
        self.notices.remove(name);
        self.engine.set(name.into(), None);
    }

    pub fn decide(&mut self) {
        for decision in self.engine.decide(&mut crate::nodes::Unlimited, self.instant()) {
            match decision {
                Decision::Grant { id, admission } => {
                    let (waiting, seconds) = &self.jobs[&id];
                    let running =
                        Running { admitted: waiting.admitted(&admission), admission, ends: self.now + seconds };
                    self.ends.insert((running.ends, id.clone()));
                    self.notices.remove(&id);
                    self.started.push((self.now, id.clone()));
                    assert!(self.running.insert(id, running).is_none(), "a Job was admitted twice");
                }
                Decision::Evict { id, notice, .. } => {
                    let running = self.running.get_mut(&id).unwrap();
                    self.ends.remove(&(running.ends, id.clone()));
                    (running.ends, running.admitted.stopping) = (self.now + STOP_SECONDS, true);
                    self.ends.insert((running.ends, id.clone()));
                    self.evicted.push((self.now, id.clone()));
                    self.notices.insert(id, notice);
                }
                Decision::Grow { .. } | Decision::Shrink { .. } => panic!("these Jobs are no arrays"),
                Decision::Wait { id, notice } => drop(self.notices.insert(id, notice)),
            }
        }
    }

    /// Advances to the next event, and returns false if there is none up to `until`.
    pub fn step(&mut self, until: i64) -> bool {
        let timer = self.engine.next_wakeup().map(|at| at.timestamp());
        let Some(next) = self.ends.first().map(|(at, _)| *at).into_iter().chain(timer).min().filter(|at| *at <= until)
        else {
            return false;
        };
        self.now = next;
        // One at a time, because Jobs in a real cluster do not end at the same instant.
        if let Some((_, id)) = self.ends.first().filter(|(at, _)| *at <= next).cloned() {
            self.ends.pop_first();
            if self.running.remove(&id).unwrap().admitted.stopping {
                self.engine.set(id.clone(), Some(Workload::Waiting(self.jobs[&id].0.clone())));
            } else {
                self.delete(&id);
            }
        }
        self.decide();
        true
    }

    pub fn advance(&mut self, seconds: i64) {
        let until = self.now + seconds;
        self.decide();
        while self.step(until) {}
        self.now = until;
    }

    /// Tells a new engine, which has the same configuration, what is stored.
    pub fn change_leader(&mut self, configured: Engine) {
        self.engine = configured;
        for (id, (waiting, _)) in &self.jobs {
            let admitted = self.running.get(id).map(|running| Workload::Admitted(running.admitted.clone()));
            self.engine.set(id.clone(), admitted.or_else(|| Some(Workload::Waiting(waiting.clone()))));
        }
    }

    pub fn running(&self) -> Vec<&str> {
        self.running.keys().map(|id| &**id).collect()
    }

    pub fn running_in(&self, queue: &str) -> usize {
        self.running.values().filter(|running| running.admission.cluster_queue == queue).count()
    }

    pub fn reason(&self, name: &str) -> &'static str {
        self.notices.get(name).map_or("", |notice| notice.reason)
    }

    pub fn started_at(&self, name: &str) -> Option<i64> {
        self.started.iter().find(|(_, id)| &**id == name).map(|(at, _)| *at)
    }

    pub fn victims(&self) -> Vec<&str> {
        self.evicted.iter().map(|(_, id)| &**id).collect()
    }
}
