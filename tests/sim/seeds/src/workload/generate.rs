//! Generates a seed's actions. Every Job fits its quota, its queue and two nodes of 64 CPUs, so all of them can end.

use std::time::Duration;

use serde_json::{Value, json};
use tests::dice::Dice;

use super::action::{Action, Target, api_version};
use crate::object::Object;

/// The namespace that may get a ResourceQuota, or be deleted.
pub const TEAM: &str = "team";
const QUEUES: [&str; 2] = ["red", "blue"];
const PROPAGATIONS: [&str; 3] = ["Background", "Foreground", "Orphan"];

pub fn generate(rng: &mut Dice, duration: Duration, nodes: usize) -> Vec<(Duration, Action)> {
    let mut generator = Generator::new(rng, duration);
    generator.policies();
    let all: [fn(&mut _, Duration, &str); 4] =
        [Generator::burst, Generator::dag, Generator::cron_jobs, Generator::gangs];
    let subset = (1 + generator.rng.roll(15)) | generator.rng.roll(16);
    let mut chosen: Vec<_> = (0..all.len()).filter(|bit| subset >> bit & 1 == 1).map(|bit| all[bit]).collect();
    let pods = 25 + generator.rng.roll(20) as i64;
    while generator.pods < pods {
        let (at, namespace) = (generator.moment().mul_f64(0.8), generator.pick(["default", TEAM]));
        chosen[0](&mut generator, at, namespace);
        chosen.rotate_left(1);
    }
    generator.long_job(nodes);
    generator.maintenance(nodes);
    generator.pipeline();
    generator.finish()
}

pub fn manifest(kind: &str, namespace: &str, name: &str, mut fields: Value) -> Value {
    (fields["apiVersion"], fields["kind"]) = (json!(api_version(kind)), json!(kind));
    (fields["metadata"]["namespace"], fields["metadata"]["name"]) = (json!(namespace), json!(name));
    fields
}

/// Each Pod's output is its name.
pub fn template(behaviour: &str) -> Value {
    tests::simulated::template(&format!("record=true,output={{pod}},{behaviour}"))
}

pub struct Generator<'a> {
    pub rng: &'a mut Dice,
    duration: Duration,
    pub actions: Vec<(Duration, Action)>,
    /// An estimate, without replacements.
    pods: i64,
    has_queues: bool,
}

impl Generator<'_> {
    pub fn new(rng: &mut Dice, duration: Duration) -> Generator<'_> {
        Generator { rng, duration, actions: Vec::new(), pods: 0, has_queues: false }
    }

    pub fn finish(mut self) -> Vec<(Duration, Action)> {
        self.actions.retain(|(at, _)| *at <= self.duration);
        self.actions.sort_by_key(|(at, _)| *at);
        self.actions
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.rng.roll(100) < percent
    }

    pub fn pick<T: Clone, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.rng.roll(N as u64) as usize].clone()
    }

    pub fn maybe<T: Clone + Into<Value>, const N: usize>(
        &mut self,
        percent: u64,
        spec: &mut Value,
        field: &str,
        of: [T; N],
    ) {
        if self.chance(percent) {
            spec[field] = self.pick(of).into();
        }
    }

    pub fn moment(&mut self) -> Duration {
        self.rng.millis(0..self.duration.as_millis() as u64)
    }

    pub fn create(&mut self, at: Duration, object: &Value) {
        self.actions.push((at, Action::Create(vec![object.clone()])));
    }

    pub fn temporarily(&mut self, at: Duration, [change, undo]: [Action; 2]) {
        let longest = self.pick([1_000, 20_000]);
        self.actions.extend([(at, change), (at + self.rng.millis(50..longest), undo)]);
    }

    fn suspend(&mut self, at: Duration, target: &Target) {
        self.temporarily(at, [true, false].map(|suspend| Action::Patch(target.clone(), json!({"suspend": suspend}))));
    }

    fn policies(&mut self) {
        let at = Duration::ZERO;
        if self.chance(50) {
            let hard = json!({"pods": self.pick(["4", "5", "8"]), "requests.cpu": "120"});
            self.create(at, &manifest("ResourceQuota", TEAM, "quota", json!({"spec": {"hard": hard}})));
        }
        if self.chance(60) {
            self.create(at, &manifest("PriorityClass", "", "urgent", json!({"value": 100})));
        }
        if self.chance(50) {
            self.queues(at);
        }
        if self.chance(60) {
            self.add_webhook(at, "alerts", "");
            let (at, status) = (self.moment(), self.pick([404, 429, 503]));
            self.temporarily(at, [status, 200].map(Action::Respond));
        }
    }

    /// Adding it twice has no effect.
    fn add_webhook(&mut self, at: Duration, name: &str, flags: &str) {
        let action = Action::AddWebhook(name.to_owned(), format!("{flags}--start-within 5s"));
        if self.actions.iter().all(|(_, other)| *other != action) {
            self.actions.push((at, action));
        }
    }

    fn queues(&mut self, at: Duration) {
        self.has_queues = true;
        let priority = manifest("WorkloadPriorityClass", "", "first", json!({"value": 100}));
        let mut objects = vec![manifest("ResourceFlavor", "", "any", json!({})), priority];
        let in_cohort = self.chance(60);
        for name in QUEUES {
            let mut cpu = json!({"name": "cpu", "nominalQuota": self.pick(["8", "10"])});
            let mut spec = json!({"namespaceSelector": {}, "preemption": {}});
            self.maybe(40, &mut spec, "queueingStrategy", ["StrictFIFO"]);
            self.maybe(60, &mut spec["preemption"], "withinClusterQueue", ["LowerPriority"]);
            if in_cohort {
                spec["cohortName"] = json!("shared");
                self.maybe(40, &mut cpu, "borrowingLimit", ["4"]);
                self.maybe(60, &mut spec["preemption"], "reclaimWithinCohort", ["Any", "LowerPriority"]);
            }
            let flavor = json!({"name": "any", "resources": [cpu]});
            spec["resourceGroups"] = json!([{"coveredResources": ["cpu"], "flavors": [flavor]}]);
            objects.push(manifest("ClusterQueue", "", name, json!({"spec": spec})));
            let local = |namespace| manifest("LocalQueue", namespace, name, json!({"spec": {"clusterQueue": name}}));
            objects.extend(["default", TEAM].map(local));
            if self.chance(30) {
                let (at, policy) = (self.moment(), self.pick(["Hold", "HoldAndDrain"]));
                let set = |policy| Action::Patch(Target::new("ClusterQueue", "", name), json!({"stopPolicy": policy}));
                self.temporarily(at, [policy, "None"].map(set));
            }
        }
        self.actions.push((at, Action::Create(objects)));
    }

    fn maintenance(&mut self, nodes: usize) {
        for _ in 0..self.pick([0, 0, 1, 2]) {
            let (at, node) = (self.moment(), format!("n{}", 1 + self.rng.roll(nodes as u64)));
            let uncordon = Action::Patch(Target::new("Node", "", &node), json!({"unschedulable": false}));
            self.temporarily(at, [Action::Drain(node), uncordon]);
        }
        if self.chance(8) {
            let at = self.duration - self.moment() / 2;
            self.actions.push((at, Action::Delete(Target::new("Namespace", "", TEAM), "Background".to_owned())));
        }
    }

    /// The metadata and spec of a Job. `spec` has its completion mode and size.
    fn job(&mut self, mut spec: Value) -> Value {
        let (run, stop) = (self.pick([50, 1_000, 3_000, 7_000]), self.pick([0, 2]));
        let exit = self.pick(["0", "0", "0", "0", "1,percent=30", "1,percent=50", "42,percent=40", "1"]);
        spec["template"] = template(&format!("run={run}ms,stop={stop}s,exit={exit}"));
        self.job_policies(&mut spec);
        let (pod, mut labels) = (&mut spec["template"]["spec"], json!({}));
        let cpu = if self.has_queues && self.chance(70) {
            self.maybe(100, &mut labels, "kueue.x-k8s.io/queue-name", QUEUES);
            self.maybe(25, &mut labels, "kueue.x-k8s.io/priority-class", ["first"]);
            "2"
        } else {
            self.maybe(25, pod, "priorityClassName", ["urgent"]);
            self.pick(["1", "20", "30", "30"])
        };
        pod["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
        json!({"metadata": {"labels": labels}, "spec": spec})
    }

    fn job_policies(&mut self, spec: &mut Value) {
        let is_indexed = spec.has("completionMode");
        let per_index = is_indexed && self.chance(40);
        if per_index {
            spec["backoffLimitPerIndex"] = json!(self.pick([0, 1]));
            self.maybe(30, spec, "maxFailedIndexes", [1]);
        } else {
            spec["backoffLimit"] = json!(self.pick([0, 1, 1, 2]));
        }
        if self.chance(30) {
            let action = self.pick(["FailJob", "Ignore", if per_index { "FailIndex" } else { "Count" }]);
            spec["podFailurePolicy"] = json!({"rules": [
                {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
                {"action": action, "onExitCodes": {"operator": "In", "values": [42]}},
            ]});
        } else {
            self.maybe(30, spec, "podReplacementPolicy", ["Failed"]);
            self.maybe(if per_index { 0 } else { 20 }, &mut spec["template"]["spec"], "restartPolicy", ["OnFailure"]);
        }
        let rules = [json!({"rules": [{"succeededCount": 2}]}), json!({"rules": [{"succeededIndexes": "0"}]})];
        self.maybe(if is_indexed { 20 } else { 0 }, spec, "successPolicy", rules);
        self.maybe(12, spec, "activeDeadlineSeconds", [3, 15]);
        self.maybe(10, spec, "startDeadlineSeconds", [5]);
        self.maybe(30, spec, "ttlSecondsAfterFinished", [0, 0, 5]);
        self.maybe(15, spec, "keepFailedPods", [0, 1]);
    }

    fn indexed(&mut self) -> Value {
        json!({"completionMode": "Indexed", "completions": self.pick([2, 3, 4]), "parallelism": self.pick([2, 3, 4])})
    }

    fn any_mode(&mut self) -> Value {
        match self.rng.roll(6) {
            0 => json!({}),
            1 => json!({"parallelism": self.pick([2, 3])}),
            2 | 3 => json!({"completions": self.pick([3, 5]), "parallelism": self.pick([2, 3])}),
            _ => self.indexed(),
        }
    }

    /// Adds a Job and what its user does to it, and returns its name.
    fn submit(&mut self, at: Duration, namespace: &str, prefix: &str, spec: Value) -> String {
        self.pods += spec.number("completions").max(spec.number("parallelism")).max(1);
        let name = format!("{prefix}{}", self.actions.len());
        let job = manifest("Job", namespace, &name, self.job(spec));
        self.create(at, &job);
        for _ in 0..self.pick([0, 0, 1, 1, 2]) {
            let at = at + self.rng.millis(20..6_000);
            self.interfere(at, &Target::of(&job), &job["spec"]);
        }
        if self.chance(40) {
            self.actions.push((at + self.rng.millis(3_000..25_000), Action::Retry(Target::of(&job))));
        }
        name
    }

    pub fn interfere(&mut self, at: Duration, job: &Target, spec: &Value) {
        let size = self.pick([2, 3, 4]);
        let action = match self.rng.roll(6) {
            0 => return self.suspend(at, job),
            1 => {
                let retry = Action::Retry(job.clone());
                return self.temporarily(at, [Action::Cancel(job.clone()), retry]);
            }
            2 => Action::Delete(job.clone(), self.pick(PROPAGATIONS).to_owned()),
            3 if spec.has("completionMode") => {
                Action::Patch(job.clone(), json!({"parallelism": size, "completions": size}))
            }
            3 => Action::Patch(job.clone(), json!({"parallelism": size})),
            _ => {
                let pod = Target::new("Pod", &job.namespace, &format!("{}-*", job.name.trim_end_matches("-*")));
                Action::Delete(pod, "Background".to_owned())
            }
        };
        self.actions.push((at, action));
    }

    /// Pods that still run when an unreachable node has to stop them.
    fn long_job(&mut self, nodes: usize) {
        if self.duration >= Duration::from_secs(120) || self.chance(50) {
            let mut spec = json!({"completionMode": "Indexed", "completions": nodes, "parallelism": nodes});
            spec["template"] = template(&format!("run={}s", self.duration.as_secs()));
            spec["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
            spec["backoffLimit"] = json!(self.pick([0, 2]));
            self.create(Duration::ZERO, &manifest("Job", "default", "long", json!({"spec": spec})));
        }
    }

    /// Jobs that compete for nodes and quota.
    fn burst(&mut self, mut at: Duration, namespace: &str) {
        for _ in 0..self.pick([1, 3, 4]) {
            let spec = self.any_mode();
            self.submit(at, namespace, "job", spec);
            at += self.rng.millis(0..1_000);
        }
    }

    fn gangs(&mut self, mut at: Duration, namespace: &str) {
        for _ in 0..self.pick([2, 3]) {
            let mut spec = self.indexed();
            spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
            self.maybe(25, &mut spec["scheduling"]["schedulingPolicy"]["gang"], "minCount", [2]);
            self.maybe(25, &mut spec["scheduling"], "disruptionMode", [json!({"single": {}})]);
            self.submit(at, namespace, "gang", spec);
            at += self.rng.millis(0..2_000);
        }
    }

    /// The steps are submitted in any order.
    fn dag(&mut self, at: Duration, namespace: &str) {
        let mut steps: Vec<String> = Vec::new();
        for _ in 0..self.pick([3, 4, 5]) {
            let mut spec = if self.chance(60) { self.indexed() } else { json!({}) };
            let by_index = if spec.has("completionMode") { "IndexComplete" } else { "Complete" };
            let first = self.rng.roll(steps.len() as u64) as usize;
            let upstream = steps.iter().skip(first).take(self.pick([1, 1, 2]));
            let dependencies = upstream.map(|name| {
                let condition =
                    self.pick(["Complete", "Complete", by_index, by_index, "Finished", "Finished", "Failed"]);
                json!({"name": name, "condition": condition, "whenFailed": self.pick(["Fail", "Fail", "Wait"])})
            });
            spec["dependsOn"] = dependencies.collect();
            let at = at + self.rng.millis(0..1_500);
            steps.push(self.submit(at, namespace, "step", spec));
        }
    }

    /// One CronJob or a chain of two, each with about six runs.
    fn cron_jobs(&mut self, at: Duration, namespace: &str) {
        let period = ((self.duration - at / 2).as_secs() / 6).clamp(3, 50);
        let by_minute = self.chance(if period < 20 { 15 } else { 70 });
        let schedule = if by_minute { "* * * * *".to_owned() } else { format!("@every {period}s") };
        let mut job = json!({});
        for _ in 0..self.pick([1, 2]) {
            let mut spec = json!({"schedule": schedule, "jobTemplate": self.job(job)});
            self.maybe(100, &mut spec, "concurrencyPolicy", ["Allow", "Forbid", "Replace"]);
            self.maybe(100, &mut spec, "catchUp", ["Latest", "All", "None"]);
            self.maybe(if spec["catchUp"] == "All" { 100 } else { 0 }, &mut spec, "catchUpLimit", [2, 5]);
            self.maybe(25, &mut spec, "maxConcurrentRuns", [2]);
            self.maybe(25, &mut spec, "startingDeadlineSeconds", [4, 15]);
            self.maybe(20, &mut spec, "jitterSeconds", [3]);
            self.maybe(50, &mut spec, "successfulJobsHistoryLimit", [0, 1]);
            let cron_job =
                manifest("CronJob", namespace, &format!("cron{}", self.actions.len()), json!({"spec": spec}));
            self.create(at / 2, &cron_job);
            self.pods += 6;
            job = json!({"dependsOn": [{"cronJob": cron_job.name()}]});
            for _ in 0..self.rng.roll(4) {
                self.interfere_with_cron_job(at / 2, Target::of(&cron_job), period);
            }
        }
    }

    /// Three chained CronJobs and a handler, with two webhooks. The first step may take longer than a start may be late, or
    /// than its period. One webhook selects only the later steps.
    fn pipeline(&mut self) {
        if !self.chance(60) {
            return;
        }
        self.add_webhook(Duration::ZERO, "alerts", "");
        self.add_webhook(
            Duration::ZERO,
            "later",
            "--selector stage=later --events failed,recovered,late,stuck,succeeded ",
        );
        let period = (self.duration.as_secs() / 4).max(12);
        let first = self.pick([1, 8, 8, 8, period + 8]);
        let steps = [
            ("extract", first, json!([])),
            ("clean", 1, json!([{"cronJob": "extract", "whenFailed": self.pick(["Fail", "Fail", "Fail", "Wait"])}])),
            ("load", 1, json!([{"cronJob": "clean"}])),
            ("handler", 1, json!([{"cronJob": "extract", "condition": "Failed"}])),
        ];
        let cron_jobs = steps.map(|(name, seconds, on)| {
            let exit = self.pick(["0", "1,percent=30", "1,percent=50"]);
            let mut job = json!({"backoffLimit": 0, "dependsOn": on, "template": template(&format!("run={seconds}s,exit={exit}"))});
            job["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
            self.maybe(20, &mut job, "ttlSecondsAfterFinished", [0, 5]);
            let labels = json!({"stage": if name == "extract" { "first" } else { "later" }});
            let mut spec = json!({"schedule": format!("@every {period}s"), "jobTemplate": {"metadata": {"labels": labels}, "spec": job}});
            self.maybe(if name == "extract" { 70 } else { 30 }, &mut spec, "concurrencyPolicy", ["Replace", "Replace", "Forbid"]);
            manifest("CronJob", "default", name, json!({"spec": spec}))
        });
        self.actions.push((Duration::ZERO, Action::Create(cron_jobs.to_vec())));
        for _ in 0..self.pick([1, 3, 5]) {
            let at = Duration::from_secs(period) + self.moment().mul_f64(0.75);
            self.interfere_with_pipeline(at, period);
        }
        let at = self.moment() / 2;
        self.never_starting(at);
    }

    fn interfere_with_pipeline(&mut self, at: Duration, period: u64) {
        let step = self.pick(["extract", "extract", "clean"]);
        let (cron_job, run) =
            (Target::new("CronJob", "default", step), Target::new("Job", "default", &format!("{step}-*")));
        let action = match self.rng.roll(9) {
            0 | 1 => Action::Cancel(run),
            2..=4 => Action::Retry(run),
            5 => {
                Action::Backfill("default".to_owned(), ["extract", "clean", "load"].map(str::to_owned).to_vec(), period)
            }
            6 => Action::Run(cron_job),
            7 => return self.suspend(at, &cron_job),
            _ => {
                let quota = manifest(
                    "ResourceQuota",
                    "default",
                    "no-jobs",
                    json!({"spec": {"hard": {"count/jobs.batch": "0"}}}),
                );
                self.create(at, &quota);
                let at = at + self.rng.millis(3_000..25_000);
                return self.actions.push((at, Action::Delete(Target::of(&quota), "Background".to_owned())));
            }
        };
        self.actions.push((at, action));
    }

    /// A Job or CronJob that no node matches, or a Job whose dependency is never created.
    fn never_starting(&mut self, at: Duration) {
        let (mut spec, choice) = (json!({"template": template("run=1s")}), self.rng.roll(4));
        match choice {
            0 => return,
            1 => spec["dependsOn"] = json!([{"name": "absent"}]),
            _ => spec["template"]["spec"]["nodeSelector"] = json!({"pool": "none"}),
        }
        if choice == 3 {
            spec = json!({"schedule": "@every 15s", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": spec}});
        }
        self.create(
            at,
            &manifest(if choice == 3 { "CronJob" } else { "Job" }, "default", "never", json!({"spec": spec})),
        );
    }

    fn interfere_with_cron_job(&mut self, created: Duration, target: Target, period: u64) {
        let at = created + self.moment();
        let action = match self.rng.roll(9) {
            0 | 1 => return self.suspend(at, &target),
            2 | 3 => Action::Run(target),
            4 => Action::Patch(target, json!({"schedule": format!("@every {}s", period + 1)})),
            5 => Action::Delete(target, self.pick(PROPAGATIONS).to_owned()),
            _ => {
                let run = Target::new("Job", &target.namespace, &format!("{}-*", target.name));
                return self.interfere(at, &run, &Value::Null);
            }
        };
        self.actions.push((at, action));
    }
}
