//! What the Pods of each node request, and whether one more fits.
//!
//! The watch records Pods in the API's order, so a Pod that the scheduler no longer counts is `Leaving` before its successor
//! arrives. A Pod that does not fit waits, unless these alone leave it no room:
//!
//! | The Pod was placed by | It is rejected for |
//! |---|---|
//! | The built-in scheduler | `Scheduled` Pods, which means that the node has shrunk |
//! | `nodeName` or another scheduler | `Scheduled`, `Expected` and `Direct` Pods |

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use api::meta::Object;
use api::quantity::Quantity;
use api::resources::{parse_amounts, pod_requests};
use parking_lot::Mutex;
use proto::core_v1::{ContainerStatus, Pod};
use proto::resource;

use crate::types::{Capacity, container_statuses, spec};

/// The reason of the containers of a Pod that waits for room on its node.
pub const WAITING: &str = api::why::reason::WAITING_FOR_RESOURCES;

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// Placed by the scheduler, and not admitted yet.
    Expected,
    /// Placed in another way, and not admitted yet.
    Unexpected,
    Scheduled,
    Direct,
    /// Admitted, but deleted or terminal. Its containers may still run.
    Leaving,
}

#[derive(Debug, PartialEq)]
pub enum Verdict {
    Admit,
    /// The node's Pods are not all known.
    Unknown,
    Wait {
        resource: String,
    },
    Reject {
        reason: String,
        message: String,
    },
}

struct Entry {
    node: String,
    stage: Stage,
    requests: Box<[(Cow<'static, str>, i64)]>,
}

#[derive(Default)]
struct Account {
    allocatable: Option<i64>,
    /// By [`Stage`].
    requested: [i128; 5],
}

#[derive(Default)]
struct State {
    is_listed: bool,
    /// By UID.
    pods: HashMap<String, Entry>,
    /// By node and resource.
    accounts: HashMap<String, BTreeMap<Cow<'static, str>, Account>>,
}

#[derive(Default)]
pub struct Allocation(Mutex<State>);

/// Whether the built-in scheduler placed the Pod. Only a binding sets the condition.
pub fn is_scheduled(pod: &Pod) -> bool {
    matches!(spec(pod).scheduler_name.as_str(), "" | "default-scheduler")
        && pod.status.as_ref().is_some_and(|status| api::condition::is_true(&status.conditions, "PodScheduled"))
}

fn amount((name, quantity): (String, Quantity)) -> (Cow<'static, str>, i64) {
    let amount = if name == "cpu" { quantity.millis() } else { quantity.value() };
    (name.into(), amount)
}

impl Allocation {
    pub fn new(nodes: &[String], allocatable: Capacity) -> Allocation {
        let allocation = Allocation::default();
        nodes.iter().for_each(|node| allocation.set_allocatable(node, &allocatable.quantities()));
        allocation
    }

    pub fn set_allocatable(&self, node: &str, allocatable: &BTreeMap<String, resource::Quantity>) {
        let mut state = self.0.lock();
        let accounts = state.accounts.entry(node.to_owned()).or_default();
        accounts.values_mut().for_each(|account| account.allocatable = None);
        for (name, amount) in parse_amounts(allocatable).into_iter().map(amount) {
            accounts.entry(name).or_default().allocatable = Some(amount);
        }
    }

    pub fn set_listed(&self, is_listed: bool) {
        self.0.lock().is_listed = is_listed;
    }

    /// Records a Pod that gets a worker. One that an earlier agent has admitted stays admitted.
    pub fn add(&self, pod: &Pod) {
        let Some(status) = pod.status.as_ref().filter(|_| api::pod_phase::holds_resources(pod)) else { return };
        let waits = |it: &ContainerStatus| it.state.iter().flat_map(|it| &it.waiting).any(|it| it.reason == WAITING);
        let is_admitted = status.start_time.is_some() && !container_statuses(status).any(waits);
        let stage = match (is_admitted, is_scheduled(pod)) {
            _ if pod.is_deleting() => Stage::Leaving,
            (true, true) => Stage::Scheduled,
            (true, false) => Stage::Direct,
            (false, true) => Stage::Expected,
            (false, false) => Stage::Unexpected,
        };
        let requests = pod_requests(spec(pod)).into_iter().map(amount).filter(|(_, amount)| *amount > 0);
        let requests = [("pods".into(), 1)].into_iter().chain(requests).collect();
        let mut state = self.0.lock();
        if !state.pods.contains_key(pod.uid()) {
            state.insert(pod.uid().to_owned(), Entry { node: spec(pod).node_name.clone(), stage, requests });
        }
    }

    /// Admits the Pod if it fits.
    pub fn claim(&self, uid: &str) -> Verdict {
        let mut state = self.0.lock();
        let verdict = state.pods.get(uid).map_or(Verdict::Admit, |entry| state.judge(entry));
        if verdict == Verdict::Admit {
            state.admit(uid);
        }
        verdict
    }

    /// Admits a Pod whose containers have already started.
    pub fn adopt(&self, uid: &str) {
        self.0.lock().admit(uid);
    }

    /// The Pod is deleted or terminal.
    pub fn leave(&self, uid: &str) {
        self.0.lock().change(uid, |it| (!matches!(it, Stage::Expected | Stage::Unexpected)).then_some(Stage::Leaving));
    }

    /// None of the Pod's containers runs or will run.
    pub fn release(&self, uid: &str) {
        self.0.lock().change(uid, |_| None);
    }
}

impl State {
    fn judge(&self, entry: &Entry) -> Verdict {
        let rivals: &[Stage] = match entry.stage {
            Stage::Expected => &[Stage::Scheduled],
            Stage::Unexpected if !self.is_listed => return Verdict::Unknown,
            Stage::Unexpected => &[Stage::Scheduled, Stage::Expected, Stage::Direct],
            _ => return Verdict::Admit,
        };
        let mut verdict = Verdict::Admit;
        for (name, requested) in &entry.requests {
            let Some(account) = self.accounts.get(&entry.node).and_then(|accounts| accounts.get(name)) else {
                continue;
            };
            // The scheduler saw the resource. After a restart, the agent may not have found its devices yet.
            let Some(capacity) = account.allocatable.or((entry.stage == Stage::Unexpected).then_some(0)) else {
                continue;
            };
            let sum = |stages: &[Stage]| stages.iter().map(|stage| account.requested[*stage as usize]).sum::<i128>();
            let (used, room) = (sum(rivals), i128::from(capacity) - i128::from(*requested));
            if used > room {
                let message = format!(
                    "Pod was rejected: Node didn't have enough resource: {name}, requested: {requested}, used: {used}, \
                     capacity: {capacity}"
                );
                return if self.is_listed {
                    Verdict::Reject { reason: format!("OutOf{name}"), message }
                } else {
                    Verdict::Unknown
                };
            }
            if sum(&[Stage::Scheduled, Stage::Direct, Stage::Leaving]) > room {
                verdict = Verdict::Wait { resource: name.to_string() };
            }
        }
        verdict
    }

    fn admit(&mut self, uid: &str) {
        self.change(uid, |stage| match stage {
            Stage::Expected => Some(Stage::Scheduled),
            Stage::Unexpected => Some(Stage::Direct),
            admitted => Some(admitted),
        });
    }

    /// Moves a Pod to its next stage, or forgets it if there is none.
    fn change(&mut self, uid: &str, next: impl FnOnce(Stage) -> Option<Stage>) {
        let Some((uid, entry)) = self.pods.remove_entry(uid) else { return };
        self.count(&entry, -1);
        if let Some(stage) = next(entry.stage) {
            self.insert(uid, Entry { stage, ..entry });
        }
    }

    fn insert(&mut self, uid: String, entry: Entry) {
        self.count(&entry, 1);
        self.pods.insert(uid, entry);
    }

    fn count(&mut self, entry: &Entry, sign: i128) {
        let Some(accounts) = self.accounts.get_mut(&entry.node) else { return };
        for (name, amount) in &entry.requests {
            accounts.entry(name.clone()).or_default().requested[entry.stage as usize] += sign * i128::from(*amount);
        }
        // Users choose the names.
        accounts.retain(|_, account| account.allocatable.is_some() || account.requested != [0; 5]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// 64 CPUs, and room for three Pods.
    fn node() -> Allocation {
        let node = Allocation::new(&["n".to_owned()], Capacity::simulated(3));
        node.set_listed(true);
        node
    }

    fn add(node: &Allocation, uid: &str, cpu: u32, status: Value) {
        let spec = json!({"nodeName": "n", "containers": [{"resources": {"requests": {"cpu": cpu.to_string()}}}]});
        let pod = json!({"metadata": {"uid": uid}, "spec": spec, "status": status});
        node.add(&proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value);
    }

    fn claim(node: &Allocation, uid: &str, cpu: u32, status: Value) -> String {
        add(node, uid, cpu, status);
        match node.claim(uid) {
            Verdict::Reject { reason, .. } => reason,
            Verdict::Wait { resource } => format!("Wait for {resource}"),
            other => format!("{other:?}"),
        }
    }

    fn bound() -> Value {
        json!({"conditions": [{"type": "PodScheduled", "status": "True"}]})
    }

    #[test]
    fn a_scheduled_pod_waits_for_a_predecessor_and_for_a_pod_that_slipped_in() {
        let node = node();
        assert_eq!(claim(&node, "direct", 1, json!({})), "Admit");
        assert_eq!(claim(&node, "first", 64, bound()), "Wait for cpu");
        assert_eq!(claim(&node, "late", 1, json!({})), "OutOfcpu", "it must not overtake");
        node.release("direct");
        assert_eq!(node.claim("first"), Verdict::Admit);
        node.leave("first");
        assert_eq!(claim(&node, "second", 64, bound()), "Wait for cpu");
        node.release("first");
        assert_eq!(node.claim("second"), Verdict::Admit);
        node.set_listed(false);
        assert_eq!(claim(&node, "third", 1, bound()), "Unknown", "the second may have been deleted");
        node.set_listed(true);
        assert_eq!(claim(&node, "third", 1, bound()), "OutOfcpu");
    }

    #[test]
    fn started_pods_stay_on_a_node_that_has_shrunk() {
        let node = node();
        let mut started = json!({"startTime": "2026-01-01T00:00:00Z"});
        assert_eq!(claim(&node, "reported", 100, started.clone()), "Admit");
        add(&node, "unreported", 100, bound());
        node.adopt("unreported");
        assert_eq!(node.claim("unreported"), Verdict::Admit);
        started["containerStatuses"] = json!([{"state": {"waiting": {"reason": WAITING}}}]);
        assert_eq!(claim(&node, "waiting", 1, started), "OutOfcpu");
        assert_eq!(claim(&node, "without requests", 0, json!({})), "Admit");
        assert_eq!(claim(&node, "fourth", 0, json!({})), "OutOfpods");
    }
}
