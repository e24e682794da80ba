//! What a seed does to the cluster. The script depends on the seed alone.
//!
//! A full script has every kind of fault once. Faults of members follow each other, so that a quorum remains. The death of a
//! node overlaps them.

use serde_json::{Value, json};
use tests::dice::Dice;
use tests::queue_audit::Limit;
use tests::simulated;

pub const MEMBERS: usize = 3;
pub const NODES: usize = 3;
/// The label of Jobs that run until a user cancels them.
pub const ENDLESS: &str = "endless";
/// The queues of the namespace `default`, which preempt. The first runs one Job, and the second the CPUs of three Pods.
pub const QUEUES: [(&str, &str, Limit); 2] =
    [("serial", "--jobs=1", Limit::Jobs(1)), ("wide", "--cpu=90", Limit::Pods(3))];
/// A PriorityClass.
pub const URGENT: &str = "urgent";
/// Two such Pods fit a node.
const LARGE_CPU: &str = "30";

#[derive(Clone, Debug)]
pub enum Step {
    /// A command line of `raftsman`.
    Raftsman(String),
    Kubectl(String),
    /// `raftsman job submit` in a namespace.
    Submit(String, Value),
    Sleep(std::time::Duration),
    KillNode(usize),
    StartNode(usize),
    KillMember(usize),
    StartMember(usize),
    /// Leaves so many percent of a member's disk free, until `FreeDisk`.
    FillDisk(usize, u64),
    FreeDisk(usize),
    Backup,
    /// Replaces the cluster by one member, restored from the backup.
    Restore {
        paused: bool,
    },
    /// Adds a member to the restored cluster.
    AddMember(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Size {
    /// Only a member and a node die.
    Small,
    Full,
}

pub fn generate(seed: u64, size: Size) -> Vec<Step> {
    let mut script =
        Script { dice: Dice::seeded(seed), steps: Vec::new(), jobs: Vec::new(), failing: Vec::new(), namespaces: 0 };
    script.new_namespace();
    (0..8).for_each(|_| script.submit_job());
    script.submit_cron_job();
    let mut episodes = vec![script.dead_member()];
    if size == Size::Full {
        episodes.extend([script.full_disk(), script.restore()]);
    }
    let mut faults: Vec<Vec<Step>> = Vec::new();
    while !episodes.is_empty() {
        faults.extend(episodes.remove(script.below(episodes.len())));
    }
    let (node, dies) = (script.below(NODES), script.below(faults.len()));
    faults[dies].push(Step::KillNode(node));
    if script.below(4) == 0 {
        let returns = dies + script.below(faults.len() - dies);
        faults[returns].push(Step::StartNode(node));
    }
    for fault in faults {
        script.actions();
        script.steps.extend(fault);
    }
    script.actions();
    script.steps
}

struct Script {
    dice: Dice,
    steps: Vec<Step>,
    /// The namespace of each Job so far. Job n is named `j{n}`.
    jobs: Vec<String>,
    /// The Jobs that are bound to fail, and so can be retried.
    failing: Vec<usize>,
    /// How many namespaces were created. Only the last one is not deleted.
    namespaces: usize,
}

impl Script {
    fn below(&mut self, end: usize) -> usize {
        self.dice.roll(end as u64) as usize
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    // Each fault has phases, with user actions between them.

    fn dead_member(&mut self) -> Vec<Vec<Step>> {
        let member = self.below(MEMBERS);
        vec![vec![Step::KillMember(member)], vec![Step::StartMember(member)]]
    }

    /// One disk is nearly or completely full, or those of a majority are nearly full.
    fn full_disk(&mut self) -> Vec<Vec<Step>> {
        let (first, (count, free)) = (self.below(MEMBERS), self.pick(&[(1, 3), (1, 0), (2, 3)]));
        let members = (first..first + count).map(|member| member % MEMBERS);
        let mut fill: Vec<Step> = members.clone().map(|member| Step::FillDisk(member, free)).collect();
        // Long enough for the members to learn of each other's disks.
        fill.push(Step::Sleep(self.dice.millis(1500..2500)));
        vec![fill, members.map(Step::FreeDisk).collect()]
    }

    fn restore(&mut self) -> Vec<Vec<Step>> {
        let restore = Step::Restore { paused: self.below(2) == 0 };
        vec![vec![Step::Backup], vec![restore, Step::AddMember(1)], vec![Step::AddMember(2)]]
    }

    fn actions(&mut self) {
        for _ in 0..2 + self.below(4) {
            self.action();
            self.steps.push(Step::Sleep(self.dice.millis(20..300)));
        }
    }

    fn action(&mut self) {
        let (job, node) = (self.below(self.jobs.len()), self.below(NODES));
        let target = format!("j{job} -n {}", self.jobs[job]);
        let step = match self.below(26) {
            0..=6 => return self.submit_job(),
            7 => return self.submit_cron_job(),
            8..=10 => Step::Raftsman(format!("job cancel {target}")),
            11..=12 => Step::Raftsman(format!("job suspend {target}")),
            13..=14 => Step::Raftsman(format!("job resume {target}")),
            15..=17 => {
                let job = if self.failing.is_empty() { job } else { self.pick(&self.failing.clone()) };
                Step::Raftsman(format!("job retry j{job} -n {}", self.jobs[job]))
            }
            18 => Step::Raftsman(format!("node drain n{node} --force --timeout 1")),
            19 => Step::Kubectl(format!("uncordon n{node}")),
            20 => Step::Kubectl(format!(r#"patch job {target} -p {{"spec":{{"activeDeadlineSeconds":2}}}}"#)),
            21 => {
                let cascade = self.pick(&["foreground", "orphan"]);
                Step::Kubectl(format!("delete job {target} --wait=false --cascade={cascade}"))
            }
            22 => Step::Kubectl(format!("delete pods -n {} -l job-name=j{job} --wait=false", self.jobs[job])),
            23..=24 => {
                let ((queue, ..), action) =
                    (self.pick(&QUEUES), self.pick(&["hold", "hold --drain", "resume", "resume"]));
                Step::Raftsman(format!("queue {action} {queue}"))
            }
            _ => {
                self.steps.push(Step::Kubectl(format!("delete namespace ns{} --wait=false", self.namespaces)));
                return self.new_namespace();
            }
        };
        self.steps.push(step);
    }

    fn new_namespace(&mut self) {
        self.namespaces += 1;
        self.steps.push(Step::Kubectl(format!("create namespace ns{}", self.namespaces)));
    }

    fn namespace(&mut self) -> String {
        self.pick(&["default".to_owned(), format!("ns{}", self.namespaces)])
    }

    fn submit_job(&mut self) {
        let (name, namespace) = (format!("j{}", self.jobs.len()), self.namespace());
        let simulate = self.pick(&["run=300ms", "run=2s", "run=4s", "run=300ms,exit=1", "run=1h", "run=1h"]);
        let parallelism = 1 + self.below(3);
        // A Job waits 10 s after its first failed Pod and 20 s after the second, so higher limits only make the test longer.
        let (completions, limit) = (parallelism + self.below(2), self.below(2));
        let mut spec = json!({"parallelism": parallelism, "completions": completions, "backoffLimit": limit});
        match self.below(6) {
            0 => spec["completionMode"] = json!("Indexed"),
            1 => {
                (spec["completionMode"], spec["backoffLimitPerIndex"], spec["backoffLimit"]) =
                    (json!("Indexed"), json!(limit), Value::Null)
            }
            2 => spec["podReplacementPolicy"] = json!("Failed"),
            3 => spec["ttlSecondsAfterFinished"] = json!(self.below(3)),
            _ => {}
        }
        let has_deadline = self.below(4) == 0;
        if has_deadline {
            spec["activeDeadlineSeconds"] = json!(1 + self.below(10));
        }
        let earlier: Vec<usize> = (0..self.jobs.len()).filter(|job| self.jobs[*job] == namespace).collect();
        if !earlier.is_empty() && self.below(3) == 0 {
            let (job, condition) = (self.pick(&earlier), self.pick(&["Complete", "Finished"]));
            spec["dependsOn"] = json!([{"name": format!("j{job}"), "condition": condition}]);
        }
        let mut job = simulated::job(&name, simulate, spec);
        if simulate == "run=1h" && !has_deadline {
            job["metadata"]["labels"] = json!({ENDLESS: "true"});
        }
        self.compete(&mut job, &namespace);
        if simulate.ends_with("exit=1") || (simulate == "run=1h" && has_deadline) {
            self.failing.push(self.jobs.len());
        }
        self.jobs.push(namespace.clone());
        self.steps.push(Step::Submit(namespace, job));
    }

    /// Makes some Jobs gangs, and makes some large enough to wait for quota or nodes, and to preempt or be preempted.
    fn compete(&mut self, job: &mut Value, namespace: &str) {
        if self.below(3) == 0 {
            job["spec"]["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
        }
        let is_queued = namespace == "default" && self.below(4) > 0;
        if is_queued {
            job["metadata"]["labels"]["kueue.x-k8s.io/queue-name"] = json!(self.pick(&QUEUES).0);
        }
        if is_queued || self.below(2) == 0 {
            let pod = &mut job["spec"]["template"]["spec"];
            pod["containers"][0]["resources"] = json!({"requests": {"cpu": LARGE_CPU}});
            pod["priorityClassName"] = json!(self.pick(&["", "", URGENT]));
        }
    }

    fn submit_cron_job(&mut self) {
        let (name, namespace) = (format!("c{}", self.steps.len()), self.namespace());
        let template = simulated::template(self.pick(&["run=300ms", "run=4s", "run=300ms,exit=1"]));
        let spec = json!({
            "schedule": "@every 3s",
            "concurrencyPolicy": self.pick(&["Allow", "Forbid", "Replace"]),
            "successfulJobsHistoryLimit": 1,
            "jobTemplate": {"spec": {"backoffLimit": 0, "template": template}},
        });
        let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec});
        self.steps.push(Step::Submit(namespace, cron_job));
    }
}
