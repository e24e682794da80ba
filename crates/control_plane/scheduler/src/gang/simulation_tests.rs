//! Seeded random workloads with failed writes, deleted Pods, lost nodes and leader changes. `RAFTSMAN_GANG_SEEDS` sets the
//! number of runs.

use std::collections::{BTreeMap, HashMap};

use api::meta::Object;
use api::proto::core_v1::Pod;
use client::commit::GROUP_OPS_ETCD;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use crate::tests::queues::lab::{Fault, Lab, host, member, node_of, nomination, task};

const NODES: [&str; 4] = ["a1", "a2", "b1", "b2"];
const CPUS: usize = 32;
/// Arrivals and faults end after this many seconds.
const TURMOIL: usize = 60;
/// A gang that is partly started or partly preempted must be whole or gone within this time.
const PARTIAL_MAX: usize = 90;

struct Random(TestRng);

impl Random {
    fn new(seed: u64) -> Self {
        Self(TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)))
    }

    fn below(&mut self, limit: usize) -> usize {
        self.0.next_u32() as usize % limit
    }
}

/// Like an MPI Job: it makes progress only while all its Pods run. Its controller replaces a lost Pod, and starts over when
/// the scheduler has deleted all Pods. It does not help with deleting them.
#[derive(Debug, Default)]
struct Job {
    name: String,
    size: usize,
    cpus: usize,
    priority: i32,
    is_in_one_rack: bool,
    arrival: usize,
    remaining: usize,
    created: usize,
    /// Of the present Pods: whether some have been bound, whether all have, and whether some were victims.
    has_begun: bool,
    has_started: bool,
    is_preempted: bool,
    partial_for: usize,
}

impl Job {
    /// It fits the empty cluster.
    fn random(index: usize, random: &mut Random) -> Self {
        let cpus = [1, 8, 16, 32][random.below(4)];
        let is_in_one_rack = cpus > 1 && random.below(3) == 0;
        let most = NODES.len() * CPUS / cpus / if is_in_one_rack { 2 } else { 1 };
        // Those with one CPU exceed a group.
        let least = if cpus == 1 { GROUP_OPS_ETCD + 1 } else { 1 };
        let (size, priority) = (least + random.below(most - least + 1), [0, 0, 5, 10][random.below(4)]);
        let (arrival, remaining) = (random.below(TURMOIL / 2), 1 + random.below(15));
        Self { name: format!("j{index}-"), size, cpus, priority, is_in_one_rack, arrival, remaining, ..Self::default() }
    }

    fn new_pod(&mut self) -> Pod {
        self.created += 1;
        let mut pod = task(&format!("{}{}", self.name, self.created), self.cpus, self.priority);
        pod.spec.as_mut().unwrap().termination_grace_period_seconds = Some(self.arrival as i64 % 4);
        if self.size == 1 {
            return pod;
        }
        pod = member(&self.name, self.size, pod);
        if self.is_in_one_rack {
            pod.spec.as_mut().unwrap().gang.as_mut().unwrap().topology_key = "rack".into();
        }
        pod
    }

    fn step(&mut self, lab: &mut Lab) {
        let running = lab.nodes_of(&self.name);
        assert!(!self.is_in_one_rack || running.iter().all(|node| node[..1] == running[0][..1]), "{self:?}");
        let running = running.len();
        self.has_started |= running == self.size;
        let is_partial = running > 0 && (self.is_preempted || !self.has_started);
        self.partial_for = if is_partial { self.partial_for + 1 } else { 0 };
        assert!(self.partial_for < PARTIAL_MAX, "only {running} Pods run: {self:?}");
        self.remaining -= usize::from(running == self.size);
        if self.remaining == 0 {
            let names: Vec<String> = lab.pods(&self.name).map(|pod| pod.name().to_owned()).collect();
            return names.iter().for_each(|name| lab.store.remove(name));
        }
        if lab.pods(&self.name).all(|pod| node_of(pod).is_empty()) {
            (self.has_begun, self.has_started, self.is_preempted) = (false, false, false);
        }
        if !self.is_preempted {
            let pods: Vec<Pod> = (lab.pods(&self.name).count()..self.size).map(|_| self.new_pod()).collect();
            lab.create_all(pods);
        }
    }
}

struct Run {
    lab: Lab,
    jobs: BTreeMap<String, Job>,
    random: Random,
    clock: usize,
    victims: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        println!("seed {seed}");
        let mut random = Random::new(seed);
        let jobs = (0..6).map(|index| Job::random(index, &mut random)).map(|job| (job.name.clone(), job)).collect();
        let mut lab = Lab::of(NODES.map(|name| host(name, CPUS)).into());
        (lab.store.max_ops, lab.watch_batch) = (GROUP_OPS_ETCD, [3, 50, usize::MAX][random.below(3)]);
        let mut faults = Random::new(!seed);
        lab.store.faults = Box::new(move |writes| {
            let all = [Fault::RequestLost, Fault::ResponseLost, Fault::Rejected(0), Fault::LeaderDies];
            all.get(faults.below(if writes.len() > 1 { 16 } else { 200 })).copied().unwrap_or(Fault::None)
        });
        Self { lab, jobs, random, clock: 0, victims: 0 }
    }

    fn step(&mut self) {
        if self.clock < TURMOIL {
            self.disturb();
        } else if self.clock == TURMOIL {
            self.lab.store.faults = Box::new(|_| Fault::None);
            NODES.iter().for_each(|node| self.lab.set_unreachable(node, false));
        }
        self.lab.tick(1);
        self.clock += 1;
        self.check_writes();
        let mut used: HashMap<&str, usize> = HashMap::new();
        for pod in self.lab.store.pods.values().filter(|pod| !node_of(pod).is_empty()) {
            *used.entry(node_of(pod)).or_default() += self.jobs[&pod.name()[..3]].cpus;
        }
        assert!(used.values().all(|cpus| *cpus <= CPUS), "a node is overcommitted: {used:?}");
        for job in self.jobs.values_mut().filter(|job| job.arrival < self.clock && job.remaining > 0) {
            job.step(&mut self.lab);
        }
    }

    fn disturb(&mut self) {
        let node = NODES[self.random.below(NODES.len())];
        let names: Vec<String> = self.lab.store.pods.keys().cloned().collect();
        match self.random.below(30) {
            0 => self.lab.change_leader(),
            1 => self.lab.set_unreachable(node, true),
            2..=9 => self.lab.set_unreachable(node, false),
            10..=12 if !names.is_empty() => self.lab.store.remove(&names[self.random.below(names.len())]),
            _ => {}
        }
    }

    fn check_writes(&mut self) {
        for group in std::mem::take(&mut self.lab.store.binds) {
            let job = self.jobs.get_mut(&group[0].name()[..3]).unwrap();
            if job.size > 1 && !job.has_begun {
                let is_reserved = job.size > GROUP_OPS_ETCD && group.iter().all(|pod| !nomination(pod).is_empty());
                assert!(group.len() == job.size || is_reserved, "{} Pods were bound first: {job:?}", group.len());
            }
            job.has_begun = true;
            job.has_started |= group.len() == job.size;
        }
        let highest = self.jobs.values().map(|job| job.priority).max();
        for name in std::mem::take(&mut self.lab.store.deletions).into_iter().flatten() {
            let job = self.jobs.get_mut(&name[..3]).unwrap();
            assert!(
                Some(job.priority) < highest || !job.has_started || job.is_preempted,
                "{name} is a victim: {job:?}"
            );
            job.is_preempted = true;
            self.victims += 1;
        }
    }
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("RAFTSMAN_GANG_SEEDS").map_or(4, |count| count.parse().unwrap())
}

#[test]
fn no_gang_partly_starts_and_every_gang_that_fits_the_cluster_finishes() {
    let (mut victims, mut leader_changes) = (0, 0);
    for seed in seeds() {
        let mut run = Run::new(seed);
        while run.jobs.values().any(|job| job.remaining > 0) {
            run.step();
            assert!(run.clock < 1500, "not all Jobs have finished: {:#?}", run.jobs);
        }
        victims += run.victims;
        leader_changes += run.lab.leader_changes;
    }
    assert!(victims > 0 && leader_changes > 0, "the runs are too tame");
}

#[test]
fn preemption_ends_although_no_job_does() {
    for seed in seeds() {
        let mut run = Run::new(seed + 1_000_000);
        run.jobs.values_mut().for_each(|job| job.remaining = usize::MAX);
        (0..TURMOIL + 100).for_each(|_| run.step());
        let before = run.victims;
        (0..60).for_each(|_| run.step());
        assert_eq!(run.victims, before, "{:#?}", run.jobs);
        let highest = run.jobs.values().map(|job| job.priority).max();
        let runs = |job: &Job| Some(job.priority) == highest && run.lab.nodes_of(&job.name).len() == job.size;
        assert!(run.jobs.values().any(runs), "no Job of the highest priority runs: {:#?}", run.jobs);
    }
}
