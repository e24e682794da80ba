//! One cohort as it is now and as it is expected to drain, and the entries that describe its workloads.
//!
//! The engine runs without nodes here, so it preempts nothing, and a Job's stored condition and hold overrule it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::meta::{Object, split_key};
use api::quantity::Quantity;
use api::time::{self, Instant};
use api::why::queue_text::{self, NAMES_MAX, UNREACHABLE};
use api::why::reason;
use api::{condition, job_demand, queue, text};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::CachedObject;
use proto::batch_v1::{Job, JobHold, JobQueueStatus};
use proto::core_v1::{Node, Pod};
use proto::raftsman_v1::{QueueEntry, QueueEstimate};
use queueing::{Engine, Explanation, Id, Notice, Waiting, Workload};

use super::forecast::{Basis, Estimate, Forecast, Subject, expected_end};
use super::policies::Policies;
use super::reader::Reader;
use super::run_times::{RunTimes, Runs};
use super::snapshot::{Holder, Member, Snapshot};
use super::tasks::Tasks;
use crate::registry::Registry;

/// The waiting workloads of one queue that a forecast includes.
const HORIZON: usize = 1000;
/// The same for a whole cohort, but each of its queues gets at least [`HORIZON_MIN`].
const COHORT_HORIZON: usize = 5000;
const HORIZON_MIN: usize = 5;
/// Bytes of an entry's message. With it, the largest response stays within gRPC's 4 MiB.
const MESSAGE_MAX: usize = 500;
/// A workload of this age has been considered, so free quota alone will not start it.
const CONSIDERED_SECONDS: i64 = 5;
const POD_NOT_READY: (&str, &str) = ("SchedulingGated", "has another scheduling gate");

pub(super) struct Outlook<'a> {
    registry: &'a Registry,
    /// It has decided nothing, so it describes the present.
    engine: Engine,
    /// By namespace.
    policies: HashMap<String, Arc<Policies>>,
    starts: HashMap<Id, Estimate>,
    ends: HashMap<Id, Estimate>,
    /// Workloads up to this position in their queue are in the forecast.
    pub horizon: usize,
    /// A queue has more than that.
    pub is_partial: bool,
    /// A Job waits for nodes. The forecast would start it, and so be wrong from then on.
    pub lacks_nodes: bool,
    /// An unreachable node on which a workload is being stopped.
    stuck_on: Option<String>,
    now: Instant,
}

impl<'a> Outlook<'a> {
    /// `cohort` is from [`Snapshot::cohort`].
    pub fn new(registry: &'a Registry, snapshot: &Snapshot, cohort: &[&str], now: Instant) -> Outlook<'a> {
        let busy = cohort.iter().filter(|name| snapshot.waiting_count(name) > 0).count();
        let mut outlook = Outlook {
            registry,
            engine: snapshot.engine(&registry.caches, cohort),
            policies: HashMap::new(),
            starts: HashMap::new(),
            ends: HashMap::new(),
            horizon: (COHORT_HORIZON / busy.max(1)).clamp(HORIZON_MIN, HORIZON),
            is_partial: false,
            lacks_nodes: false,
            stuck_on: None,
            now,
        };
        let (mut forecast, mut run_times) = (Forecast::default(), RunTimes::new(registry, now));
        for holder in cohort.iter().flat_map(|name| snapshot.holders(name)) {
            outlook.add_holder(holder, (&mut forecast, &mut run_times), now);
        }
        for name in cohort {
            for member in snapshot.waiting(name).iter().take(outlook.horizon) {
                let object = member.object.decode();
                outlook.lacks_nodes |=
                    matches!(stored_refusal(&object), Some((reason::WAITING_FOR_NODES | reason::UNSCHEDULABLE, _)));
                let runs = object.downcast_ref::<Job>().map(|job| run_times.of(job)).unwrap_or_default();
                forecast.arrays.tasks.extend(object.downcast_ref().and_then(Tasks::of).map(|it| (id(&object), it)));
                forecast.subjects.insert(id(&object), Subject { waiting: outlook.add_waiting(&object), runs });
            }
            if snapshot.waiting_count(name) > outlook.horizon {
                forecast.partial.insert((*name).to_owned(), outlook.horizon);
            }
        }
        outlook.is_partial = !forecast.partial.is_empty();
        if busy > 0 && !outlook.lacks_nodes {
            outlook.starts = forecast.run(outlook.engine.clone(), now);
        }
        outlook
    }

    fn add_holder(&mut self, holder: &Holder, (forecast, run_times): (&mut Forecast, &mut RunTimes<'_>), now: Instant) {
        let mut object = holder.object.decode();
        if let Some(job) = object.downcast_ref::<Job>() {
            self.charge_holder(&holder.id, job);
        }
        let runs: Runs = object.downcast_ref::<Job>().map(|job| run_times.of(job)).unwrap_or_default();
        let stopped = holder.admitted.stopping.then(|| (stopped_by(&object, now).max(now), Basis::Deadlines));
        if let Some(node) = stopped.and_then(|_| self.unreachable(holder.nodes())) {
            self.stuck_on = Some(node);
        } else if let Some((at, basis)) = stopped.or_else(|| expected_end(&holder.admitted, &runs, now)) {
            forecast.end_at(holder.id.clone(), (at, basis), holder.admitted.stopping);
            self.ends.insert(holder.id.clone(), Estimate { at, bases: BTreeSet::from([basis]) });
        } else if let Some((mut tasks, admission)) =
            object.downcast_ref().and_then(|job| Tasks::of(job).zip(job_demand::held(job)))
        {
            tasks.admit(admission);
            tasks.started.extend(tasks.time_limit.into_iter().flat_map(|_| holder.started()));
            forecast.arrays.tasks.insert(holder.id.clone(), tasks);
        }
        if let Some(place) = object.downcast_mut::<Job>().and_then(|job| job.status.as_mut()?.queue.as_mut()) {
            place.admission = None;
        }
        forecast.subjects.insert(holder.id.clone(), Subject { waiting: self.demand(&object), runs });
    }

    /// Reads the policies of a namespace once, and tells the engine of its ResourceQuotas.
    fn policies(&mut self, namespace: &str) -> Arc<Policies> {
        let read = |namespace: &String| {
            let policies = Policies::read(&self.registry.caches, namespace);
            self.engine.set_resource_quotas(namespace, &policies.quotas);
            Arc::new(policies)
        };
        self.policies.entry(namespace.to_owned()).or_insert_with_key(read).clone()
    }

    /// The cached holders do not know what they use of ResourceQuotas.
    fn charge_holder(&mut self, id: &Id, job: &Job) {
        let policies = self.policies(job.namespace());
        if let Some(admitted) = self.engine.admitted(id).filter(|_| !policies.quotas.is_empty()) {
            let workload = policies.counted(Workload::Admitted(admitted.clone()), job);
            self.engine.set(id.clone(), Some(workload));
        }
    }

    fn unreachable(&self, nodes: impl IntoIterator<Item: AsRef<str>>) -> Option<String> {
        nodes.into_iter().find_map(|name| {
            let node =
                self.registry.caches.kind(resource_of::<Node>()).get(name.as_ref())?.decode().downcast::<Node>()?;
            (condition::find(&node.status?.conditions, "Ready")?.status == "Unknown").then(|| name.as_ref().to_owned())
        })
    }

    /// The unreachable node for which a preemptor waits.
    fn stuck_node(&self, object: &AnyObject) -> Option<String> {
        stored_refusal(object).filter(|(reason, _)| *reason == reason::WAITING_FOR_PREEMPTED)?;
        hold(object).and_then(|hold| self.unreachable(&hold.nodes)).or_else(|| self.stuck_on.clone())
    }

    /// What a Job or Pod asks for, if it waits for quota.
    fn demand(&mut self, object: &AnyObject) -> Option<Waiting> {
        let workload = match object.downcast_ref::<Job>() {
            Some(job) => {
                let policies = self.policies(job.namespace());
                Workload::of_job(job, &policies.limit_ranges).map(|workload| policies.counted(workload, job))
            }
            None => Workload::of_pod(object.downcast_ref::<Pod>()?),
        };
        let Workload::Waiting(mut waiting) = workload? else { return None };
        Arc::make_mut(&mut waiting.shape).never_preempts = true;
        Some(waiting)
    }

    fn add_waiting(&mut self, object: &AnyObject) -> Option<Waiting> {
        let waiting = self.demand(object)?;
        let namespace = &object.metadata().namespace;
        let policies = self.policies(namespace);
        self.engine.assume_reported_usage(namespace, &policies.quotas);
        self.engine.set(id(object), Some(Workload::Waiting(waiting.clone())));
        Some(waiting)
    }

    /// Why a Job or Pod waits. `None` if it does not wait for quota.
    pub fn explain(&mut self, object: &AnyObject) -> Option<(Waiting, Explanation)> {
        let waiting = self.add_waiting(object)?;
        let mut explanation = self.engine.explain(&id(object))?;
        let has_quota = explanation.short.is_empty() && !explanation.notice.why.has(CauseType::QuotaExceeded);
        explanation.notice = match stored_refusal(object) {
            _ if explanation.notice.reason != reason::WAITING_FOR_QUOTA => explanation.notice,
            Some((reason::WAITING_FOR_PREEMPTED, why)) => {
                let stuck = |node| {
                    Diagnosis::new(format!("node {node} {UNREACHABLE};"), CauseType::NodeUnreachable.named(node))
                };
                Notice::new(
                    reason::WAITING_FOR_PREEMPTED,
                    self.stuck_node(object).map(stuck).unwrap_or_default().and(why),
                )
            }
            // The engine here knows of no promise or reservation in a ResourceQuota.
            Some((reason::WAITING_FOR_QUOTA, why)) if why.has(CauseType::QuotaExceeded) => {
                Notice::new(reason::WAITING_FOR_QUOTA, why)
            }
            Some((reason::UNSCHEDULABLE, why)) => Notice::new(reason::UNSCHEDULABLE, why),
            Some((reason::WAITING_FOR_NODES, why)) if has_quota => Notice::new(reason::WAITING_FOR_NODES, why),
            _ if has_quota && self.lacks_nodes => {
                Notice::new(reason::WAITING_FOR_NODES, "it is behind a Job for which the nodes have no room")
            }
            _ => explanation.notice,
        };
        Some((waiting, explanation))
    }

    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    pub fn start(&self, object: &AnyObject) -> Option<QueueEstimate> {
        let created = time::opt(&object.metadata().creation_timestamp)?;
        let is_new = stored_refusal(object).is_none() && self.now < time::later(created, CONSIDERED_SECONDS);
        let forecast = self.starts.get(&id(object)).filter(|start| is_new || !start.bases.is_empty());
        let Some(hold) = hold(object) else { return forecast.map(Estimate::to_message) };
        let bases = BTreeSet::from([if hold.preempting { Basis::Preemption } else { Basis::Deadlines }]);
        let held = time::opt(&hold.expected_start).map(|at| Estimate { at, bases });
        let start = match stored_refusal(object)?.0 {
            // The hold tells only when its nodes are free at the latest.
            reason::WAITING_FOR_QUOTA if forecast?.bases.contains(&Basis::EarlierRuns) => forecast?,
            reason::WAITING_FOR_QUOTA => std::cmp::max_by_key(forecast?, held.as_ref()?, |start| start.at),
            _ => held.as_ref()?,
        };
        self.stuck_node(object).is_none().then(|| start.to_message())
    }

    /// `position` counts from 1.
    pub fn waiting_entry(&mut self, member: &Member, position: usize) -> Option<QueueEntry> {
        let object = member.object.decode();
        let hold = hold(&object).cloned().unwrap_or_default();
        let (Waiting { shape, since, order, .. }, Explanation { notice, .. }) = self.explain(&object)?;
        let requests = shape.requests.iter().filter_map(|(name, text)| Some((name, Quantity::parse(text).ok()?)));
        Some(QueueEntry {
            position: count(position),
            priority: order.priority,
            since: Some(time::to_time(since)),
            reason: notice.reason.to_owned(),
            message: text::line(&notice.why.message, MESSAGE_MAX),
            expected_start: self.start(&object),
            flavors: queue_text::flavors(&hold.flavors),
            node_count: count(hold.nodes.len()),
            nodes: hold.nodes.into_iter().take(NAMES_MAX).collect(),
            ..entry(&object, member.local_queue(), requests, shape.count)
        })
    }

    /// Why not all the Pods of an admitted workload run.
    fn holder_cause(&self, holder: &Holder, object: &AnyObject) -> Option<(String, String)> {
        if holder.admitted.stopping {
            let eviction = status(object).and_then(|status| status.eviction.as_ref());
            let (reason, message) =
                eviction.map_or(("Stopping", "its Pods are stopping"), |it| (&it.reason, &it.message));
            let stuck = self.unreachable(holder.nodes()).map(|node| format!("node {node} {UNREACHABLE}; "));
            return Some((reason.to_owned(), stuck.unwrap_or_default() + message));
        }
        let job = object.downcast_ref::<Job>();
        let waits = |job: &&Job| holder.is_idle() || job.status.as_ref().is_some_and(|status| status.waiting.is_some());
        match job.filter(waits).map(|job| api::why::of(job, self.now)).filter(|why| !why.line.is_empty()) {
            Some(why) => Some((why.reason, why.line)),
            None if holder.is_idle() => Some((reason::NOT_STARTED.to_owned(), "no Pod runs yet".to_owned())),
            None => {
                let pods = queue_text::pods(job_demand::held(job?).filter(|it| it.pending > 0)?.pending);
                Some((reason::WAITING_FOR_QUOTA.to_owned(), format!("waits to start another {pods}")))
            }
        }
    }

    pub fn holder_entry(&self, holder @ Holder { id, admitted, object, .. }: &Holder) -> QueueEntry {
        let (object, nodes) = (object.decode(), holder.nodes());
        let (reason, message) = self.holder_cause(holder, &object).unwrap_or_default();
        let requests = admitted.requests.iter().map(|(name, amount)| (name, queueing::quantity(name, *amount)));
        QueueEntry {
            priority: admitted.order.priority,
            since: Some(time::to_time(admitted.since)),
            reason: text::line(&reason, api::why::REASON_MAX),
            message: text::line(&message, MESSAGE_MAX),
            flavors: queue_text::flavors(&admitted.flavors),
            nodes: nodes.iter().take(NAMES_MAX).map(|node| (*node).to_owned()).collect(),
            node_count: count(nodes.len()),
            idle: holder.is_idle(),
            expected_end: self.ends.get(id).map(Estimate::to_message),
            ..entry(&object, split_key(&admitted.local_queue).1, requests, admitted.count)
        }
    }

    /// How many workloads hold quota in the other queues of the cohort, and the first that the caller may read.
    pub fn cohort_holders(
        &self,
        snapshot: &Snapshot,
        own: &str,
        reader: &mut Reader<'_>,
        limit: usize,
    ) -> (i32, Vec<QueueEntry>) {
        let mut queues = snapshot.cohort(own);
        queues.retain(|name| *name != own);
        queues.sort_by_cached_key(|name| {
            self.engine.queue_report(name).is_none_or(|it| it.usage.iter().all(|it| it.borrowed == 0))
        });
        let holders = || queues.iter().flat_map(|name| snapshot.holders(name));
        let named: Vec<&Holder> = holders().filter(|holder| reader.may_read(&holder.object)).take(limit).collect();
        let entry = |holder: &Holder| {
            let queue = Some(&*holder.admitted.cluster_queue).filter(|name| reader.may_see(snapshot, name));
            QueueEntry { cluster_queue: queue.unwrap_or_default().to_owned(), ..self.holder_entry(holder) }
        };
        (count(holders().count()), named.into_iter().map(entry).collect())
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
pub(super) fn stored_refusal(object: &AnyObject) -> Option<(&str, Diagnosis)> {
    api::why::refusal(object.downcast_ref()?).map(|it| (it.reason.as_str(), it.diagnosis()))
}

fn status(object: &AnyObject) -> Option<&JobQueueStatus> {
    queue::of_job(object.downcast_ref()?)
}

fn hold(object: &AnyObject) -> Option<&JobHold> {
    status(object)?.hold.as_ref()
}

/// The end of the grace period of a workload whose Pods are being stopped.
fn stopped_by(object: &AnyObject, now: Instant) -> Instant {
    let Some(job) = object.downcast_ref::<Job>() else {
        return time::opt(&object.metadata().deletion_timestamp).unwrap_or(now);
    };
    let evicted = queue::of_job(job).and_then(|place| time::opt(&place.eviction.as_ref()?.time));
    let grace =
        job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref()?.termination_grace_period_seconds);
    let cap = job_demand::held(job).and_then(|admission| admission.max_grace_seconds);
    time::later(evicted.unwrap_or(now), grace.into_iter().chain(cap).min().unwrap_or_default())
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
        interruptions: status(object).map_or(0, |status| status.evictions.max(count(status.interruptions.len()))),
        requests,
        ..QueueEntry::default()
    }
}
