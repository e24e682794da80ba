//! Combines what is stored with what has been granted, and tells the engine what each workload holds.
//!
//! ```text
//!  waiting --grant--> granted --the admission shows--> admitted --finished, evicted, deleted--> its last Pod ends
//!     ^                  |
//!     +------------------+  a newer version asks for something else
//!                     |<----------------------------- the quota is in use ------------------------------------->|
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::cause::CauseType;
use api::proto::batch_v1::JobAdmission;
use api::time::Instant;

use crate::amount::Name;
use crate::charge::Charge;
use crate::kept::Phase;
use crate::nodes::Nodes;
use crate::notice::Notice;
use crate::preemption_record::{Allotment, PreemptionRecord, Revisions};
use crate::resource_quota::{KeptRoom, PodCharge, PodCharges};
use crate::spec::Ground;
use crate::state::{Decision, Engine};
use crate::workload::{Admitted, Id, Workload};

/// What the controller of a Job or bare Pod must do.
#[derive(Clone, Debug, PartialEq)]
pub enum Directive {
    /// Store this admission. For a Job that is already admitted, only `count` and `granted` matter.
    Grant(Arc<JobAdmission>),
    /// The Job was evicted before it stored its grant. Write a version without an admission, which returns the quota.
    Revoke,
    /// Stop the Pods, and then return the quota.
    Evict(Arc<Notice>),
    /// Report why the Job waits.
    Wait(Arc<Notice>),
}

/// A directive, and for a grant or its revocation the resourceVersion for which it is valid.
pub type Issued = (Directive, Option<i64>);

/// The object to which a directive applies, by its key.
#[derive(Clone, Debug, PartialEq)]
pub enum Subject {
    Job(Arc<str>),
    Pod(Arc<str>),
}

/// A workload's current directive, and the objects to reconcile if it is new.
pub struct Update {
    pub id: Id,
    pub issued: Option<Issued>,
    pub subjects: Vec<Subject>,
}

/// A decision, as metrics count it.
pub enum Counted {
    Granted { queue: Name, subject: Option<Subject>, created: Instant },
    Evicted { queue: Name, subject: Option<Subject>, reason: &'static str },
    Preempted { by: Name, ground: Ground },
}

/// The unfinished Pods of a Job.
struct Pods {
    /// What the annotation of the first of them says.
    charge: Option<Admitted>,
    /// Whether each is being deleted, by key.
    deleting: BTreeMap<Arc<str>, bool>,
    in_namespace: PodCharges,
}

#[derive(Default)]
struct Record {
    /// `None` once the Job is gone or being deleted.
    subject: Option<Subject>,
    version: i64,
    stored: Option<Workload>,
    grant: Option<Arc<JobAdmission>>,
    eviction: Option<Arc<Notice>>,
    /// Whether that eviction takes back a grant that has not been stored.
    may_revoke: bool,
    wait: Option<Arc<Notice>>,
    pods: Option<Box<Pods>>,
    /// What a deleted Job held, until the Pod informer knows all of its Pods.
    lingering: Option<Box<Admitted>>,
}

impl Record {
    fn live_pods(&self) -> i32 {
        self.pods.as_ref().map_or(0, |pods| i32::try_from(pods.deleting.len()).unwrap_or(i32::MAX))
    }

    /// What the engine must count.
    fn workload(&self) -> Option<Workload> {
        let live = self.live_pods();
        let mut admitted = match (&self.stored, &self.grant) {
            (Some(Workload::Admitted(admitted)), grant) => Admitted {
                count: admitted.count.max(grant.as_ref().map_or(0, |grant| grant.count)),
                ..admitted.clone()
            },
            (Some(Workload::Waiting(waiting)), Some(grant)) => waiting.admitted(grant),
            (stored, _) => match self.lingering.as_deref().cloned().or_else(|| self.remaining()) {
                Some(remaining) => remaining,
                None => return stored.clone(),
            },
        };
        // Its running Pods may have had other defaults than new ones get.
        if let Some(pods) = &self.pods {
            let of_new_pods = (admitted.count > live).then_some(&admitted.charge);
            admitted.charge = pods.in_namespace.largest(of_new_pods);
        }
        Some(Workload::Admitted(Admitted { count: admitted.count.max(live), unstored: self.unstored(), ..admitted }))
    }

    /// The Pods that have been granted beyond the stored admission.
    fn unstored(&self) -> i32 {
        let stored = if let Some(Workload::Admitted(admitted)) = &self.stored { admitted.count } else { 0 };
        self.grant.as_ref().map_or(0, |grant| (grant.count - stored).max(0))
    }

    /// What the Pods of a Job hold that has no admission any more. Those of a deleted Job run on if they were orphaned.
    fn remaining(&self) -> Option<Admitted> {
        let pods = self.pods.as_ref()?;
        let stopping = self.subject.is_some() || pods.deleting.values().all(|deleting| *deleting);
        Some(Admitted { stopping, ..pods.charge.clone()? })
    }

    /// What is left of the grant now that a newer version shows `stored`.
    fn remaining_grant(&self, stored: Option<&Workload>) -> Option<Arc<JobAdmission>> {
        let grant = self.grant.as_ref().filter(|_| self.eviction.is_none())?;
        match (self.stored.as_ref()?, stored?) {
            (Workload::Waiting(old), Workload::Waiting(new)) => (old.shape == new.shape).then(|| grant.clone()),
            (_, Workload::Admitted(new)) => {
                // An array's count falls in the same write in which it accepts a grant.
                let unused =
                    if new.min_count > 0 { (grant.granted - new.granted) as i32 } else { grant.count - new.count };
                let unused = unused.min(new.wanted - new.count);
                (unused > 0).then(|| more(&Record::stored_grant(new), unused))
            }
            (Workload::Admitted(_), Workload::Waiting(_)) => None,
        }
    }

    fn stored_grant(admitted: &Admitted) -> JobAdmission {
        let Admitted { cluster_queue, count, granted, .. } = admitted;
        JobAdmission {
            cluster_queue: cluster_queue.to_string(),
            count: *count,
            granted: *granted,
            ..Default::default()
        }
    }

    fn directive(&self) -> Option<Issued> {
        let is_waiting = matches!(self.stored, Some(Workload::Waiting(_)));
        match (&self.eviction, &self.grant, &self.wait) {
            (Some(notice), _, _) if !is_waiting => Some((Directive::Evict(notice.clone()), None)),
            (Some(_), Some(_), _) if self.may_revoke => Some((Directive::Revoke, Some(self.version))),
            (_, Some(grant), _) => Some((Directive::Grant(grant.clone()), Some(self.version))),
            (_, _, Some(notice)) => Some((Directive::Wait(notice.clone()), None)),
            _ => None,
        }
    }

    fn subjects(&self) -> Vec<Subject> {
        let orphans = self.pods.iter().flat_map(|pods| pods.deleting.keys()).map(|key| Subject::Pod(key.clone()));
        match &self.subject {
            Some(subject) => vec![subject.clone()],
            None => orphans.filter(|_| self.eviction.is_some()).collect(),
        }
    }
}

#[derive(Default)]
pub struct Ledger {
    pub engine: Engine,
    records: HashMap<Id, Box<Record>>,
    /// The deleted Jobs that linger, by the revision that the Pod informer must reach.
    lingering: BTreeSet<(i64, Id)>,
    /// The records that have changed since the engine was told.
    touched: BTreeSet<Id>,
    /// The workloads under a ResourceQuota whose grants are not stored.
    granted: BTreeSet<Id>,
    revisions: Revisions,
    /// Those of the latest `decide`.
    preemptions: Vec<PreemptionRecord>,
    preemption_count: u64,
}

impl Ledger {
    /// The version at which a workload was last observed. `None` if only its Pods are known.
    pub fn version(&self, id: &str) -> Option<i64> {
        self.records.get(id).filter(|record| record.subject.is_some()).map(|record| record.version)
    }

    fn touch(&mut self, id: &Id) -> &mut Record {
        self.touched.insert(id.clone());
        self.records.entry(id.clone()).or_default()
    }

    /// Records the state of a Job or bare Pod.
    pub fn observe(&mut self, id: &Id, subject: Subject, version: i64, stored: Option<Workload>) {
        let record = self.touch(id);
        if record.grant.is_some() && record.version == version {
            // It may be being written.
            return;
        }
        record.grant = record.remaining_grant(stored.as_ref());
        (record.subject, record.version, record.stored) = (Some(subject), version, stored);
    }

    /// A Job is gone, or is being deleted. All of its Pods were created by `revision`.
    pub fn remove_job(&mut self, id: &Id, revision: i64) {
        let record = self.touch(id);
        let held = record.stored.as_ref().and(record.workload());
        (record.subject, record.stored, record.grant) = (None, None, None);
        if let Some(Workload::Admitted(held)) = held {
            record.lingering = Some(Box::new(Admitted { wanted: 0, min_count: 0, ..held }));
            self.lingering.insert((revision, id.clone()));
        }
    }

    /// Records an unfinished Pod of the Job `id`.
    pub fn add_pod(&mut self, id: &Id, key: Arc<str>, charge: &Charge, in_namespace: PodCharge, is_deleting: bool) {
        let charged = || Admitted::of(api::meta::split_key(&key).0, &charge.status()?);
        let first =
            || Box::new(Pods { charge: charged(), deleting: BTreeMap::new(), in_namespace: PodCharges::default() });
        let pods = self.touch(id).pods.get_or_insert_with(first);
        pods.in_namespace.set(&key, in_namespace);
        pods.deleting.insert(key, is_deleting);
    }

    /// A Pod of the Job `id`, or the bare Pod `id`, has ended or is gone.
    pub fn remove_pod(&mut self, id: &Id, key: &str) {
        let record = self.touch(id);
        if matches!(record.subject, Some(Subject::Pod(_))) {
            *record = Record::default();
        }
        record.pods.take_if(|pods| {
            pods.in_namespace.remove(key);
            pods.deleting.remove(key);
            pods.deleting.is_empty()
        });
    }

    /// All changes of Jobs up to `revision` have been recorded.
    pub fn jobs_reached(&mut self, revision: i64) {
        self.revisions.jobs = revision;
    }

    /// All changes of Pods up to `revision` have been recorded.
    pub fn pods_reached(&mut self, revision: i64) {
        self.revisions.pods = revision;
        while self.awaited_pods_revision().is_some_and(|awaited| awaited <= revision)
            && let Some((_, id)) = self.lingering.pop_first()
        {
            self.touch(&id).lingering = None;
        }
    }

    pub fn awaited_pods_revision(&self) -> Option<i64> {
        self.lingering.first().map(|(revision, _)| *revision)
    }

    /// Tells the engine of all changes, and lets it decide.
    pub fn decide(&mut self, nodes: &mut dyn Nodes, now: Instant) -> (Vec<Update>, Vec<Counted>) {
        let mut touched = Vec::from_iter(std::mem::take(&mut self.touched));
        for id in &touched {
            let Some(record) = self.records.get_mut(id) else { continue };
            let workload = record.workload();
            // The scheduler has its own informer. Quota that is returned before the node would go to the wrong workload.
            let charged = if let Some(Workload::Admitted(admitted)) = &workload { admitted.count } else { 0 };
            if let Some(holder) = self.engine.holders.get_mut(id)
                && nodes.pods(id) > usize::try_from(charged).unwrap_or_default()
            {
                holder.admitted.unstored = (holder.admitted.count - charged + record.unstored()).max(0);
                if charged == 0 {
                    self.engine.expect_release(id);
                }
                self.touched.insert(id.clone());
                continue;
            }
            if !matches!(workload, Some(Workload::Admitted(_))) {
                record.eviction = None;
            }
            if workload.is_none() && record.pods.is_none() {
                self.records.remove(id);
            }
            self.engine.set(id.clone(), workload);
        }
        let mut counted = Vec::new();
        self.preemptions.clear();
        // Decisions come last and in their order, so that Jobs are reconciled in the order of their grants.
        for decision in self.engine.decide(nodes, now) {
            touched.push(self.apply(decision, nodes, &mut counted));
        }
        self.note_grants(&touched);
        let update = |id: Id| {
            let record = self.records.get(&id);
            let subjects = record.map(|record| record.subjects()).unwrap_or_default();
            Update { issued: record.and_then(|record| record.directive()), subjects, id }
        };
        let mut seen = BTreeSet::new();
        let mut updates: Vec<Update> =
            touched.into_iter().rev().filter(|id| seen.insert(id.clone())).map(update).collect();
        updates.reverse();
        (updates, counted)
    }

    fn note_grants(&mut self, changed: &[Id]) {
        for id in changed {
            let record = self.records.get(id);
            let has_grant = record.is_some_and(|record| record.grant.is_some());
            if let (Some(record), Some(holder)) = (record.filter(|_| has_grant), self.engine.holders.get_mut(id)) {
                holder.admitted.unstored = record.unstored();
            }
            if has_grant && self.engine.holders.get(id).is_some_and(|holder| !holder.admitted.charge.is_empty()) {
                self.granted.insert(id.clone());
            } else {
                self.granted.remove(id);
            }
        }
    }

    /// What unqueued Jobs must leave free after the latest [`Ledger::decide`]. A Job creates its Pods as it stores its grant.
    pub fn kept_room(&self) -> KeptRoom {
        self.engine.kept_room(self.granted.iter().filter_map(|id| {
            let record = self.records.get(id)?;
            Some((id, record.grant.as_ref()?.count - record.live_pods()))
        }))
    }

    /// The preemptions of the latest [`Ledger::decide`], in order.
    pub fn preemptions(&self) -> &[PreemptionRecord] {
        &self.preemptions
    }

    fn add_preemption(&mut self, record: PreemptionRecord, nodes: &dyn Nodes) {
        let unstored = |id: &Id| {
            let JobAdmission { count, flavors, .. } = &**self.records.get(id)?.grant.as_ref()?;
            Some(Allotment {
                workload: id.clone(),
                count: *count,
                flavors: flavors.clone(),
                nodes: Vec::new(),
                placed: nodes.pods(id),
            })
        };
        let mut grants = Vec::from_iter(self.engine.holders.keys().filter_map(unstored));
        grants.sort_by(|left, right| left.workload.cmp(&right.workload));
        self.preemption_count += 1;
        let number = self.preemption_count;
        self.preemptions.push(PreemptionRecord { number, revisions: self.revisions, grants, ..record });
    }

    fn apply(&mut self, decision: Decision, nodes: &dyn Nodes, counted: &mut Vec<Counted>) -> Id {
        let (Decision::Grant { id, .. }
        | Decision::Grow { id, .. }
        | Decision::Preempt { id, .. }
        | Decision::Shrink { id, .. }
        | Decision::Evict { id, .. }
        | Decision::Wait { id, .. }) = &decision;
        let id = id.clone();
        let Some(record) = self.records.get_mut(&id) else { return id };
        let subject = record.subject.clone();
        match decision {
            Decision::Grant { admission, .. } => {
                if let Some(Workload::Waiting(waiting)) = &record.stored {
                    counted.push(Counted::Granted {
                        queue: admission.cluster_queue.as_str().into(),
                        subject,
                        created: waiting.since,
                    });
                }
                (record.grant, record.wait) = (Some(admission), None);
            }
            Decision::Grow { pods, .. } => {
                record.wait.take_if(|notice| notice.why.has(CauseType::QuotaExceeded));
                match (&record.grant, &record.stored) {
                    (Some(grant), _) => record.grant = Some(more(grant, pods)),
                    (None, Some(Workload::Admitted(stored))) => {
                        record.grant = Some(more(&Record::stored_grant(stored), pods))
                    }
                    (None, _) => {}
                }
            }
            Decision::Preempt { record, .. } => self.add_preemption(*record, nodes),
            Decision::Shrink { preemptor: (by, ground), .. } => counted.push(Counted::Preempted { by, ground }),
            Decision::Evict { notice, preemptor, .. } => {
                if let Some(Workload::Admitted(admitted)) = record.workload() {
                    counted.push(Counted::Evicted { queue: admitted.cluster_queue, subject, reason: notice.reason });
                    counted.extend(preemptor.map(|(by, ground)| Counted::Preempted { by, ground }));
                }
                record.eviction = Some(notice);
                // A preemptor needs the back-off of a stored eviction, or it would take new victims at once. A bare Pod has
                // no condition in which to refuse a grant.
                record.may_revoke = !self.engine.kept[Phase::Granted].contains_key(&id)
                    && matches!(record.subject, Some(Subject::Job(_)));
            }
            Decision::Wait { notice, .. } => record.wait = Some(notice),
        }
        id
    }
}

fn more(grant: &JobAdmission, pods: i32) -> Arc<JobAdmission> {
    Arc::new(JobAdmission { count: grant.count + pods, granted: grant.granted + i64::from(pods), ..grant.clone() })
}

#[cfg(test)]
#[path = "ledger_tests.rs"]
mod tests;
