//! The nodes that hold up a Job's Pods: those that do not exist or are unreachable.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use api::condition;
use api::meta::Object;
use api::proto::batch_v1::Job;
use api::proto::coordination_v1::Lease;
use api::proto::core_v1::{Node, NodeCondition};
use api::why::node::TroubledNodes;
use api::why::reason;
use client::{Informer, WorkQueue};
use parking_lot::Mutex;

use super::alternatives::Alternatives;
use super::decide::rendezvous::{self, Outdated};
use super::decide::{Heartbeat, NodeProblems};
use super::renewals::Renewals;
use crate::cache::informers::{Informers, NODE, NODE_LEASES};
use crate::cache::pod_view::PodView;

/// The reason of the condition `Unhealthy` while nothing is known yet.
const FIRST_CHECK: &str = "HealthCheckPending";

/// By node.
type Heartbeats = Arc<Mutex<HashMap<String, Renewals>>>;

pub(super) struct Nodes {
    alternatives: Alternatives,
    heartbeats: Heartbeats,
    informer: Informer<Node>,
    troubled: Arc<Mutex<TroubledNodes>>,
}

impl Nodes {
    /// Queues the Jobs that have Pods on a node when it appears, disappears or changes its reachability.
    pub(super) fn follow(informers: &Informers, queue: &WorkQueue) -> Nodes {
        let troubled = Arc::new(Mutex::new(TroubledNodes::default()));
        let (counts, pods, queue) = (troubled.clone(), informers.pods.clone(), queue.clone());
        informers.nodes.on_change(move |delta| {
            let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
            let requeue = |node: &str| {
                pods.visit_index(NODE, node, |pod| {
                    pod.job_key().filter(|_| !pod.is_terminal()).into_iter().for_each(|key| queue.add(key));
                });
            };
            // The Jobs with unscheduled Pods quote a node's message.
            if counts.lock().update(old, new) {
                requeue("");
            }
            if problem(old) != problem(new) {
                requeue(&delta.key);
            }
        });
        Nodes {
            alternatives: Alternatives::new(informers),
            informer: informers.nodes.clone(),
            troubled,
            heartbeats: follow_leases(&informers.leases),
        }
    }

    /// See [`super::Snapshot::unhealthy_nodes`].
    pub(super) fn unhealthy(&self, pods: &[Arc<PodView>]) -> BTreeMap<String, NodeCondition> {
        if pods.iter().all(|pod| pod.failure.is_none()) {
            return BTreeMap::new();
        }
        let names: HashSet<&String> = pods.iter().map(|pod| &pod.node).collect();
        let problem = |name: &String| {
            let node = self.informer.get_key(name)?;
            let problem = api::node_health::problem(&node).filter(|problem| problem.reason != FIRST_CHECK)?;
            Some((name.clone(), problem.clone()))
        };
        names.into_iter().filter_map(problem).collect()
    }

    pub(super) fn problems(&self, job: &Job, pods: &[Arc<PodView>]) -> NodeProblems {
        let bound = pods.iter().filter(|pod| !pod.node.is_empty() && (!pod.is_terminal() || pod.interrupted));
        let names: HashSet<&str> = bound.map(|pod| pod.node.as_str()).collect();
        let of = |name: &str| problem(self.informer.get_key(name).as_deref()).map(|reason| (name.to_owned(), reason));
        let is_needed = api::job_demand::deadline(job).is_some() || pods.iter().any(|pod| pod.gang_min_count > 0);
        let heartbeat = |name: &&str| self.heartbeats.lock().get(*name).map(|it| ((*name).to_owned(), it.vouching));
        let heartbeats = names.iter().filter(|_| is_needed).filter_map(heartbeat).collect();
        let has_check =
            |name: &&&str| is_needed && self.informer.get_key(name).is_some_and(|node| has_health_check(&node));
        let checked = names.iter().filter(has_check).map(|name| (*name).to_owned()).collect();
        let reasons = names.into_iter().filter_map(of).collect();
        let mut troubled = self.troubled.lock().clone();
        let lack = self.alternatives.lack(job, pods);
        if lack.is_some() || pods.iter().any(|pod| pod.node.is_empty()) {
            troubled.retain(|name| self.informer.get_key(name).is_some_and(|node| api::why::node::selects(job, &node)));
        }
        let alternatives = self.alternatives.of(job, pods);
        NodeProblems { alternatives, reasons, heartbeats, checked, troubled, lack }
    }

    /// What keeps the next attempt of a gang from having a rendezvous.
    pub(super) fn outdated(&self, job: &Job, pods: &[Arc<PodView>], cluster_version: u32) -> Option<Outdated> {
        if !job.spec.as_ref().is_some_and(api::rendezvous::is_requested) || rendezvous::peer(pods).is_some() {
            return None;
        }
        if cluster_version < api::rendezvous::SINCE {
            return Some(Outdated::Servers);
        }
        self.alternatives.node_without(api::node_features::RENDEZVOUS, job).map(Outdated::Agent)
    }
}

fn follow_leases(leases: &Informer<Lease>) -> Heartbeats {
    let heartbeats = Heartbeats::default();
    let all = heartbeats.clone();
    leases.on_change(move |delta| {
        let lease = delta.new.as_ref().or(delta.old.as_ref()).filter(|lease| lease.namespace() == NODE_LEASES);
        let (Some(lease), mut all) = (lease, all.lock()) else { return };
        let renewed =
            |lease: &Option<Arc<Lease>>| api::time::from_micro_time(&lease.as_ref()?.spec.as_ref()?.renew_time?);
        let Some(at) = renewed(&delta.new) else {
            all.remove(lease.name());
            return;
        };
        let new = Heartbeat { revision: lease.resource_version().parse().unwrap_or(0), seen: chrono::Utc::now() };
        let renewals = all.entry(lease.name().to_owned()).or_default();
        if let Some(before) = renewed(&delta.old) {
            renewals.record(new, (at - before).abs());
        }
    });
    heartbeats
}

fn has_health_check(node: &Node) -> bool {
    node.status.iter().any(|status| condition::find(&status.conditions, api::node_health::UNHEALTHY).is_some())
}

fn problem(node: Option<&Node>) -> Option<&'static str> {
    let Some(node) = node else { return Some(reason::NODE_NOT_FOUND) };
    let ready = condition::find(&node.status.as_ref()?.conditions, "Ready")?;
    (ready.status == "Unknown").then_some(reason::NODE_UNREACHABLE)
}
