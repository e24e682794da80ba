//! `GET /ui/rows/nodes`: nodes with the Pods that the caller may list.

use std::collections::{HashMap, HashSet};

use api::findings::Kind;
use api::findings::nodes::{Problem, problems};
use api::meta::Object;
use api::quantity::Quantity;
use api::status::StatusError;
use api::time::Instant;
use api::{condition, node_health};
use apiserver_core::storage::cache::CachedObject;
use proto::core_v1::{Node, Pod};

use super::actions::{Action, Actions};
use super::call::{Call, millis};
use super::contract::{Time, responses, words};
use super::findings::{self, Finding};
use super::pods::{PodSummary, Resources};
use super::summaries::{Entry, Summary, Table};
use super::window::Window;

const STATES: [NodeState; 3] = [NodeState::Ready, NodeState::Cordoned, NodeState::Down];
const PODS_MAX: usize = 50;

words!(
    enum NodeState {
        Ready,
        Cordoned,
        Down,
    }
);

responses!(
    /// `GET /ui/rows/nodes?state=&q=&from=&rows=`: down ones first, then cordoned ones and those with problems.
    pub(super) struct NodesWindow {
        #[serde(flatten)]
        window: Window<NodeRow, NodeState>,
        totals: NodeTotals,
        /// Errors first. Absent unless the caller may read the cluster's status.
        findings: Option<Vec<Finding>>,
    }

    /// The sums over the ready nodes that match `q`.
    struct NodeTotals {
        allocatable: Resources,
        requested: Option<Resources>,
    }

    struct NodeRow {
        name: String,
        uid: String,
        state: NodeState,
        /// Conditions that need attention, such as DiskPressure.
        problems: Vec<String>,
        /// Its health check's message, cordon, disabled devices, recent failures and the like.
        notes: Option<Vec<String>>,
        version: String,
        created: Time,
        /// When it last became ready or not ready.
        since: Option<Time>,
        allocatable: Resources,
        /// The requests of its unfinished Pods. Absent unless the caller may list Pods in every namespace.
        requested: Option<Resources>,
        /// The number of its unfinished Pods that the caller may list.
        pod_count: usize,
        /// The first 50 of them.
        pods: Vec<NodePod>,
        actions: Actions,
    }

    struct NodePod {
        ns: String,
        name: String,
        job: Option<String>,
    }
);

pub(super) struct NodeSummary {
    uid: String,
    state: NodeState,
    is_cordoned: bool,
    is_cordon_planned: bool,
    notes: Vec<String>,
    problems: Vec<String>,
    version: String,
    created: i64,
    since: Option<i64>,
    allocatable: Resources,
}

impl Summary for NodeSummary {
    type Kind = Node;

    fn of(mut node: Node, _: Instant) -> NodeSummary {
        let health = node_health::summarize(&node);
        let (mut notes, failed, finished) =
            (node_health::notes(&health), health.recently_failed, health.recently_finished);
        notes.extend((failed > 0).then(|| format!("{failed} of {finished} recent Pods failed")));
        let status = node.status.take().unwrap_or_default();
        let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable);
        let problems = problems(&health).into_iter().filter_map(badge).collect();
        let amounts = status.allocatable.iter();
        let amounts = amounts.filter_map(|(name, amount)| Some((name.clone(), Quantity::parse(&amount.string).ok()?)));
        NodeSummary {
            uid: node.uid().to_owned(),
            state: match (condition::is_true(&status.conditions, "Ready"), is_cordoned) {
                (false, _) => NodeState::Down,
                (true, true) => NodeState::Cordoned,
                (true, false) => NodeState::Ready,
            },
            is_cordoned,
            is_cordon_planned: !health.cordon_start.is_empty(),
            notes,
            problems,
            version: status.node_info.as_ref().map(|info| info.kubelet_version.clone()).unwrap_or_default(),
            created: millis(&node.meta().creation_timestamp).unwrap_or_default(),
            since: condition::find(&status.conditions, "Ready").and_then(|ready| millis(&ready.last_transition_time)),
            allocatable: Resources::of(&amounts.collect()),
        }
    }
}

fn badge(problem: Problem) -> Option<String> {
    match problem.kind {
        // The card's state shows these.
        Kind::NodeNotReady | Kind::EvictionPaused => None,
        Kind::NodeFailingPods => Some("FailingPods".to_owned()),
        kind => problem.label.or_else(|| Some(kind.name().to_owned())),
    }
}

/// The node whose resources a Pod holds. Empty for a Pod that is not scheduled or has finished.
pub(super) fn occupied_by(pod: &CachedObject) -> &str {
    if api::drain::occupies_node(pod.field("status.phase")) { pod.field("spec.nodeName") } else { "" }
}

pub(super) fn window(
    call: &Call,
    node_table: &Table<NodeSummary>,
    pod_table: &Table<PodSummary>,
) -> Result<NodesWindow, StatusError> {
    call.params.require_states(&STATES)?;
    let nodes = node_table.snapshot(call);
    let mut matching = nodes.within(&call.scope::<Node>("")?);
    matching.retain(|entry| call.params.matches(entry.object.key()));
    let ready = || matching.iter().filter(|entry| entry.summary(call).state == NodeState::Ready);
    let allocatable = ready().map(|entry| entry.summary(call).allocatable).fold(Resources::default(), Resources::plus);
    let ready: HashSet<&str> = ready().map(|entry| entry.object.name()).collect();
    let state = |entry: &&Entry<NodeSummary>| entry.summary(call).state;
    let rank = |entry: &Entry<NodeSummary>| {
        let node = entry.summary(call);
        (node.state != NodeState::Down, !node.is_cordoned && node.problems.is_empty())
    };
    let window =
        Window::of(matching, &call.params, state, |a, b| (rank(a), a.object.key()).cmp(&(rank(b), b.object.key())));

    let pods = pod_table.snapshot(call);
    let mut by_node: HashMap<&str, Vec<&Entry<PodSummary>>> =
        window.rows.iter().map(|entry| (entry.object.name(), Vec::new())).collect();
    let mut requested = Resources::default();
    for pod in pods.within(&call.scope::<Pod>("").unwrap_or_default()) {
        let node = occupied_by(&pod.object);
        if ready.contains(node) {
            requested = requested.plus(pod.summary(call).requests);
        }
        if let Some(on_node) = by_node.get_mut(node) {
            on_node.push(pod);
        }
    }
    let sees_all_pods = call.may_list::<Pod>("");
    let may_evict = sees_all_pods && call.may::<Pod>("create", "eviction", "", "");
    let row = |entry: &Entry<NodeSummary>| {
        let (name, node) = (entry.object.name(), entry.summary(call));
        let pods = &by_node[name];
        let requested =
            || pods.iter().map(|pod| pod.summary(call).requests).fold(Resources::default(), Resources::plus);
        let pod = |pod: &&Entry<PodSummary>| {
            let job = pod.summary(call).job.as_ref().map(|(name, _)| name.to_string());
            NodePod { ns: pod.object.namespace().to_owned(), name: pod.object.name().to_owned(), job }
        };
        let toggle = if node.is_cordoned { Action::Uncordon } else { Action::Cordon };
        let cancel = if node.is_cordon_planned { Action::Uncordon } else { toggle };
        let may_patch = call.may::<Node>("patch", "", "", name);
        NodeRow {
            name: name.to_owned(),
            uid: node.uid.clone(),
            state: node.state,
            problems: node.problems.clone(),
            notes: (!node.notes.is_empty()).then(|| node.notes.clone()),
            version: node.version.clone(),
            created: node.created,
            since: node.since,
            allocatable: node.allocatable,
            requested: sees_all_pods.then(requested),
            pod_count: pods.len(),
            pods: pods.iter().take(PODS_MAX).map(pod).collect(),
            actions: [(toggle, may_patch), (cancel, may_patch), (Action::Drain, may_patch && may_evict)].into(),
        }
    };
    let totals = NodeTotals { allocatable, requested: sees_all_pods.then_some(requested) };
    Ok(NodesWindow { window: window.map(row), totals, findings: findings::visible(call) })
}
