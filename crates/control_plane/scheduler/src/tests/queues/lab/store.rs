//! The lab's API server: it stores Pods, and can lose or reject the scheduler's writes.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use api::meta::Object;
use api::proto::core_v1::{Pod, PodCondition};
use api::proto::meta_v1::Status;
use api::proto::raftsman_v1::object::Object as AnyObject;
use api::proto::raftsman_v1::write::Op;
use api::time::{later, to_time};
use chrono::{DateTime, Utc};
use client::commit::GROUP_OPS_MAX;
use client::{EventDraft, GroupResult, Write};

use super::node_of;
use crate::testing::now;
use crate::writes::act::Sink;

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
    pub(super) watch: VecDeque<(String, Option<Pod>)>,
    /// The Pods that the scheduler has written, to which their agents and Jobs have not reacted yet.
    pub(super) changed: Vec<String>,
    has_failed: bool,
    revision: i64,
    pub(super) is_fenced: bool,
}

impl Store {
    pub(super) fn new() -> Store {
        let (pods, binds, deletions, events, watch, changed, has_failed, revision, is_fenced) = Default::default();
        let (faults, max_ops, time): (Faults, _, _) = (Box::new(|_| Fault::None), GROUP_OPS_MAX, now());
        Store { pods, max_ops, faults, binds, deletions, events, time, watch, changed, has_failed, revision, is_fenced }
    }

    /// Applies the fault to the `nth` group, from 1, whose first write `is_wanted` selects.
    pub fn fail(&mut self, nth: usize, is_wanted: fn(&Op) -> bool, fault: Fault) {
        let mut seen = 0;
        self.faults = Box::new(move |writes| {
            let is_wanted = is_wanted(writes[0].op());
            seen += usize::from(is_wanted);
            if is_wanted && seen == nth { fault } else { Fault::None }
        });
    }

    /// All Pods that the scheduler has deleted, sorted.
    pub fn victims(&self) -> Vec<&str> {
        let mut victims: Vec<&str> = self.deletions.iter().flatten().map(String::as_str).collect();
        victims.sort_unstable();
        victims
    }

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
        self.has_failed |= fault != Fault::None;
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
        let bound: Vec<Pod> = names(is_bind).filter_map(|name| self.pods.remove(&name)).collect();
        let deleted: Vec<String> = names(is_delete).collect();
        self.binds.extend((!bound.is_empty()).then_some(bound));
        self.deletions.extend((!deleted.is_empty()).then_some(deleted));
        for pod in written {
            self.changed.push(pod.name().to_owned());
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
                assert!(self.has_failed || node_of(&pod).is_empty(), "{} is bound twice", pod.name());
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

pub fn is_bind(op: &Op) -> bool {
    matches!(op, Op::Bind(_))
}

pub fn is_delete(op: &Op) -> bool {
    matches!(op, Op::Delete(_))
}
