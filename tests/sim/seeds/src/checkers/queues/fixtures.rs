//! Writes small records for tests. There are two nodes of 8 CPUs. The queues `red` and `blue` own 8 each, and `guest` none.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::trace::Trace;
use crate::object::Object;
use crate::record::{Branch, Findings, Record, Stored};

pub struct Script {
    /// Is merged into the spec of each new Job.
    pub spec: Value,
    record: Record,
    objects: BTreeMap<String, Value>,
}

fn merge(object: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) if object.is_object() => fields.iter().for_each(|(name, it)| merge(&mut object[name], it)),
        _ => *object = patch.clone(),
    }
}

impl Script {
    pub fn new() -> Script {
        let record = Record { branches: vec![Branch::default()], ..Record::default() };
        let mut script = Script { spec: json!({}), record, objects: BTreeMap::new() };
        let status = json!({"allocatable": {"cpu": "8"}, "conditions": [{"type": "Ready", "status": "True"}]});
        script.commit(["n1", "n2"].map(|name| (name, json!({"kind": "Node", "status": status}))));
        for (name, cpus) in [("red", 8), ("blue", 8), ("guest", 0)] {
            let groups = json!([{"flavors": [{"name": "any", "resources": [{"nominalQuota": cpus}]}]}]);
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

    pub fn wait(&mut self, seconds: u64) -> &mut Script {
        self.record.branches[0].ended += Duration::from_secs(seconds);
        self
    }

    pub fn submit(&mut self, name: &str, queue: &str, cpus: i64) -> &mut Script {
        let template = json!({"spec": {"containers": [{"resources": {"requests": {"cpu": cpus}}}]}});
        let spec = json!({"completions": 1, "parallelism": 1, "template": template});
        self.commit([(name, json!({"kind": "Job", "spec": spec, "status": {"queue": {"name": queue}}}))])
    }

    /// An admitted Job with the Pods `NAME-0` and so on, on these nodes.
    pub fn run(&mut self, name: &str, queue: &str, cpus: i64, nodes: &[&str]) -> &mut Script {
        let admission = json!({"count": nodes.len(), "flavors": {"cpu": "any"}, "requests": {"cpu": cpus}});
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

    pub fn preempt(&mut self, pod: &str) -> &mut Script {
        let conditions = json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]);
        self.commit([(pod, json!({"metadata": {"deletionTimestamp": ""}, "status": {"conditions": conditions}}))])
    }

    /// Asserts that the checker checks something, and finds this many violations.
    #[track_caller]
    pub fn expect(&self, check: fn(&Trace, &mut Findings), violations: usize) {
        let mut findings = Findings::default();
        check(&Trace::of(&self.record, &self.record.branches[0]), &mut findings);
        assert!(findings.checked > 0 && findings.violations.len() == violations, "{findings:?}");
    }
}
