//! Generates the actions of a queue seed: more work than four small nodes can run. Some Jobs can never run, by design or by
//! chance, and `settle` cancels those last.

use std::time::Duration;

use serde_json::{Value, json};
use tests::dice::Dice;
use tests::patience::seconds;

use super::action::{Action, Target};
use super::generate::{Generator, TEAM, manifest, template};
use crate::object::Object;

/// The name, flavor and CPUs of each node.
pub const NODES: [(&str, &str, u64); 4] = [("n1", "old", 8), ("n2", "old", 8), ("n3", "new", 12), ("n4", "new", 4)];
const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

/// Borrowers fill the cluster, and then Jobs of all kinds arrive.
pub fn mixed(rng: &mut Dice, duration: Duration, has_outside_changes: bool) -> Vec<(Duration, Action)> {
    let mut generator = Generator::new(rng, duration);
    generator.mixed_nodes();
    generator.owners_and_borrowers();
    let (mut at, mut cpus) = (seconds(2), 0);
    while at + seconds(3) < duration {
        let borrows = cpus < 36 || (at < duration / 2 && generator.chance(20));
        let job = if borrows { generator.borrower() } else { generator.arrival() };
        cpus += job.number("spec.parallelism") * job.at("spec.template").cpus();
        generator.create(at, &job);
        // The API server would reject a new size for the others.
        let is_resizable = !job.has("metadata.annotations") && !job.restarts_whole();
        if has_outside_changes && is_resizable && generator.chance(15) {
            let at = at + generator.rng.millis(200..5_000);
            generator.interfere(at, &Target::of(&job), &job["spec"]);
        }
        let is_burst = cpus < 36 || generator.chance(15);
        at += generator.rng.millis(if is_burst { 0..200 } else { 700..3_500 });
    }
    for _ in 0..if has_outside_changes { 3 } else { 0 } {
        generator.outside_change();
    }
    generator.finish()
}

/// Two or three queues without quota run arrays throughout. The lightest starts first, and has the highest priority.
pub fn weighted(rng: &mut Dice, duration: Duration) -> Vec<(Duration, Action)> {
    let mut generator = Generator::new(rng, duration);
    let weights: &[u64] = generator.pick([&[1, 3][..], &[1, 2], &[1, 9], &[1, 1, 2], &[1, 2, 5]]);
    let (has_lender, mut settings) = (generator.chance(50), generator.fairness());
    generator.maybe(50, &mut settings, "raftsman.io/usage-half-life", ["10s"]);
    let mut objects = vec![manifest("ResourceFlavor", "", "any", json!({}))];
    if has_lender {
        objects.extend(queue(
            "lender",
            &json!({}),
            json!({"cohortName": "all", "resourceGroups": groups(&[("any", 32)])}),
        ));
    }
    for ((name, weight), place) in ["red", "blue", "guest"].into_iter().zip(weights).zip(0..) {
        let mut spec = json!({"cohortName": "all", "fairSharing": {"weight": weight.to_string()}});
        generator.maybe(if has_lender { 100 } else { 0 }, &mut spec, "resourceGroups", [groups(&[("any", 0)])]);
        objects.extend(queue(name, &settings, spec));
        let run = format!("run={}ms,stop=1s", 3_500 + generator.rng.roll(3_000));
        let mut job = generator.queued("array", name, [8, 100, 4], &run);
        job["spec"]["template"]["spec"]["priority"] = json!(2 - place);
        generator.create(seconds(1 + place), &job);
        generator.actions.push((duration, Action::Cancel(Target::of(&job))));
    }
    generator.actions.push((Duration::ZERO, Action::Create(objects)));
    generator.finish()
}

fn groups(quotas: &[(&str, u64)]) -> Value {
    let flavor = |(name, cpus): &(&str, u64)| json!({"name": name, "resources": [{"name": "cpu", "nominalQuota": cpus.to_string()}]});
    json!([{"coveredResources": ["cpu"], "flavors": Vec::from_iter(quotas.iter().map(flavor))}])
}

fn queue(name: &str, annotations: &Value, mut spec: Value) -> [Value; 3] {
    spec["namespaceSelector"] = json!({});
    let local = |namespace| manifest("LocalQueue", namespace, name, json!({"spec": {"clusterQueue": name}}));
    let fields = json!({"metadata": {"annotations": annotations}, "spec": spec});
    [manifest("ClusterQueue", "", name, fields), local("default"), local(TEAM)]
}

fn tolerations(key: &str) -> Value {
    json!([{"key": key, "operator": "Exists"}])
}

fn patch_node(name: &str, spec: Value) -> Action {
    Action::Patch(Target::new("Node", "", name), spec)
}

impl Generator<'_> {
    /// The flavor `new` tolerates the taint of its nodes. Only some Jobs tolerate that of `n2`.
    fn mixed_nodes(&mut self) {
        for (name, flavor, _) in NODES {
            let mut actions =
                vec![Action::Label(Target::new("Node", "", name), json!({"model": flavor, "name": name}))];
            if name != "n1" && self.chance(30) {
                actions.push(patch_node(name, json!({"taints": [{"key": flavor, "effect": "NoSchedule"}]})));
            } else if name != "n1" && self.chance(8) {
                actions.push(patch_node(name, json!({"unschedulable": true})));
            }
            self.actions.extend(actions.into_iter().map(|action| (Duration::ZERO, action)));
        }
    }

    fn fairness(&mut self) -> Value {
        self.pick([json!({}), json!({"raftsman.io/fair-preemption": "true", "raftsman.io/min-run-time": "3s"})])
    }

    /// `red` and `blue` own all nodes' worth of quota, and `guest` only borrows. `solo` competes with them for nodes.
    fn owners_and_borrowers(&mut self) {
        let new = json!({"nodeLabels": {"model": "new"}, "tolerations": tolerations("new")});
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
        let hard = json!({"requests.cpu": self.pick(["8", "12", "16"])});
        let mut objects = vec![
            manifest("ResourceFlavor", "", "old", json!({"spec": {"nodeLabels": {"model": "old"}}})),
            manifest("ResourceFlavor", "", "new", json!({"spec": new})),
            manifest("WorkloadPriorityClass", "", "first", json!({"value": 50})),
            manifest("PriorityClass", "", "urgent", json!({"value": 100})),
            manifest("PriorityClass", "", "polite", json!({"value": 100, "preemptionPolicy": "Never"})),
            manifest("PersistentVolumeClaim", "default", "data", json!({"spec": claim})),
            manifest("ResourceQuota", TEAM, "quota", json!({"spec": {"hard": hard}})),
        ];
        let (fairness, new) = (self.fairness(), self.pick([8, 12]));
        for (name, old, new) in [("red", 8, new), ("blue", 8, 16 - new), ("guest", 0, 0), ("solo", 8, 4)] {
            let mut spec = json!({"resourceGroups": groups(&[("old", old), ("new", new)]), "preemption": {}});
            let within = ["LowerPriority", "LowerPriority", "LowerOrNewerEqualPriority"];
            self.maybe(70, &mut spec["preemption"], "withinClusterQueue", within);
            self.maybe(20, &mut spec, "queueingStrategy", ["StrictFIFO"]);
            if name != "solo" {
                spec["cohortName"] = json!("all");
                spec["fairSharing"] = json!({"weight": self.pick(["1", "1", "3"])});
                self.maybe(90, &mut spec["preemption"], "reclaimWithinCohort", ["Any", "Any", "Any", "LowerPriority"]);
                self.maybe(15, &mut spec["resourceGroups"][0]["flavors"][0]["resources"][0], "borrowingLimit", ["4"]);
            }
            let mut settings = fairness.clone();
            settings["raftsman.io/requeue-after"] = json!("8s");
            self.maybe(if name == "red" { 40 } else { 8 }, &mut settings, "raftsman.io/default-run-time", ["6s"]);
            self.maybe(30, &mut settings, "raftsman.io/max-run-time", ["15s"]);
            self.maybe(50, &mut settings, "raftsman.io/max-grace-period", ["2s"]);
            objects.extend(queue(name, &settings, spec));
        }
        self.actions.push((Duration::ZERO, Action::Create(objects)));
    }

    fn queued(&self, kind: &str, queue: &str, [parallelism, completions, cpus]: [u64; 3], behaviour: &str) -> Value {
        let mut spec = json!({"completionMode": "Indexed", "parallelism": parallelism, "completions": completions});
        (spec["backoffLimit"], spec["template"]) = (json!(0), template(behaviour));
        spec["template"]["spec"]["terminationGracePeriodSeconds"] = json!(8);
        spec["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpus.to_string()}});
        if matches!(kind, "gang" | "ranks") {
            spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
        }
        if kind == "ranks" {
            spec["scheduling"]["restart"] = json!("All");
        }
        let name = format!("{kind}{}", self.actions.len());
        manifest("Job", "default", &name, json!({"metadata": {"labels": {QUEUE_LABEL: queue}}, "spec": spec}))
    }

    /// A Job of a random shape, with random constraints.
    fn any_job(&mut self, kind: &str, queue: &str, run: Duration) -> Value {
        let size = match kind {
            "array" => self.pick([[3, 4, 2], [4, 5, 2], [3, 4, 4], [2, 3, 3]]),
            "gang" | "ranks" | "peers" => self.pick([[2, 2, 2], [2, 2, 4], [2, 2, 4], [3, 3, 2], [2, 2, 6]]),
            "whole" => [1, 1, self.pick([8, 8, 8, 12])],
            _ => [1, 1, self.pick([2, 3, 4, 4])],
        };
        let fails = run < seconds(8) && self.chance(if kind == "ranks" { 60 } else { 8 });
        let (stop, exit) = (self.pick([0, 1, 1, 1, 2, 2, 7]), if fails { "1,percent=40" } else { "0" });
        let mut job = self.queued(kind, queue, size, &format!("run={}ms,stop={stop}s,exit={exit}", run.as_millis()));
        job["spec"]["backoffLimit"] = json!(u8::from(fails));
        let minimum = json!({"kueue.x-k8s.io/job-min-parallelism": "2"});
        self.maybe(if kind == "array" && size[0] > 2 { 25 } else { 0 }, &mut job["metadata"], "annotations", [minimum]);
        self.maybe(if kind == "claim" { 0 } else { 20 }, &mut job["metadata"], "namespace", [TEAM]);
        self.maybe(15, &mut job["spec"], "activeDeadlineSeconds", [5, 15]);
        let pod = &mut job["spec"]["template"]["spec"];
        self.maybe(60, pod, "tolerations", [tolerations("old")]);
        self.maybe(15, pod, "nodeSelector", [json!({"model": "new"}), json!({"name": "n1"}), json!({"name": "n3"})]);
        let claim = |name| json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
        match (kind, self.rng.roll(3)) {
            ("claim", _) => pod["volumes"] = claim("data"),
            ("hopeless", 0) => pod["volumes"] = claim("absent"),
            ("hopeless", 1) => pod["nodeSelector"] = json!({"name": "absent"}),
            ("hopeless", _) => pod["containers"][0]["resources"]["requests"]["cpu"] = json!("13"),
            ("never", _) => pod["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "absent"}}]),
            _ => {}
        }
        job
    }

    fn borrower(&mut self) -> Value {
        let kind = self.pick(["job", "job", "job", "claim", "array", "array", "gang", "ranks"]);
        let (queue, run) = (self.pick(["guest", "guest", "guest", "blue"]), self.rng.millis(12_000..22_000));
        self.any_job(kind, queue, run)
    }

    fn arrival(&mut self) -> Value {
        let rare = self.pick(["hopeless", "hopeless", "never"]);
        let kind = self.pick(["job", "claim", "whole", "whole", "array", "gang", "ranks", "peers", "unqueued", rare]);
        let queue = self.pick(["red", "red", "red", "red", "blue", "blue", "guest", "solo"]);
        let run = self.rng.millis(1_500..6_000) + seconds(self.pick([0, 0, 0, 0, 10]));
        let mut job = self.any_job(kind, queue, run);
        self.maybe(30, &mut job["spec"]["template"]["spec"], "priorityClassName", ["urgent", "urgent", "polite"]);
        self.maybe(20, &mut job["metadata"]["labels"], "kueue.x-k8s.io/priority-class", ["first"]);
        if kind == "unqueued" {
            job["metadata"]["labels"] = json!({});
        }
        job
    }

    fn outside_change(&mut self) {
        let (at, (node, ..)) = (seconds(3) + self.moment().mul_f64(0.8), self.pick(NODES));
        let cordon = |is_on: bool| patch_node(node, json!({"unschedulable": is_on}));
        let queue = Target::new("ClusterQueue", "", self.pick(["red", "blue", "guest"]));
        let stop = |policy: &str| Action::Patch(queue.clone(), json!({"stopPolicy": policy}));
        let change = match self.rng.roll(4) {
            0 => [cordon(true), cordon(false)],
            1 => [stop(self.pick(["Hold", "HoldAndDrain"])), stop("None")],
            _ => [Action::Drain(node.to_owned()), cordon(false)],
        };
        self.temporarily(at, change);
    }
}
