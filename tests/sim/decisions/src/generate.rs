//! Generates a seed's plan: more work than a few small nodes can run at once, users who interfere, and faults.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::network::Traffic;
use crate::plan::{
    Action, Fault, Feature, Job, NAMESPACES, NodeFault, Plan, Policy, QUEUE_RUN_SECONDS, Queue, ResourceQuota, Step,
    USERS, UserRequest,
};

/// Each feature, and the percentage of Jobs that have it.
pub const FEATURES: [(Feature, u32); 19] = [
    (Feature::Queue, 88),
    (Feature::Array, 30),
    (Feature::MinParallelism, 12),
    (Feature::Gang, 20),
    (Feature::RestartAll, 40),
    (Feature::Dependency, 10),
    (Feature::Failures, 12),
    (Feature::Retries, 50),
    (Feature::FailurePolicy, 10),
    (Feature::JobDeadline, 7),
    (Feature::ExecutionLimit, 7),
    (Feature::PodDeadline, 7),
    (Feature::TaskTimeout, 7),
    (Feature::Checkpoint, 10),
    (Feature::Requeue, 15),
    (Feature::WorkloadPriority, 30),
    (Feature::PodPriority, 8),
    (Feature::SlowStop, 30),
    (Feature::ResourceQuota, 55),
];

/// The same among the Jobs that store checkpoints.
const STORING_FEATURES: [(Feature, u32); 3] =
    [(Feature::FullFileQuota, 35), (Feature::Slices, 50), (Feature::Unsaved, 25)];

/// It is drawn after everything else, so that it changes no other choice of a seed.
pub const TORN_FEATURE: (Feature, u32) = (Feature::Torn, 40);

/// The same in the plans whose tasks recover by themselves.
pub const RECOVERY_FEATURES: [(Feature, u32); 2] = [(Feature::Stalls, 20), (Feature::Growth, 40)];

/// Each policy, and the percentage of queues that have it in a plan with policies.
const POLICIES: [(Policy, u32); 6] = [
    (Policy::FairUsers, 50),
    (Policy::TripleWeight, 30),
    (Policy::PreemptsNewer, 30),
    (Policy::ReclaimsOnlyLowerPriority, 20),
    (Policy::PrefersPreempting, 30),
    (Policy::AvoidsBorrowing, 30),
];

/// A node that does not answer is no longer ready after this time.
const NODE_GRACE_MS: u64 = controllers::node::GRACE.as_secs() * 1000;
const LONGEST_RUN_MS: u64 = 70_000;
const STREAM_TASKS: i64 = 48;

struct Generator {
    rng: StdRng,
    plan: Plan,
}

pub fn plan(seed: u64) -> Plan {
    let mut generator = Generator { rng: StdRng::seed_from_u64(seed), plan: Plan { seed, ..Plan::default() } };
    generator.cluster();
    let last_arrival_ms = generator.jobs();
    if generator.chance(60) {
        generator.faults(last_arrival_ms + 20_000);
    }
    if generator.chance(60) {
        generator.work_through_outage();
    }
    if generator.chance(25) {
        generator.policies();
    }
    if generator.chance(50) {
        generator.checkpoints();
    }
    if generator.chance(50) {
        generator.recoveries();
    }
    generator.torn_checkpoints();
    generator.plan.steps.sort_by_key(|step| step.at_ms);
    generator.plan
}

impl Generator {
    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options.choose(&mut self.rng).expect("there are options").clone()
    }

    fn add(&mut self, at_ms: u64, action: Action) {
        self.plan.steps.push(Step { at_ms, action });
    }

    fn cluster(&mut self) {
        self.plan.latency_ms = self.pick(&[2, 10, 40, 120]);
        self.plan.node_cpus = self.pick(&[&[4, 4][..], &[8, 4], &[4, 4, 4], &[8, 8]]).to_vec();
        let names = self.pick(&[&["red"][..], &["red", "guest"], &["red", "blue"], &["red", "blue", "guest"]]);
        let preempts_for_fair_share = self.chance(20);
        for name in names {
            let is_guest = *name == "guest";
            let queue = Queue {
                name: (*name).to_owned(),
                nominal: if is_guest { 0 } else { self.pick(&[4, 4, 6, 8]) },
                borrowing_limit: self.pick(&[None, None, None, Some(4)]),
                is_in_cohort: *name != "blue" || self.chance(85),
                is_strict: self.chance(35),
                preempts_lower_priority: self.chance(75),
                reclaims: self.chance(85),
                preempts_for_fair_share,
                limits_run_time: self.chance(20),
                requeues_early: self.chance(25),
                policies: BTreeSet::new(),
            };
            self.plan.queues.push(queue);
        }
        for namespace in &NAMESPACES[1..] {
            let quota = ResourceQuota {
                namespace: (*namespace).to_owned(),
                cpus: self.pick(&[4, 4, 6, 8]),
                pods: self.pick(&[None, None, None, Some(3)]),
                terminating: self.pick(&[None, None, None, None, None, None, Some(false), Some(true)]),
            };
            self.plan.resource_quotas.push(quota);
        }
    }

    /// Returns the time of the last arrival.
    fn jobs(&mut self) -> u64 {
        let mut at_ms = 0;
        let mut earlier: Vec<Job> = Vec::new();
        let has_stream = self.chance(10);
        for number in 0..self.rng.random_range(6..=12) {
            let mut job = self.job(number, &earlier);
            if has_stream && number == 0 {
                // Its tasks keep coming for minutes, and could starve a larger Job.
                job.features.retain(|feature| [Feature::Queue, Feature::ResourceQuota].contains(feature));
                job.features.insert(Feature::Array);
                job = Job { cpus: 1, run_ms: 25_000, parallelism: 4, completions: STREAM_TASKS, ..job };
            }
            if self.chance(15) {
                self.interfere(at_ms, &job);
            }
            self.add(at_ms, Action::Submit(job.clone()));
            earlier.push(job);
            let longest_gap_ms = self.pick(&[50, 500, 5_000, 10_000]);
            at_ms += self.rng.random_range(0..longest_gap_ms);
        }
        if self.chance(15) {
            let action = Action::SetResourceQuota {
                namespace: self.pick(&NAMESPACES[1..]).to_owned(),
                cpus: self.pick(&[4, 8, 12]),
            };
            let at_ms = self.rng.random_range(0..=at_ms);
            self.add(at_ms, action);
        }
        at_ms
    }

    fn job(&mut self, number: u32, earlier: &[Job]) -> Job {
        let features = FEATURES.into_iter().filter(|(_, percent)| self.chance(*percent)).map(|(feature, _)| feature);
        let features = features.collect();
        let parallelism = self.pick(&[2, 2, 3]);
        let queues = self.plan.queues.clone();
        let mut job = Job {
            name: format!("job{number}"),
            features,
            cpus: self.pick(&[1, 1, 2, 2, 2, 3, 4]),
            // Equal run times make ends coincide.
            run_ms: self.pick(&[500, 3_000, 3_000, 10_000, 10_000, 25_000]),
            user: 0,
            queue: self.pick(&queues).name,
            namespace: self.pick(&[NAMESPACES[1], NAMESPACES[1], NAMESPACES[2]]).to_owned(),
            parallelism,
            completions: parallelism + self.pick(&[1, 2, 3]),
            depends_on: String::new(),
            limit_seconds: self.pick(&[5, 15, 35]),
            has_top_priority: self.chance(40),
        };
        let peers = Vec::from_iter(earlier.iter().filter(|other| other.namespace() == job.namespace()));
        if let Some(parent) = peers.choose(&mut self.rng) {
            job.depends_on.clone_from(&parent.name);
        }
        job
    }

    fn interfere(&mut self, submitted_ms: u64, job: &Job) {
        let suspend = UserRequest::Suspend(self.pick(&[100, 2_000, 15_000]));
        let request = self.pick(&[suspend, suspend, UserRequest::Cancel, UserRequest::Cancel, UserRequest::Delete]);
        let longest_ms = self.pick(&[300, 5_000, 20_000]);
        let at_ms = submitted_ms + self.rng.random_range(10..longest_ms);
        self.add(at_ms, Action::User { job: job.name.clone(), request });
        if request != UserRequest::Delete && self.chance(60) {
            let at_ms = at_ms + self.rng.random_range(500..20_000);
            self.add(at_ms, Action::User { job: job.name.clone(), request: UserRequest::Retry });
        }
    }

    /// Faults of the control plane and of nodes may overlap, but each node has at most one.
    fn faults(&mut self, until_ms: u64) {
        let mut healthy_nodes = Vec::from_iter(0..self.plan.node_cpus.len());
        for _ in 0..self.rng.random_range(1..=3) {
            let (fault, duration_ms) = match self.rng.random_range(0..10) {
                0..3 => (self.slow_traffic(), 15_000),
                3 => (Fault::LostResponses, 15_000),
                4 | 5 => (Fault::LeaderHandover, 0),
                6 => (Fault::LeaderCrash, 0),
                _ => {
                    let Some(index) = healthy_nodes.pop() else { continue };
                    let (kind, duration_ms) = self.pick(&[
                        (NodeFault::Drain, 20_000),
                        (NodeFault::Drain, 20_000),
                        (NodeFault::Partition, 15_000),
                        (NodeFault::Partition, 120_000),
                        (NodeFault::AgentRestart, 3_000),
                        (NodeFault::Replacement, 90_000),
                        (NodeFault::Refusal, 8_000),
                    ]);
                    (Fault::Node { index, kind }, duration_ms)
                }
            };
            let at_ms = self.rng.random_range(0..until_ms);
            self.add(at_ms, Action::Fault { fault, duration_ms });
        }
    }

    /// Most Jobs have ended before a lost node is noticed. This keeps some running until then, and lets the later ones arrive then.
    fn work_through_outage(&mut self) {
        let is_outage = |step: &&Step| matches!(step.action, Action::Fault { fault: Fault::Node { .. }, duration_ms } if duration_ms > NODE_GRACE_MS);
        let Some(outage_ms) = self.plan.steps.iter().find(is_outage).map(|step| step.at_ms) else { return };
        let mut steps = std::mem::take(&mut self.plan.steps);
        for step in &mut steps {
            match &mut step.action {
                Action::Fault { .. } => {}
                _ if step.at_ms > outage_ms => step.at_ms += NODE_GRACE_MS,
                Action::Submit(job) if job.completions < STREAM_TASKS && self.chance(50) => job.run_ms = LONGEST_RUN_MS,
                _ => {}
            }
        }
        self.plan.steps = steps;
    }

    /// Adds flavors, users and the settings of queues that only some checkers can judge.
    fn policies(&mut self) {
        self.plan.has_flavors = self.chance(60);
        for index in 0..self.plan.queues.len() {
            let policies = POLICIES.into_iter().filter(|(_, percent)| self.chance(*percent)).map(|(policy, _)| policy);
            self.plan.queues[index].policies = policies.collect();
        }
        for step in &mut self.plan.steps {
            if let Action::Submit(job) = &mut step.action {
                job.user = self.rng.random_range(0..USERS.len());
            }
        }
    }

    /// Lets some Jobs store checkpoints.
    fn checkpoints(&mut self) {
        let mut steps = std::mem::take(&mut self.plan.steps);
        for step in &mut steps {
            if let Action::Submit(job) = &mut step.action
                && job.completions < STREAM_TASKS
                && self.chance(if job.has(Feature::Gang) { 80 } else { 40 })
            {
                job.features.extend([Feature::Checkpoint, Feature::Storing]);
                let drawn = STORING_FEATURES.into_iter().filter(|(_, percent)| self.chance(*percent));
                job.features.extend(drawn.map(|(feature, _)| feature));
                job.features.retain(|feature| *feature != Feature::Slices || job.run_ms <= QUEUE_RUN_SECONDS * 1000);
            }
        }
        self.plan.steps = steps;
    }

    fn torn_checkpoints(&mut self) {
        for step in &mut self.plan.steps {
            if let Action::Submit(job) = &mut step.action
                && job.has(Feature::Storing)
                && self.rng.random_ratio(TORN_FEATURE.1, 100)
            {
                job.features.insert(TORN_FEATURE.0);
            }
        }
    }

    /// Lets some Jobs hang, or run out of memory.
    fn recoveries(&mut self) {
        let mut steps = std::mem::take(&mut self.plan.steps);
        for step in &mut steps {
            if let Action::Submit(job) = &mut step.action
                && job.completions < STREAM_TASKS
            {
                let drawn = RECOVERY_FEATURES.into_iter().filter(|(_, percent)| self.chance(*percent));
                job.features.extend(drawn.map(|(feature, _)| feature));
            }
        }
        self.plan.steps = steps;
    }

    fn slow_traffic(&mut self) -> Fault {
        let traffic = self.pick(&[Traffic::JobWatch, Traffic::PodWatch, Traffic::ResourceQuotaWatch, Traffic::Writes]);
        let is_scheduler = matches!(traffic, Traffic::PodWatch | Traffic::Writes) && self.chance(50);
        Fault::Slow { is_scheduler, traffic, delay_ms: self.pick(&[700, 2_000, 6_000]) }
    }
}
