//! Runs the scheduler and `act` against a simulated API server that can fail, in steps of one second.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use api::meta::Object;
use api::proto::core_v1::{Node, Pod, PodCondition, PodGang, ResolvedPriorityClass, Taint};
use api::proto::meta_v1::Status;
use api::proto::raftsman_v1::object::Object as AnyObject;
use api::proto::raftsman_v1::write::Op;
use api::time::{later, to_time};
use chrono::{DateTime, Utc};
use client::commit::GROUP_OPS_MAX;
use client::{EventDraft, GroupResult, Write};
use futures::FutureExt;

use crate::testing::{World, node, now, pod, world};
use crate::writes::act::{Sink, write_pass};

/// A node whose label `host` is its name, and whose label `rack` is the first letter of it.
pub fn host(name: &str, cpus: usize) -> Node {
    let mut node = node(name, &[("cpu", &cpus.to_string()), ("memory", "1Ti"), ("pods", "1000")]);
    let labels = [("host", name), ("rack", &name[..1])].map(|(key, value)| (key.to_owned(), value.to_owned()));
    node.metadata.as_mut().unwrap().labels = labels.into();
    node
}

/// A Pod whose priority is from a class.
pub fn task(name: &str, cpus: usize, priority: i32) -> Pod {
    let mut pod = pod(name, &[("cpu", &cpus.to_string())]);
    pod.metadata.as_mut().unwrap().namespace = "ns".into();
    let spec = pod.spec.as_mut().unwrap();
    spec.priority = Some(priority);
    spec.resolved_priority_class = Some(ResolvedPriorityClass { name: "class".into(), value: priority });
    spec.termination_grace_period_seconds = Some(5);
    pod
}

/// The Pod, as a member of a gang. Its label `app` is the gang's name.
pub fn member(gang: &str, min_count: usize, mut pod: Pod) -> Pod {
    let min_count = min_count.try_into().unwrap();
    pod.metadata.as_mut().unwrap().labels.insert("app".into(), gang.into());
    pod.spec.as_mut().unwrap().gang =
        Some(PodGang { name: gang.into(), min_count, topology_key: String::new(), preempt_together: true });
    pod
}

/// The Pods `NAME-0`, `NAME-1` and so on.
pub fn gang(name: &str, size: usize, cpus: usize, priority: i32) -> Vec<Pod> {
    (0..size).map(|index| member(name, size, task(&format!("{name}-{index}"), cpus, priority))).collect()
}

pub fn node_of(pod: &Pod) -> &str {
    &pod.spec.as_ref().unwrap().node_name
}

pub fn nomination(pod: &Pod) -> &str {
    pod.status.as_ref().map_or("", |status| &status.nominated_node_name)
}

/// What happens to a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    RequestLost,
    ResponseLost,
    /// The write with this index is rejected.
    Rejected(usize),
    /// Neither this group nor any later one of this leader is stored.
    LeaderDies,
}

type Faults = Box<dyn FnMut(&[Write]) -> Fault>;

pub struct Store {
    pub pods: BTreeMap<String, Pod>,
    /// 99 on etcd.
    pub max_ops: usize,
    pub faults: Faults,
    /// The Pods that each stored group has bound, as they were before.
    pub binds: Vec<Vec<Pod>>,
    /// The Pods that each stored group has deleted.
    pub deletions: Vec<Vec<String>>,
    pub events: Vec<EventDraft>,
    pub time: DateTime<Utc>,
    /// The changes that the scheduler has not seen yet. `None` for a Pod that is gone.
    watch: VecDeque<(String, Option<Pod>)>,
    revision: i64,
    is_fenced: bool,
}

impl Store {
    pub fn put(&mut self, mut pod: Pod) {
        self.revision += 1;
        pod.metadata.as_mut().unwrap().resource_version = self.revision.to_string();
        self.watch.push_back((pod.name().to_owned(), Some(pod.clone())));
        self.pods.insert(pod.name().to_owned(), pod);
    }

    pub fn remove(&mut self, name: &str) {
        self.pods.remove(name);
        self.watch.push_back((name.to_owned(), None));
    }

    fn commit(&mut self, writes: &[Write]) -> GroupResult {
        let refused = |code, reason: &str, failed| GroupResult::Refused {
            status: Box::new(Status { code, reason: reason.into(), ..Default::default() }),
            failed,
        };
        let unknown = GroupResult::Unknown { error: "lost".into() };
        if writes.len() > self.max_ops {
            return refused(413, "RequestEntityTooLarge", Some(0));
        }
        let fault = if self.is_fenced { Fault::LeaderDies } else { (self.faults)(writes) };
        self.is_fenced = fault == Fault::LeaderDies;
        match fault {
            Fault::RequestLost | Fault::LeaderDies => return unknown,
            Fault::Rejected(index) => return refused(403, "Forbidden", Some(index)),
            Fault::None | Fault::ResponseLost => {}
        }
        let Some(written) = writes.iter().map(|write| self.written(write)).collect::<Option<Vec<Pod>>>() else {
            return refused(409, "Conflict", None);
        };
        let names = |is_wanted: fn(&Op) -> bool| {
            writes.iter().filter(move |write| is_wanted(write.op())).map(|write| write.target().1.to_owned())
        };
        let bound: Vec<Pod> = names(|op| matches!(op, Op::Bind(_))).map(|name| self.pods[&name].clone()).collect();
        let deleted: Vec<String> = names(|op| matches!(op, Op::Delete(_))).collect();
        self.binds.extend((!bound.is_empty()).then_some(bound));
        self.deletions.extend((!deleted.is_empty()).then_some(deleted));
        for pod in written {
            let is_gone = pod.is_deleting() && (node_of(&pod).is_empty() || self.is_due(&pod));
            if is_gone { self.remove(pod.name()) } else { self.put(pod) }
        }
        if fault == Fault::ResponseLost { unknown } else { GroupResult::Committed { revision: self.revision } }
    }

    /// The Pod after the write. `None` on a conflict.
    fn written(&self, write: &Write) -> Option<Pod> {
        let mut pod = self.pods.get(write.target().1)?.clone();
        match write.op() {
            Op::Bind(bind) => {
                (node_of(&pod).is_empty() && !pod.is_deleting()).then_some(())?;
                pod.spec.as_mut()?.node_name.clone_from(&bind.node);
                pod.status.insert(Default::default()).start_time = Some(to_time(self.time));
            }
            Op::UpdateStatus(object) => {
                let Some(AnyObject::Pod(new)) = &object.object else { panic!("not a Pod") };
                (new.meta().resource_version == pod.meta().resource_version).then_some(())?;
                pod.status.clone_from(&new.status);
            }
            Op::Metadata(change) => pod.metadata.as_mut()?.annotations.extend(change.annotations.clone()),
            Op::Delete(delete) => {
                let end = later(self.time, pod.spec.as_ref()?.termination_grace_period_seconds?);
                pod.metadata.as_mut()?.deletion_timestamp.get_or_insert(to_time(end));
                let (kind, reason) = ("DisruptionTarget".into(), delete.disruption.clone().unwrap().reason);
                let condition = PodCondition { r#type: kind, status: "True".into(), reason, ..Default::default() };
                pod.status.get_or_insert_default().conditions.push(condition);
            }
            other => panic!("unexpected write: {other:?}"),
        }
        Some(pod)
    }

    fn is_due(&self, pod: &Pod) -> bool {
        api::time::opt(&pod.meta().deletion_timestamp).is_some_and(|end| end <= self.time)
    }
}

impl Sink for RefCell<&mut Store> {
    async fn commit(&self, groups: Vec<Vec<Write>>) -> Vec<GroupResult> {
        groups.iter().map(|writes| self.borrow_mut().commit(writes)).collect()
    }

    fn record(&self, event: EventDraft) {
        self.borrow_mut().events.push(event);
    }
}

pub struct Simulation {
    pub store: Store,
    pub world: World,
    pub nodes: Vec<Node>,
    /// The scheduler makes a pass after this many changes.
    pub watch_batch: usize,
    /// Terminating Pods on these nodes never end.
    pub frozen: Vec<String>,
    pub leader_changes: usize,
}

impl Simulation {
    pub fn new(nodes: Vec<Node>) -> Self {
        let (pods, binds, deletions, events, watch) = Default::default();
        let (faults, max_ops, time): (Faults, _, _) = (Box::new(|_| Fault::None), GROUP_OPS_MAX, now());
        let store =
            Store { pods, max_ops, faults, binds, deletions, events, time, watch, revision: 0, is_fenced: false };
        let world = world(&nodes, Vec::new());
        Self { store, world, nodes, watch_batch: usize::MAX, frozen: Vec::new(), leader_changes: 0 }
    }

    pub fn submit(&mut self, pods: impl IntoIterator<Item = Pod>) {
        for mut pod in pods {
            pod.metadata.as_mut().unwrap().creation_timestamp = Some(to_time(self.store.time));
            self.store.put(pod);
        }
    }

    pub fn run(&mut self, seconds: usize) {
        for _ in 0..seconds {
            self.settle();
            self.store.time = later(self.store.time, 1);
            let ends = |pod: &&Pod| self.store.is_due(pod) && self.frozen.iter().all(|node| node != node_of(pod));
            let ended: Vec<String> = self.store.pods.values().filter(ends).map(|pod| pod.name().to_owned()).collect();
            ended.iter().for_each(|name| self.store.remove(name));
        }
    }

    /// Schedules until there is nothing left to write in this second.
    pub fn settle(&mut self) {
        let time = self.store.time;
        for _ in 0..10_000 {
            let count = self.store.watch.len().min(self.watch_batch);
            for (name, pod) in self.store.watch.drain(..count) {
                match pod {
                    Some(pod) => self.world.see_at(pod, time),
                    None => self.world.pod_gone(&name),
                }
            }
            let pass = self.world.pass(time);
            if pass.is_empty() && self.store.watch.is_empty() && pass.wake_at.is_none_or(|at| at > time) {
                return;
            }
            let outcome = write_pass(&RefCell::new(&mut self.store), &pass, time).now_or_never().unwrap();
            if self.store.is_fenced { self.change_leader() } else { self.world.settle(outcome, time) }
        }
        panic!("the scheduler does not come to rest");
    }

    /// A new scheduler takes over. It knows only what is stored.
    pub fn change_leader(&mut self) {
        self.store.watch.clear();
        self.store.is_fenced = false;
        self.leader_changes += 1;
        self.world = world(&self.nodes, self.store.pods.values().cloned().collect());
        self.world.take_over();
    }

    /// Sets or removes the taint of a node that has stopped reporting.
    pub fn set_unreachable(&mut self, name: &str, is_unreachable: bool) {
        let node = self.nodes.iter_mut().find(|node| node.name() == name).unwrap();
        let taint =
            Taint { key: "node.kubernetes.io/unreachable".into(), effect: "NoSchedule".into(), ..Default::default() };
        node.spec.as_mut().unwrap().taints = Vec::from_iter(is_unreachable.then_some(taint));
        self.world.cluster.node_changed(node);
        self.frozen.retain(|node| node != name);
        self.frozen.extend(is_unreachable.then(|| name.to_owned()));
    }

    pub fn pods<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = &'s Pod> {
        self.store.pods.values().filter(move |pod| pod.name().starts_with(prefix))
    }

    /// The nodes of the Pods that are bound and not terminating, in the order of the Pods' names.
    pub fn running<'s>(&'s self, prefix: &'s str) -> Vec<&'s str> {
        self.pods(prefix).filter(|pod| !pod.is_deleting()).map(node_of).filter(|node| !node.is_empty()).collect()
    }

    /// All Pods that the scheduler has deleted, sorted.
    pub fn victims(&self) -> Vec<&str> {
        let mut victims: Vec<&str> = self.store.deletions.iter().flatten().map(String::as_str).collect();
        victims.sort_unstable();
        victims
    }

    /// The message of the Pod's `PodScheduled` condition.
    pub fn message(&self, name: &str) -> &str {
        let status = self.store.pods[name].status.as_ref();
        status.and_then(|status| api::condition::find(&status.conditions, "PodScheduled")).map_or("", |it| &it.message)
    }

    /// Applies the fault to the `nth` group, from 1, whose first write `is_wanted` selects.
    pub fn fail(&mut self, nth: usize, is_wanted: fn(&Op) -> bool, fault: Fault) {
        let mut seen = 0;
        self.store.faults = Box::new(move |writes| {
            let is_wanted = is_wanted(writes[0].op());
            seen += usize::from(is_wanted);
            if is_wanted && seen == nth { fault } else { Fault::None }
        });
    }
}

pub fn is_bind(op: &Op) -> bool {
    matches!(op, Op::Bind(_))
}

pub fn is_delete(op: &Op) -> bool {
    matches!(op, Op::Delete(_))
}
