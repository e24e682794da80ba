//! One cohort as it is now and as it is expected to drain, and the entries that describe its workloads.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::meta::{Object, split_key};
use api::quantity::Quantity;
use api::time::{self, Instant};
use api::{condition, queue, text};
use proto::batch_v1::Job;
use proto::core_v1::{LimitRange, Pod};
use proto::raftsman_v1::{QueueEntry, QueueEstimate};
use queueing::{Engine, Explanation, Id, Notice, Waiting, Workload, reason};

use super::forecast::{Basis, Estimate, Forecast, Subject, expected_end};
use super::run_times::{RunTimes, Runs};
use super::snapshot::{Holder, Member, Snapshot, all};
use crate::model::object::AnyObject;
use crate::registry::Registry;
use crate::storage::cache::CachedObject;

/// The waiting workloads of one queue that a forecast includes.
const HORIZON: usize = 1000;
/// The same for a whole cohort, but each of its queues gets at least [`HORIZON_MIN`].
const COHORT_HORIZON: usize = 5000;
const HORIZON_MIN: usize = 5;
/// Bytes of an entry's message. With it, the largest response stays within gRPC's 4 MiB.
const MESSAGE_MAX: usize = 500;
const POD_NOT_READY: (&str, &str) = ("SchedulingGated", "has another scheduling gate");

pub(super) struct Outlook<'a> {
    registry: &'a Registry,
    /// It has decided nothing, so it describes the present.
    engine: Engine,
    limit_ranges: HashMap<String, Vec<Arc<LimitRange>>>,
    starts: HashMap<Id, Estimate>,
    ends: HashMap<Id, Estimate>,
    /// Workloads up to this position in their queue are in the forecast.
    pub horizon: usize,
    /// A queue has more than that.
    pub is_partial: bool,
}

impl<'a> Outlook<'a> {
    /// `cohort` is from [`Snapshot::cohort`].
    pub fn new(registry: &'a Registry, snapshot: &Snapshot, cohort: &[&str], now: Instant) -> Outlook<'a> {
        let busy = cohort.iter().filter(|name| snapshot.waiting_count(name) > 0).count();
        let mut outlook = Outlook {
            registry,
            engine: snapshot.engine(&registry.caches, cohort),
            limit_ranges: HashMap::new(),
            starts: HashMap::new(),
            ends: HashMap::new(),
            horizon: (COHORT_HORIZON / busy.max(1)).clamp(HORIZON_MIN, HORIZON),
            is_partial: false,
        };
        let (mut forecast, mut run_times) = (Forecast::default(), RunTimes::new(registry, now));
        for name in cohort {
            for holder in snapshot.holders(name) {
                outlook.add_holder(holder, (&mut forecast, &mut run_times), now);
            }
            for member in snapshot.waiting(name).iter().take(outlook.horizon) {
                let object = member.object.decode();
                let runs = object.downcast_ref::<Job>().map(|job| run_times.of(job)).unwrap_or_default();
                forecast.subjects.insert(id(&object), Subject { waiting: outlook.add_waiting(&object), runs });
            }
            if snapshot.waiting_count(name) > outlook.horizon {
                forecast.partial.insert((*name).to_owned(), outlook.horizon);
            }
        }
        outlook.is_partial = !forecast.partial.is_empty();
        if busy > 0 {
            outlook.starts = forecast.run(outlook.engine.clone(), now);
        }
        outlook
    }

    fn add_holder(&mut self, holder: &Holder, (forecast, run_times): (&mut Forecast, &mut RunTimes<'_>), now: Instant) {
        let mut object = holder.object.decode();
        let runs: Runs = object.downcast_ref::<Job>().map(|job| run_times.of(job)).unwrap_or_default();
        let stopped = holder.admitted.stopping.then(|| (stopped_by(&object, now).max(now), Basis::Deadlines));
        if let Some((at, basis)) = stopped.or_else(|| expected_end(&holder.admitted, &runs, now)) {
            forecast.end_at(holder.id.clone(), (at, basis), holder.admitted.stopping);
            self.ends.insert(holder.id.clone(), Estimate { at, bases: BTreeSet::from([basis]) });
        }
        if let Some(place) = object.downcast_mut::<Job>().and_then(|job| job.status.as_mut()?.queue.as_mut()) {
            place.admission = None;
        }
        forecast.subjects.insert(holder.id.clone(), Subject { waiting: self.demand(&object), runs });
    }

    /// What a Job or Pod asks for, if it waits for quota.
    fn demand(&mut self, object: &AnyObject) -> Option<Waiting> {
        let workload = match object.downcast_ref::<Job>() {
            Some(job) => {
                let read = |namespace: &String| all(&self.registry.caches, namespace).map(Arc::new).collect();
                Workload::of_job(job, self.limit_ranges.entry(job.namespace().to_owned()).or_insert_with_key(read))
            }
            None => Workload::of_pod(object.downcast_ref::<Pod>()?),
        };
        if let Workload::Waiting(waiting) = workload? { Some(waiting) } else { None }
    }

    fn add_waiting(&mut self, object: &AnyObject) -> Option<Waiting> {
        let waiting = self.demand(object)?;
        self.engine.set(id(object), Some(Workload::Waiting(waiting.clone())));
        Some(waiting)
    }

    /// Why a Job or Pod waits. `None` if it does not wait for quota.
    pub fn explain(&mut self, object: &AnyObject) -> Option<(Waiting, Explanation)> {
        let waiting = self.add_waiting(object)?;
        let mut explanation = self.engine.explain(&id(object))?;
        // Only the queue controller knows whom it has promised the quota of preempted workloads.
        let promised = stored_refusal(object).filter(|(reason, _)| *reason == reason::WAITING_FOR_PREEMPTED);
        if let Some((_, message)) = promised.filter(|_| explanation.notice.reason == reason::WAITING_FOR_QUOTA) {
            explanation.notice =
                Arc::new(Notice { reason: reason::WAITING_FOR_PREEMPTED, message: message.to_owned(), hold: None });
        }
        Some((waiting, explanation))
    }

    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    pub fn start(&self, uid: &str) -> Option<QueueEstimate> {
        self.starts.get(uid).map(Estimate::to_message)
    }

    /// `position` counts from 1.
    pub fn waiting_entry(&mut self, member: &Member, position: usize) -> Option<QueueEntry> {
        let object = member.object.decode();
        let (Waiting { shape, since, order, .. }, Explanation { notice, .. }) = self.explain(&object)?;
        let requests = shape.requests.iter().filter_map(|(name, text)| Some((name, Quantity::parse(text).ok()?)));
        Some(QueueEntry {
            position: count(position),
            priority: order.priority,
            since: Some(time::to_time(since)),
            reason: notice.reason.to_owned(),
            message: text::line(&notice.message, MESSAGE_MAX),
            expected_start: self.start(&object.metadata().uid),
            ..entry(&object, member.local_queue(), requests, shape.count)
        })
    }

    pub fn holder_entry(&self, Holder { id, admitted, object }: &Holder) -> QueueEntry {
        let object = object.decode();
        let eviction = object.downcast_ref::<Job>().and_then(|job| queue::of_job(job)?.eviction.as_ref());
        let stopping = admitted.stopping.then_some(("Stopping", "its Pods are stopping"));
        let (reason, message) = eviction.map(|it| (&*it.reason, &*it.message)).or(stopping).unwrap_or_default();
        let requests = admitted.requests.iter().map(|(name, amount)| (name, queueing::quantity(name, *amount)));
        QueueEntry {
            priority: admitted.order.priority,
            since: Some(time::to_time(admitted.since)),
            reason: text::line(reason, api::why::REASON_MAX),
            message: text::line(message, MESSAGE_MAX),
            expected_end: self.ends.get(id).map(Estimate::to_message),
            ..entry(&object, split_key(&admitted.local_queue).1, requests, admitted.count)
        }
    }
}

/// The entry of a Job or Pod that is in a queue, but asks for no quota.
pub(super) fn not_ready_entry(cached: &CachedObject, now: Instant) -> QueueEntry {
    let object = cached.decode();
    let job = object.downcast_ref::<Job>();
    let status = job.map_or_else(|| queue::of_pod(object.metadata()), |job| queue::of_job(job).cloned());
    let why = job.map(|job| api::why::of(job, now));
    let (reason, line) = why.as_ref().map_or(POD_NOT_READY, |why| (&why.reason, &why.line));
    QueueEntry {
        priority: status.map_or(0, |status| status.priority),
        since: object.metadata().creation_timestamp,
        reason: reason.to_owned(),
        message: text::line(line, MESSAGE_MAX),
        ..entry(&object, split_key(cached.waits_in().unwrap_or_default()).1, std::iter::empty(), 0)
    }
}

pub(super) fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn id(object: &AnyObject) -> Id {
    object.metadata().uid.as_str().into()
}

/// The reason and message of a Job's condition `QuotaReserved`, if it is false.
pub(super) fn stored_refusal(object: &AnyObject) -> Option<(&str, &str)> {
    let conditions = &object.downcast_ref::<Job>()?.status.as_ref()?.conditions;
    let refusal = condition::find(conditions, condition::QUOTA_RESERVED).filter(|it| it.status == "False")?;
    Some((&refusal.reason, &refusal.message))
}

/// The end of the grace period of a workload whose Pods are being stopped.
fn stopped_by(object: &AnyObject, now: Instant) -> Instant {
    let Some(job) = object.downcast_ref::<Job>() else {
        return time::opt(&object.metadata().deletion_timestamp).unwrap_or(now);
    };
    let evicted = queue::of_job(job).and_then(|place| time::opt(&place.eviction.as_ref()?.time));
    let grace =
        job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref()?.termination_grace_period_seconds);
    time::later(evicted.unwrap_or(now), grace.unwrap_or_default())
}

/// `requests` are those of one Pod.
fn entry<'r>(
    object: &AnyObject,
    local_queue: &str,
    requests: impl Iterator<Item = (&'r String, Quantity)>,
    pods: i32,
) -> QueueEntry {
    let meta = object.metadata();
    let requests: BTreeMap<String, String> =
        requests.map(|(name, amount)| (name.clone(), amount.times(pods.into()).to_string())).collect();
    QueueEntry {
        kind: object.kind().kind.to_owned(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        local_queue: local_queue.to_owned(),
        pods,
        requests,
        ..QueueEntry::default()
    }
}
