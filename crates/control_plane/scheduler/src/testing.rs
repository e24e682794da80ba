//! Builds nodes, Pods and schedulers for tests.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use api::proto::core_v1::{Container, Node, NodeSpec, NodeStatus, Pod, PodSpec, ResourceRequirements};
use api::proto::meta_v1::ObjectMeta;
use api::proto::resource::Quantity;
use chrono::{DateTime, Utc};

use crate::model::pod::{Pools, SeenPod};
use crate::scheduler::Scheduler;
use crate::settings::Settings;

pub const ROOMY: &[(&str, &str)] = &[("cpu", "4"), ("memory", "8Gi"), ("pods", "110")];

pub fn amounts(list: &[(&str, &str)]) -> BTreeMap<String, Quantity> {
    list.iter().map(|(name, amount)| ((*name).to_owned(), Quantity { string: (*amount).to_owned() })).collect()
}

pub fn node(name: &str, allocatable: &[(&str, &str)]) -> Node {
    Node {
        metadata: Some(ObjectMeta { name: name.into(), ..Default::default() }),
        spec: Some(NodeSpec::default()),
        status: Some(NodeStatus { allocatable: amounts(allocatable), ..Default::default() }),
    }
}

pub fn pod(name: &str, requests: &[(&str, &str)]) -> Pod {
    let container = Container {
        resources: Some(ResourceRequirements { requests: amounts(requests), ..Default::default() }),
        ..Default::default()
    };
    let creation_timestamp = Some(api::time::to_time(now()));
    Pod {
        metadata: Some(ObjectMeta { name: name.into(), uid: name.into(), creation_timestamp, ..Default::default() }),
        spec: Some(PodSpec { containers: vec![container], ..Default::default() }),
        status: None,
    }
}

pub fn now() -> DateTime<Utc> {
    DateTime::from_timestamp(1_800_000_000, 0).unwrap()
}

/// A scheduler, with the pools of its informer.
pub struct World {
    scheduler: Scheduler,
    pools: Pools,
}

impl World {
    pub fn new(settings: Settings, nodes: &[Node], pods: Vec<Pod>) -> Self {
        let mut world = Self { scheduler: Scheduler::new(settings), pools: Pools::default() };
        nodes.iter().for_each(|node| world.cluster.node_changed(node));
        pods.into_iter().for_each(|pod| world.see(pod));
        world
    }

    /// The watch shows this Pod.
    pub fn see(&mut self, pod: Pod) {
        self.see_at(pod, now());
    }

    pub fn see_at(&mut self, pod: Pod, now: DateTime<Utc>) {
        self.scheduler.pod_changed(Arc::new(SeenPod::of(&pod, &mut self.pools)), now);
    }
}

impl Deref for World {
    type Target = Scheduler;

    fn deref(&self) -> &Scheduler {
        &self.scheduler
    }
}

impl DerefMut for World {
    fn deref_mut(&mut self) -> &mut Scheduler {
        &mut self.scheduler
    }
}

pub fn world(nodes: &[Node], pods: Vec<Pod>) -> World {
    World::new(Settings::default(), nodes, pods)
}

/// The Pod, bound to a node.
pub fn on(node: &str, mut pod: Pod) -> Pod {
    pod.spec.as_mut().unwrap().node_name = node.into();
    pod
}

/// Runs one pass, and returns its decisions as `pod -> node` and `pod: why not`.
pub fn decide(nodes: &[Node], pods: Vec<Pod>) -> Vec<String> {
    let pass = world(nodes, pods).pass(now());
    let placed = pass.placements.iter().map(|placement| format!("{} -> {}", placement.pod.uid, placement.node));
    let refused = pass.refusals.iter().map(|refusal| format!("{}: {}", refusal.pod.uid, checked_message(refusal)));
    placed.chain(refused).collect()
}

/// The message, after checking that its typed causes are those that would be read from it if it were stored without them.
pub fn checked_message(refusal: &crate::pass::Refusal) -> &str {
    use api::cause::{CauseType, Diagnosed, Diagnosis};
    let (reason, message) = ("Unschedulable".into(), refusal.message.to_string());
    let read = api::proto::core_v1::PodCondition { reason, message, ..Default::default() }.diagnosis();
    // The text does not tell these apart.
    let alike = [CauseType::VolumeUnavailable, CauseType::ClaimUnusable];
    let types = |why: &Diagnosis| {
        let unread = [CauseType::IncompleteGang, CauseType::AgentOutdated, CauseType::TemporaryNode];
        let all = CauseType::ALL.iter().filter(|it| !unread.contains(it) && !alike.contains(it));
        (Vec::from_iter(all.filter(|it| why.has(**it))), why.has_any(&alike))
    };
    assert_eq!(types(&refusal.message), types(&read), "{read}");
    &refusal.message.message
}
