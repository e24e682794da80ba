//! The nodes to which a Job's stuck Pods could move, or on which an idle array could go on.
//!
//! This leaves out the scheduler's rules between Pods, and free room. If the scheduler then finds no other node after all, the
//! new Pod returns to the old one, and the limit on moves ends that.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use api::avoidance::LIST_MAX;
use api::cause::{CauseType, Diagnosis};
use api::meta::{self, Object};
use api::proto::batch_v1::Job;
use api::proto::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, PodSpec};
use api::{condition, job_demand, job_gang, maintenance, node_features, resources, taint, volumes};
use client::Informer;

use crate::cache::informers::Informers;
use crate::cache::pod_view::PodView;

pub(super) struct Alternatives {
    nodes: Informer<Node>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
}

impl Alternatives {
    pub(super) fn new(informers: &Informers) -> Alternatives {
        Alternatives {
            nodes: informers.nodes.clone(),
            claims: informers.claims.clone(),
            volumes: informers.volumes.clone(),
        }
    }

    /// How many Pods each could hold. There are enough for a gang, even if the Job avoids as many of them as it can.
    pub(super) fn of(&self, job: &Job, pods: &[Arc<PodView>]) -> BTreeMap<String, i64> {
        let stuck = Vec::from_iter(pods.iter().filter(|pod| pod.is_stuck_on_node()));
        let Some(first) = stuck.first() else { return BTreeMap::new() };
        let Some(spec) = unpinned_spec(job) else { return BTreeMap::new() };
        let troubled: HashSet<&str> = stuck.iter().map(|pod| pod.node.as_str()).collect();
        let bound = self.bound_volumes(first);
        let is_allowed = |node: &Arc<Node>| {
            !troubled.contains(node.name())
                && api::why::node::selects(job, node)
                && admits(node, &spec)
                && bound.iter().all(|volume| volumes::admits(volume, node))
        };
        let allowed = self.nodes.list().into_iter().filter(is_allowed);
        let capacities = allowed.map(|node| (node.name().to_owned(), capacity(&node, &spec)));
        let together = job.spec.as_ref().and_then(job_gang::min_count).and_then(|count| usize::try_from(count).ok());
        capacities.filter(|(_, pods)| *pods > 0).take(LIST_MAX + together.unwrap_or(1)).collect()
    }

    /// Why no node could take a Pod of an admitted array that has none. Its queue gives an admitted Job no reasons.
    pub(super) fn lack(&self, job: &Job, pods: &[Arc<PodView>]) -> Option<Diagnosis> {
        job_demand::held(job).filter(|admission| admission.pending > 0 && pods.iter().all(|pod| pod.is_terminal()))?;
        let spec = unpinned_spec(job)?;
        let nodes = self.nodes.list();
        let mut why = Diagnosis::from(format!("0/{} nodes can take its next Pod.", nodes.len()));
        for node in nodes.iter().filter(|node| api::why::node::selects(job, node) && capacity(node, &spec) > 0) {
            if admits(node, &spec) {
                return None;
            } else if maintenance::is_cordoned(node) {
                why = why.with(CauseType::Cordoned.counted(1));
            } else if !tolerates(node, &spec) {
                why = why.with(CauseType::UntoleratedTaint.counted(1));
            } else if node_features::is_outdated(node) {
                why = why.with(CauseType::AgentOutdated.counted(1));
            }
        }
        Some(why)
    }

    /// A node in service that lacks `feature` and suits the gang, unless those with it could hold all ranks. Taints do not count, because a queue may add tolerations.
    pub(super) fn node_without(&self, feature: &str, job: &Job) -> Option<String> {
        let spec = unpinned_spec(job)?;
        let is_suitable = |node: &Arc<Node>| {
            node.status.as_ref().is_some_and(|status| condition::is_true(&status.conditions, "Ready"))
                && !maintenance::is_cordoned(node)
                && !node_features::is_outdated(node)
                && api::why::node::selects(job, node)
                && capacity(node, &spec) > 0
        };
        let has_feature = |node: &Arc<Node>| {
            node.status.iter().flat_map(|status| &status.declared_features).any(|declared| declared == feature)
        };
        let nodes = self.nodes.list();
        let lacking = nodes.iter().find(|node| !has_feature(node) && is_suitable(node))?;
        let upgraded = nodes.iter().filter(|node| has_feature(node) && is_suitable(node));
        let room = upgraded.map(|node| capacity(node, &spec)).fold(0, i64::saturating_add);
        (room < job.spec.as_ref()?.completions.unwrap_or(1).into()).then(|| lacking.name().to_owned())
    }

    /// A replacement gets ephemeral volumes of its own.
    fn bound_volumes(&self, pod: &PodView) -> Vec<Arc<PersistentVolume>> {
        let lasting = pod.claims.iter().filter(|claim| claim.template.is_none());
        let claims = lasting.filter_map(|claim| self.claims.get_key(&meta::key_of(&pod.namespace, &claim.name)));
        claims.filter_map(|claim| self.volumes.get_key(volumes::volume_name(&claim))).collect()
    }
}

/// The spec of the Job's Pods, unless something other than the built-in scheduler places them.
fn unpinned_spec(job: &Job) -> Option<PodSpec> {
    let mut spec = job_demand::pod_spec(job)?.into_owned();
    if let Some(admission) = job.status.as_ref().and_then(|status| status.queue.as_ref()?.admission.as_ref()) {
        spec.node_selector.extend(admission.node_selector.clone());
        spec.tolerations.extend_from_slice(&admission.tolerations);
    }
    for resources in
        spec.containers.iter_mut().chain(&mut spec.init_containers).flat_map(|container| &mut container.resources)
    {
        resources.requests = resources.limits.clone().into_iter().chain(resources.requests.clone()).collect();
    }
    (spec.node_name.is_empty() && job_gang::has_default_scheduler(&spec)).then_some(spec)
}

fn tolerates(node: &Node, pod: &PodSpec) -> bool {
    node.spec.as_ref().is_none_or(|spec| taint::first_untolerated(&spec.taints, &pod.tolerations).is_none())
}

fn admits(node: &Node, pod: &PodSpec) -> bool {
    let Some(status) = &node.status else { return false };
    condition::is_true(&status.conditions, "Ready")
        && api::node_health::problem(node).is_none()
        && !maintenance::is_cordoned(node)
        && tolerates(node, pod)
        && pod.node_selector.iter().all(|(key, value)| node.meta().labels.get(key) == Some(value))
        && !node_features::is_outdated(node)
        && node_features::missing(node_features::required(pod), &status.declared_features).is_none()
}

/// How many such Pods the node could hold if it were empty.
fn capacity(node: &Node, pod: &PodSpec) -> i64 {
    let allocatable =
        node.status.as_ref().map(|status| resources::parse_amounts(&status.allocatable)).unwrap_or_default();
    let counts = resources::pod_requests(pod).into_iter().filter_map(|(resource, request)| {
        allocatable.get(&resource).map_or(0, |amount| amount.millis()).checked_div(request.millis())
    });
    counts.chain(allocatable.get("pods").map(|pods| pods.value())).min().unwrap_or(0)
}
