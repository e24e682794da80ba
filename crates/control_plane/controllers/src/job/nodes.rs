//! The nodes that hold up a Job's Pods: those that do not exist or are unreachable.

use std::collections::HashSet;
use std::sync::Arc;

use api::condition;
use api::proto::core_v1::Node;
use api::why::node::TroubledNodes;
use api::why::reason;
use client::{Informer, WorkQueue};
use parking_lot::Mutex;

use super::decide::NodeProblems;
use crate::cache::informers::{Informers, NODE};
use crate::cache::pod_view::PodView;

pub(super) struct Nodes {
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
        Nodes { informer: informers.nodes.clone(), troubled }
    }

    pub(super) fn problems(&self, pods: &[Arc<PodView>]) -> NodeProblems {
        let bound = pods.iter().filter(|pod| !pod.node.is_empty() && !pod.is_terminal());
        let names: HashSet<&str> = bound.map(|pod| pod.node.as_str()).collect();
        let of = |name: &str| problem(self.informer.get_key(name).as_deref()).map(|reason| (name.to_owned(), reason));
        let reasons = names.into_iter().filter_map(of).collect();
        NodeProblems { reasons, troubled: self.troubled.lock().clone() }
    }
}

fn problem(node: Option<&Node>) -> Option<&'static str> {
    let Some(node) = node else { return Some(reason::NODE_NOT_FOUND) };
    let ready = condition::find(&node.status.as_ref()?.conditions, "Ready")?;
    (ready.status == "Unknown").then_some(reason::NODE_UNREACHABLE)
}
