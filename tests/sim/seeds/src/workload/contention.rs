//! Generates the actions of a queue seed: more work than four small nodes can run. Some Jobs can never run, by design or by
//! chance, and `settle` cancels those last.

use std::time::Duration;

use serde_json::{Value, json};
use tests::dice::Dice;
use tests::patience::seconds;

use super::action::{Action, Target};
use super::generate::{Generator, TEAM, manifest, template};
use super::user::USER_LABEL;
use crate::object::Object;

/// The name, flavor and CPUs of each node.
pub const NODES: [(&str, &str, u64); 4] = [("n1", "old", 8), ("n2", "old", 8), ("n3", "new", 12), ("n4", "new", 4)];
/// The memory of nodes and quotas.
pub const GIB_PER_CPU: u64 = 4;
const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

/// The role of the second resource.
#[derive(Clone, Copy, PartialEq)]
pub enum Memory {
    Unused,
    /// Every queue has a quota for it.
    Listed,
    /// Pods request it, but some or all queues do not list it. `guest` may list nothing else.
    Unlisted,
}

impl Memory {
    pub fn of_seed(seed: u64) -> Memory {
        [Memory::Unused, Memory::Listed, Memory::Unlisted][((seed / 100 + seed / 10) % 3) as usize]
    }
}

#[derive(Clone, Copy)]
pub struct Mix {
    pub has_outside_changes: bool,
    pub has_node_faults: bool,
    pub memory: Memory,
}

/// Borrowers fill the cluster, and then Jobs of all kinds arrive.
pub fn mixed(rng: &mut Dice, duration: Duration, mix: Mix) -> Vec<(Duration, Action)> {
    let Mix { has_outside_changes, memory, .. } = mix;
    let mut generator = Generator::new(rng, duration);
    generator.mixed_nodes();
    generator.owners_and_borrowers(memory);
    let has_rivals = generator.chance(25);
    let (mut at, mut cpus) = (seconds(2), if has_rivals { generator.rival_preemptors() } else { 0 });
    while at + seconds(3) < duration {
        let borrows = cpus < 36 || (at < duration / 2 && generator.chance(20));
        let mut job = if borrows { generator.borrower(has_rivals) } else { generator.arrival(has_rivals) };
        generator.vary(&mut job, mix);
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
            json!({"cohortName": "all", "resourceGroups": groups(&["cpu"], &[("any", 32)])}),
        ));
    }
    for ((name, weight), place) in ["red", "blue", "guest"].into_iter().zip(weights).zip(0..) {
        let mut spec = json!({"cohortName": "all", "fairSharing": {"weight": weight.to_string()}});
        generator.maybe(
            if has_lender { 100 } else { 0 },
            &mut spec,
            "resourceGroups",
            [groups(&["cpu"], &[("any", 0)])],
        );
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

fn groups(resources: &[&str], quotas: &[(&str, u64)]) -> Value {
    let quota = |name: &str, cpus: u64| {
        let amount = if name == "cpu" { cpus.to_string() } else { format!("{}Gi", GIB_PER_CPU * cpus) };
        json!({"name": name, "nominalQuota": amount})
    };
    let flavor = |(name, cpus): &(&str, u64)| {
        let resources = Vec::from_iter(resources.iter().map(|resource| quota(resource, *cpus)));
        json!({"name": name, "resources": resources})
    };
    json!([{"coveredResources": resources, "flavors": Vec::from_iter(quotas.iter().map(flavor))}])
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
    fn owners_and_borrowers(&mut self, memory: Memory) {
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
        let (cpu, both) = (&["cpu"][..], &["cpu", "memory"][..]);
        let (of_owners, of_guest) = match memory {
            Memory::Unused => (cpu, cpu),
            Memory::Listed => (both, both),
            Memory::Unlisted => self.pick([(cpu, cpu), (cpu, cpu), (both, cpu), (both, &both[1..])]),
        };
        for (name, old, new) in [("red", 8, new), ("blue", 8, 16 - new), ("guest", 0, 0), ("solo", 8, 4)] {
            let listed = if name == "guest" { of_guest } else { of_owners };
            let mut spec = json!({"resourceGroups": groups(listed, &[("old", old), ("new", new)]), "preemption": {}});
            let within = ["LowerPriority", "LowerPriority", "LowerOrNewerEqualPriority"];
            self.maybe(70, &mut spec["preemption"], "withinClusterQueue", within);
            self.maybe(20, &mut spec, "queueingStrategy", ["StrictFIFO"]);
            if name != "solo" {
                spec["cohortName"] = json!("all");
                spec["fairSharing"] = json!({"weight": self.pick(["1", "1", "3"])});
                self.maybe(90, &mut spec["preemption"], "reclaimWithinCohort", ["Any", "Any", "Any", "LowerPriority"]);
                let limit = if listed[0] == "cpu" { "4" } else { "16Gi" };
                self.maybe(15, &mut spec["resourceGroups"][0]["flavors"][0]["resources"][0], "borrowingLimit", [limit]);
            }
            let mut settings = fairness.clone();
            settings["raftsman.io/requeue-after"] = json!("8s");
            self.maybe(50, &mut settings, "raftsman.io/quota-check", ["IgnoreUndeclared"]);
            let is_strict = spec["queueingStrategy"] == "StrictFIFO";
            self.maybe(if is_strict { 0 } else { 30 }, &mut settings, "raftsman.io/fair-users", ["true"]);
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
        let behaviour = format!("run={}ms,stop={stop}s,exit={exit}", run.as_millis());
        let mut job = self.queued(kind, queue, size, &behaviour);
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

    /// Adds the second user, the second resource, and retries for a broken node to use.
    fn vary(&mut self, job: &mut Value, mix: Mix) {
        self.maybe(40, &mut job["metadata"]["labels"], USER_LABEL, ["bob"]);
        if mix.memory != Memory::Unused {
            let gib = (job.at("spec.template").cpus() * self.pick([1, 2, 4, 4, 7])).min(32);
            let requests = &mut job["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"];
            self.maybe(85, requests, "memory", [format!("{gib}Gi")]);
        }
        if mix.has_node_faults && job.name().starts_with("array") {
            job["spec"]["backoffLimit"] = json!(100);
            job["spec"]["backoffLimitPerIndex"] = json!(self.pick([0, 1]));
        } else if mix.has_node_faults {
            self.maybe(40, &mut job["spec"], "backoffLimit", [1]);
        }
    }

    /// `blue` runs within its quota, and will borrow once its own victim has stopped. Meanwhile `red` wants its other
    /// node. Returns the CPUs that they take.
    fn rival_preemptors(&mut self) -> i64 {
        let jobs = [(800, "blue", "n1", 4), (900, "blue", "n2", 4), (1_500, "blue", "n1", 8), (1_950, "red", "n2", 8)];
        for (millis, queue, node, cpus) in jobs {
            let behaviour = if cpus == 4 { "run=9s,stop=7s" } else { "run=3s" };
            let mut job = self.queued("rival", queue, [1, 1, cpus], behaviour);
            if cpus == 8 {
                job["metadata"]["labels"]["kueue.x-k8s.io/priority-class"] = json!("first");
            }
            let pod = &mut job["spec"]["template"]["spec"];
            (pod["nodeSelector"], pod["tolerations"]) = (json!({"name": node}), tolerations("old"));
            self.create(Duration::from_millis(millis), &job);
        }
        16
    }

    /// With rivals, `blue` runs Jobs that are slow to stop, and preempts them itself while `red` reclaims.
    fn borrower(&mut self, has_rivals: bool) -> Value {
        let kind = self.pick(["job", "job", "job", "claim", "array", "array", "gang", "ranks"]);
        let (queue, run) = (self.pick(["guest", "guest", "guest", "blue"]), self.rng.millis(12_000..22_000));
        if has_rivals && self.chance(50) {
            return self.queued("slow", "blue", [1, 1, 4], &format!("run={}ms,stop=7s", run.as_millis()));
        }
        self.any_job(kind, queue, run)
    }

    fn arrival(&mut self, has_rivals: bool) -> Value {
        let rare = self.pick(["hopeless", "hopeless", "never"]);
        let kind = self.pick(["job", "claim", "whole", "whole", "array", "gang", "ranks", "peers", "unqueued", rare]);
        let queue = self.pick(["red", "red", "red", "red", "blue", "blue", "guest", "solo"]);
        let run = self.rng.millis(1_500..6_000) + seconds(self.pick([0, 0, 0, 0, 10]));
        let is_rival = has_rivals && self.chance(35);
        let mut job = if is_rival { self.any_job("whole", "blue", run) } else { self.any_job(kind, queue, run) };
        self.maybe(30, &mut job["spec"]["template"]["spec"], "priorityClassName", ["urgent", "urgent", "polite"]);
        self.maybe(
            if is_rival { 100 } else { 20 },
            &mut job["metadata"]["labels"],
            "kueue.x-k8s.io/priority-class",
            ["first"],
        );
        if kind == "unqueued" && !is_rival {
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
