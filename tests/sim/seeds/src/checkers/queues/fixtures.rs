//! Writes small records for tests. There are two nodes of 8 CPUs and 32 GiB. The queues `red` and `blue` own 8 CPUs
//! each, and `guest` none.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::trace::Trace;
use crate::decision::{Allotment, Chosen, Decision, EngineState, Ground};
use crate::object::{Object, unix_time};
use crate::record::{Branch, ContainerRun, Entry, Event, Findings, NodeFault, Record, Stored};

pub struct Script {
    /// Is merged into the spec of each new Job.
    pub spec: Value,
    /// The GiB that each Pod of a new Job requests.
    pub memory: i64,
    pub record: Record,
    objects: BTreeMap<String, Value>,
}

fn merge(object: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) if object.is_object() => fields.iter().for_each(|(name, it)| merge(&mut object[name], it)),
        _ => *object = patch.clone(),
    }
}

pub fn allotment(workload: &str, count: i64, nodes: &[&str]) -> Allotment {
    Allotment {
        workload: workload.to_owned(),
        count,
        flavors: [("cpu".to_owned(), "any".to_owned())].into(),
        nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
        placed: 0,
    }
}

impl Script {
    pub fn new() -> Script {
        let record = Record { branches: vec![Branch::default()], ..Record::default() };
        let mut script = Script { spec: json!({}), memory: 0, record, objects: BTreeMap::new() };
        let status =
            json!({"allocatable": {"cpu": "8", "memory": "32Gi"}, "conditions": [{"type": "Ready", "status": "True"}]});
        script.commit(["n1", "n2"].map(|name| (name, json!({"kind": "Node", "status": status}))));
        for (name, cpus) in [("red", 8), ("blue", 8), ("guest", 0)] {
            let groups = json!([{"flavors": [{"name": "any", "resources": [{"name": "cpu", "nominalQuota": cpus}]}]}]);
            let spec =
                json!({"cohortName": "all", "preemption": {"reclaimWithinCohort": "Any"}, "resourceGroups": groups});
            script.commit([(name, json!({"kind": "ClusterQueue", "spec": spec}))]);
        }
        script.wait(1);
        script
    }

    /// Merges the patches into the objects of these names, in one revision.
    pub fn commit<const N: usize>(&mut self, patches: [(&str, Value); N]) -> &mut Script {
        let writes = patches.map(|(name, patch)| {
            let object =
                self.objects.entry(name.to_owned()).or_insert(json!({"metadata": {"name": name, "uid": name}}));
            merge(object, &patch);
            let stored =
                Stored { kind: object.text("kind").to_owned(), json: object.clone().into(), ..Stored::default() };
            (name.to_owned(), Some(stored))
        });
        let branch = &mut self.record.branches[0];
        branch.push(branch.ended, writes);
        self
    }

    /// Deletes the Job, and leaves its Pod running.
    pub fn orphan(&mut self, job: &str, pod: &str) -> &mut Script {
        let charge = format!("{job} {}", self.objects[job].at("status.queue"));
        self.set(pod, "metadata", json!({"ownerReferences": [], "annotations": {"raftsman.io/queue-charge": charge}}));
        let branch = &mut self.record.branches[0];
        branch.push(branch.ended, [(job.to_owned(), None)]);
        self
    }

    pub fn wait(&mut self, seconds: u64) -> &mut Script {
        self.record.branches[0].ended += Duration::from_secs(seconds);
        self
    }

    pub fn submit(&mut self, name: &str, queue: &str, cpus: i64) -> &mut Script {
        let template =
            json!({"spec": {"containers": [{"resources": {"requests": {"cpu": cpus, "memory": self.memory}}}]}});
        let spec = json!({"completions": 1, "parallelism": 1, "template": template});
        self.commit([(name, json!({"kind": "Job", "spec": spec, "status": {"queue": {"name": queue}}}))])
    }

    /// An admitted Job with the Pods `NAME-0` and so on, on these nodes.
    pub fn run(&mut self, name: &str, queue: &str, cpus: i64, nodes: &[&str]) -> &mut Script {
        let admission =
            json!({"count": nodes.len(), "flavors": {"cpu": "any"}, "requests": {"cpu": cpus, "memory": self.memory}});
        let mut spec = json!({"completions": nodes.len(), "parallelism": nodes.len()});
        merge(&mut spec, &self.spec);
        self.submit(name, queue, cpus)
            .commit([(name, json!({"spec": spec, "status": {"queue": {"admission": admission}}}))]);
        nodes
            .iter()
            .zip(0..)
            .fold(self, |script, (node, index)| script.pod(&format!("{name}-{index}"), name, index, node))
    }

    pub fn pod(&mut self, name: &str, job: &str, index: i64, node: &str) -> &mut Script {
        let metadata = json!({
            "ownerReferences": [{"uid": job}],
            "finalizers": ["batch.kubernetes.io/job-tracking"],
            "annotations": {"batch.kubernetes.io/job-completion-index": index.to_string()},
        });
        let spec = json!({"nodeName": node, "containers": self.objects[job].at("spec.template.spec.containers")});
        self.commit([(
            name,
            json!({"kind": "Pod", "metadata": metadata, "spec": spec, "status": {"phase": "Running"}}),
        )])
    }

    pub fn end(&mut self, pod: &str, phase: &str) -> &mut Script {
        self.commit([(pod, json!({"status": {"phase": phase}}))])
    }

    pub fn evict(&mut self, job: &str) -> &mut Script {
        self.commit([(job, json!({"status": {"queue": {"evictions": 1, "eviction": {"reason": "Preempted"}}}}))])
    }

    pub fn wait_millis(&mut self, millis: u64) -> &mut Script {
        self.record.branches[0].ended += Duration::from_millis(millis);
        self
    }

    /// Records that the engine has chosen these Jobs, by rank if they are in the preemptor's queue and otherwise to reclaim.
    pub fn decide(&mut self, preemptor: &str, victims: &[&str]) -> &mut Script {
        let job = &self.objects[preemptor];
        let chosen = |name: &&str| {
            let is_own = self.objects[*name].text("status.queue.name") == job.text("status.queue.name");
            let ground = if is_own { Ground::InQueue } else { Ground::Reclaim };
            Chosen { ground, workload: Some((*name).to_owned()), is_whole: true, pods: Vec::new() }
        };
        let branch = &self.record.branches[0];
        let revision = branch.last_revision();
        self.record.decisions.push(Decision {
            at: branch.ended,
            preemptor: allotment(preemptor, job.number("spec.parallelism") - job.admitted_pods(), &[]),
            victims: victims.iter().map(chosen).collect(),
            engine: Some(EngineState { jobs_revision: revision, pods_revision: revision, ..EngineState::default() }),
        });
        self
    }

    pub fn evict_for(&mut self, preemptor: &str, victims: &[&str]) -> &mut Script {
        victims.iter().fold(self.decide(preemptor, victims), |script, job| script.evict(job))
    }

    /// The scheduler preempts a Pod for another Pod.
    pub fn preempt_for(&mut self, preemptor: &str, victim: &str) -> &mut Script {
        let pods = vec![victim.to_owned()];
        self.record.decisions.push(Decision {
            at: self.record.branches[0].ended,
            preemptor: allotment(preemptor, 1, &[self.objects[victim].node()]),
            victims: vec![Chosen { ground: Ground::PodPriority, workload: None, is_whole: false, pods }],
            engine: None,
        });
        self.preempt(victim)
    }

    /// The last decision.
    pub fn decision(&mut self) -> &mut Decision {
        self.record.decisions.last_mut().expect("the script has a decision")
    }

    /// What the engine knew in the last decision.
    pub fn engine(&mut self) -> &mut EngineState {
        self.decision().engine.as_mut().expect("the engine has decided")
    }

    /// Changes the ground of the last decision.
    pub fn on_ground(&mut self, ground: Ground) -> &mut Script {
        self.decision().victims.iter_mut().for_each(|chosen| chosen.ground = ground);
        self
    }

    pub fn preempt(&mut self, pod: &str) -> &mut Script {
        let conditions = json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]);
        self.commit([(pod, json!({"metadata": {"deletionTimestamp": ""}, "status": {"conditions": conditions}}))])
    }

    pub fn set(&mut self, name: &str, path: &str, value: Value) -> &mut Script {
        self.commit([(name, path.rsplit('.').fold(value, |inner, field| json!({field: inner})))])
    }

    /// Sets a field to the time this many seconds from now.
    pub fn set_time(&mut self, name: &str, path: &str, seconds: i64) -> &mut Script {
        self.set(name, path, self.time(seconds))
    }

    pub fn time(&self, seconds: i64) -> Value {
        let time = chrono::DateTime::from_timestamp(unix_time(self.record.branches[0].ended) + seconds, 0);
        json!(time.expect("the time is in range").to_rfc3339())
    }

    pub fn condition(&mut self, name: &str, kind: &str, reason: &str) -> &mut Script {
        self.set(name, "status.conditions", json!([{"type": kind, "status": "True", "reason": reason}]))
    }

    pub fn note(&mut self, event: Event) -> &mut Script {
        self.record.journal.push(Entry { at: self.record.branches[0].ended, event });
        self
    }

    pub fn act(&mut self, verb: &str, object: &str) -> &mut Script {
        let started = self.record.branches[0].ended;
        self.note(Event::Action { verb: verb.to_owned(), object: object.to_owned(), started, error: None })
    }

    /// Each bound Pod has run until now, unless it has ended.
    pub fn crash(&mut self, node: &str) -> &mut Script {
        for pod in self.objects.values().filter(|it| !it.node().is_empty()) {
            let ended = (!pod.is_live()).then_some(Duration::ZERO);
            if self.record.runs.iter().all(|run| run.pod_uid != pod.uid()) {
                self.record.runs.push(ContainerRun { pod_uid: pod.uid().to_owned(), ended, ..ContainerRun::default() });
            }
        }
        self.note(Event::NodeFault { node: node.to_owned(), fault: NodeFault::Crash })
    }

    pub fn unready(&mut self, node: &str) -> &mut Script {
        self.set(node, "status.conditions", json!([]))
    }

    pub fn avoid(&mut self, job: &str, node: &str) -> &mut Script {
        self.set(job, "status.avoidance.nodes", json!([{"name": node, "avoidedUntil": self.time(600)}]))
    }

    pub fn promise(&mut self, job: &str, count: i64, node: &str) -> &mut Script {
        self.set(
            job,
            "status.queue.hold",
            json!({"preempting": true, "count": count, "nodes": [node], "flavors": {"cpu": "any"}}),
        )
    }

    /// Asserts that the checker checks something, and finds this many violations.
    #[track_caller]
    pub fn expect(&self, check: fn(&Trace, &mut Findings), violations: usize) {
        let mut findings = Findings::default();
        check(&Trace::of(&self.record, &self.record.branches[0]), &mut findings);
        assert!(findings.checked > 0 && findings.violations.len() == violations, "{findings:?}");
    }
}
