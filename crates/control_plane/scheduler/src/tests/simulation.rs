//! Runs a scheduler against simulated Pods in steps of one second. Every write succeeds at once.

use std::collections::BTreeMap;

use api::meta::Object;
use api::proto::core_v1::{Node, Pod, PodCondition};
use chrono::{DateTime, TimeDelta, Utc};

use crate::pass::Refusal;
use crate::settings::Settings;
use crate::testing::{World, now, on};

/// The run time of a Pod that never ends by itself.
pub const FOREVER: i64 = i64::MAX / 2;

pub struct Simulation {
    pub world: World,
    /// Seconds since the start.
    pub clock: i64,
    /// When and where each Pod has started.
    pub starts: BTreeMap<String, (i64, String)>,
    pub yields: usize,
    settings: Settings,
    nodes: Vec<Node>,
    /// The Pods that have not ended, with their run times.
    pods: BTreeMap<String, (Pod, i64)>,
}

impl Simulation {
    pub fn new(settings: Settings, nodes: &[Node]) -> Self {
        let (world, starts, pods) = (World::new(settings, nodes, Vec::new()), BTreeMap::new(), BTreeMap::new());
        Self { world, clock: 0, starts, yields: 0, settings, nodes: nodes.to_vec(), pods }
    }

    pub fn time(&self) -> DateTime<Utc> {
        now() + TimeDelta::seconds(self.clock)
    }

    /// Creates a Pod that runs for so many seconds.
    pub fn submit(&mut self, mut pod: Pod, seconds: i64) {
        pod.metadata.as_mut().unwrap().creation_timestamp = Some(api::time::to_time(self.time()));
        self.pods.insert(pod.name().to_owned(), (pod.clone(), seconds));
        let node = pod.spec.as_ref().unwrap().node_name.clone();
        if node.is_empty() { self.store(pod) } else { self.start(pod, &node) }
    }

    pub fn end(&mut self, name: &str) {
        self.pods.remove(name);
        self.world.pod_gone(name);
    }

    pub fn run(&mut self, seconds: i64) {
        (0..seconds).for_each(|_| self.step());
    }

    /// Schedules until there is nothing left to write.
    pub fn settle(&mut self) {
        loop {
            let time = self.time();
            let pass = self.world.pass(time);
            self.yields += pass.yields;
            if pass.is_empty() {
                break;
            }
            for placement in pass.placements.iter().chain(pass.gangs.iter().flatten()) {
                self.start(placement.pod.decode(), &placement.node);
            }
            pass.refusals.iter().for_each(|refusal| self.report(refusal));
        }
        for (_, node, offer) in self.world.cluster.offers() {
            assert!(
                node.load.requested.fits(&offer.allocatable, &Default::default()),
                "{} is overcommitted",
                node.name
            );
        }
    }

    /// Schedules, and then lets one second elapse.
    pub fn step(&mut self) {
        self.settle();
        self.clock += 1;
        let has_ended =
            |name: &String, seconds| self.starts.get(name).is_some_and(|(at, _)| at + seconds <= self.clock);
        let ended = self.pods.iter().filter(|(name, (_, seconds))| has_ended(name, *seconds));
        ended.map(|(name, _)| name.clone()).collect::<Vec<_>>().iter().for_each(|name| self.end(name));
    }

    /// A new scheduler takes over. It knows only what is stored.
    pub fn change_leader(&mut self) {
        self.world = World::new(self.settings, &self.nodes, self.pods.values().map(|(pod, _)| pod.clone()).collect());
        self.world.take_over();
    }

    pub fn has_started(&self, name: &str) -> bool {
        self.starts.contains_key(name)
    }

    /// The stored `status.nominatedNodeName`.
    pub fn nominated(&self, name: &str) -> &str {
        self.pods[name].0.status.as_ref().map_or("", |status| &status.nominated_node_name)
    }

    /// The stored `PodScheduled` message.
    pub fn message(&self, name: &str) -> &str {
        self.pods[name].0.status.as_ref().map_or("", |status| &status.conditions[0].message)
    }

    fn start(&mut self, mut pod: Pod, node: &str) {
        let earlier = self.starts.insert(pod.name().to_owned(), (self.clock, node.to_owned()));
        assert_eq!(earlier, None, "{} is bound twice", pod.name());
        pod.status.insert(Default::default()).start_time = Some(api::time::to_time(self.time()));
        self.store(on(node, pod));
    }

    fn report(&mut self, refusal: &Refusal) {
        let mut pod = refusal.pod.decode();
        let status = pod.status.get_or_insert_default();
        status.nominated_node_name = refusal.nominated_node.clone();
        status.conditions = vec![PodCondition {
            r#type: "PodScheduled".into(),
            status: "False".into(),
            reason: "Unschedulable".into(),
            message: crate::testing::checked_message(refusal).to_owned(),
            causes: refusal.message.stored(),
            ..Default::default()
        }];
        self.store(pod);
    }

    fn store(&mut self, pod: Pod) {
        let time = self.time();
        self.pods.get_mut(pod.name()).unwrap().0 = pod.clone();
        self.world.see_at(pod, time);
    }
}
