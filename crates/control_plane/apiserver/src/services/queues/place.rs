//! Where a Job stands in its queue.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosed, Diagnosis};
use api::meta::Object;
use api::time::Instant;
use api::why::node::TroubledNodes;
use api::why::{self, queue_text, reason};
use api::{job_demand, queue};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::resource_of;
use proto::batch_v1::Job;
use proto::core_v1::Node;
use proto::kueue_v1beta2::LocalQueue;
use proto::raftsman_v1::{QueuePlace, QueueShortage};
use queueing::{Explanation, Notice, Order, Shortage};

use super::outlook::{Outlook, count, stored_refusal};
use super::reader::Reader;
use super::snapshot::{Snapshot, all};
use crate::registry::Registry;

/// Entries that are ahead, and that hold quota.
const NAMED_MAX: usize = 5;
/// The cohorts that one request forecasts. Jobs of further cohorts get a position, but no expected start.
const FORECASTS_MAX: usize = 10;

/// Places Jobs that the caller may see. Nothing is computed until one of them waits for quota.
pub(crate) struct Places<'a> {
    registry: &'a Registry,
    ctx: &'a RequestContext,
    snapshot: OnceCell<Snapshot>,
    /// By the first ClusterQueue of the cohort.
    outlooks: HashMap<String, Outlook<'a>>,
}

impl<'a> Places<'a> {
    pub fn new(registry: &'a Registry, ctx: &'a RequestContext) -> Places<'a> {
        Places { registry, ctx, snapshot: OnceCell::new(), outlooks: HashMap::new() }
    }

    /// The Job's queues, position and expected start. `None` if it is not queued.
    pub fn position(&mut self, job: &Job) -> Option<QueuePlace> {
        let status = queue::of_job(job)?;
        let mut place = QueuePlace { local_queue: status.name.clone(), ..QueuePlace::default() };
        if let Some(admission) = &status.admission {
            return Some(QueuePlace { cluster_queue: admission.cluster_queue.clone(), ..place });
        }
        let key = api::meta::key_of(job.namespace(), &status.name);
        let Some(local) = self.registry.caches.kind(resource_of::<LocalQueue>()).get(&key) else { return Some(place) };
        place.cluster_queue = local.field("spec.clusterQueue").to_owned();
        if job_demand::of(job).is_none() {
            return Some(place);
        }
        let (own, key) = (Order::of(status), job.key());
        let waiting = self.snapshot().waiting(&place.cluster_queue);
        let ahead = waiting.partition_point(|member| (member.order, member.object.key()) < (own, &key));
        if unschedulable(job).is_some() && waiting.get(ahead).is_none_or(|member| member.object.key() != key) {
            return Some(place);
        }
        let object: AnyObject = Box::new(job.clone());
        // The snapshot may be newer than the Job.
        (place.position, place.waiting) = (count(ahead + 1), count(waiting.len().max(ahead + 1)));
        place.expected_start = self.outlook(&place.cluster_queue).and_then(|(_, outlook)| outlook.start(&object));
        Some(place)
    }

    /// All of the Job's place, and why it waits if that is known better than its conditions tell.
    pub fn explain(&mut self, job: &Job) -> Option<(QueuePlace, Option<Arc<Notice>>)> {
        let mut place = self.position(job)?;
        if job_demand::held(job).is_some() {
            let holder = self.snapshot().holders(&place.cluster_queue).iter().find(|holder| *holder.id == *job.uid());
            // Its entry needs no forecast.
            place.entry =
                holder.map(|it| Outlook::new(self.registry, self.snapshot(), &[], self.ctx.now).holder_entry(it));
        }
        let without_nodes = unschedulable(job).map(|why| self.with_node_troubles(job, why));
        if job_demand::held(job).is_some()
            || job_demand::of(job).is_none()
            || (place.position == 0 && without_nodes.is_some())
        {
            return Some((place, without_nodes.filter(|_| job_demand::of(job).is_some())));
        }
        let (mut reader, now) = (Reader::new(self.registry, &self.ctx.identity), self.ctx.now);
        let (snapshot, outlook) = self.outlook(&place.cluster_queue)?;
        let object: AnyObject = Box::new(job.clone());
        let Some((_, explanation)) = outlook.explain(&object) else { return Some((place, None)) };
        let position = usize::try_from(place.position).unwrap_or_default();
        let ahead = (1..position).zip(snapshot.waiting(&place.cluster_queue));
        let ahead = ahead.filter(|(_, member)| reader.may_read(&member.object)).take(NAMED_MAX);
        place.ahead = ahead.filter_map(|(position, member)| outlook.waiting_entry(member, position)).collect();
        let holders = snapshot.holders(&place.cluster_queue);
        let named = holders.iter().filter(|holder| reader.may_read(&holder.object)).take(NAMED_MAX);
        (place.admitted, place.holders) = (count(holders.len()), named.map(|it| outlook.holder_entry(it)).collect());
        (place.cohort_admitted, place.cohort_holders) =
            outlook.cohort_holders(snapshot, &place.cluster_queue, &mut reader, NAMED_MAX);
        let own = snapshot.waiting(&place.cluster_queue).get(position.saturating_sub(1));
        place.entry = own.filter(|it| it.object.key() == job.key()).and_then(|it| outlook.waiting_entry(it, position));
        place.shortages = explanation.short.iter().map(shortage).collect();
        if place.expected_start.is_none() {
            place.no_estimate = no_estimate(outlook, &explanation, position);
        }
        // Its conditions then say whether the controllers have seen it.
        let is_unseen = explanation.notice.reason == reason::WAITING_FOR_QUOTA
            && explanation.short.is_empty()
            && !explanation.notice.why.has(CauseType::QuotaExceeded)
            && stored_refusal(&object).is_none();
        let notice = behind_first(&place, &explanation, now).unwrap_or(explanation.notice);
        Some((place, without_nodes.or((!is_unseen).then_some(notice))))
    }

    /// The scheduler sees only the taints of nodes that are unreachable or under pressure.
    fn with_node_troubles(&self, job: &Job, why: Diagnosis) -> Arc<Notice> {
        let mut troubled = TroubledNodes::default();
        if why.has(CauseType::UntoleratedTaint) && !why.has(CauseType::NeverFits) {
            for node in all::<Node>(&self.registry.caches, "").filter(|node| api::why::node::selects(job, node)) {
                troubled.update(None, Some(&node));
            }
        }
        Notice::new(reason::UNSCHEDULABLE, troubled.explain(why))
    }

    fn snapshot(&self) -> &Snapshot {
        self.snapshot.get_or_init(|| Snapshot::take(&self.registry.caches))
    }

    fn outlook(&mut self, cluster_queue: &str) -> Option<(&Snapshot, &mut Outlook<'a>)> {
        let (registry, now) = (self.registry, self.ctx.now);
        let snapshot = self.snapshot.get_or_init(|| Snapshot::take(&registry.caches));
        let cohort = snapshot.cohort(cluster_queue);
        let key = *cohort.first()?;
        if self.outlooks.len() >= FORECASTS_MAX && !self.outlooks.contains_key(key) {
            return None;
        }
        let outlook =
            self.outlooks.entry(key.to_owned()).or_insert_with(|| Outlook::new(registry, snapshot, &cohort, now));
        Some((snapshot, outlook))
    }
}

/// Why a Job fits no usable node.
fn unschedulable(job: &Job) -> Option<Diagnosis> {
    why::refusal(job).filter(|it| it.reason == reason::UNSCHEDULABLE).map(Diagnosed::diagnosis)
}

/// For a Job whose quota is free, but that has not passed the first of its queue.
fn behind_first(place: &QueuePlace, Explanation { notice, short }: &Explanation, now: Instant) -> Option<Arc<Notice>> {
    let first = place.ahead.first().filter(|it| it.position == 1 && short.is_empty())?;
    let start = queue_text::when(first.expected_start.as_ref()?, now);
    let text =
        format!("{} {}/{} goes first, and is expected to start {start}", first.kind, first.namespace, first.name);
    let is_unexplained = (notice.reason == reason::WAITING_FOR_QUOTA && !notice.why.has(CauseType::QuotaExceeded))
        || (notice.reason == reason::WAITING_FOR_NODES && notice.why.causes.is_empty());
    is_unexplained.then(|| Notice::new(notice.reason, Diagnosis::new(text, CauseType::ReservedForOthers)))
}

fn no_estimate(outlook: &Outlook<'_>, Explanation { notice, short }: &Explanation, position: usize) -> String {
    let cause = match notice.reason {
        reason::UNSCHEDULABLE => "no usable node fits the Job",
        reason::WAITING_FOR_NODES => "it depends on when the nodes have room",
        reason::WAITING_FOR_PREEMPTED if notice.why.has(CauseType::NodeUnreachable) => "a node is unreachable",
        reason::WAITING_FOR_PREEMPTED => "it depends on when the preempted Pods stop",
        other if other != reason::WAITING_FOR_QUOTA => "the Job or its queue must be changed first",
        _ if outlook.lacks_nodes => "a Job that may go first waits for nodes",
        _ if position > outlook.horizon => &format!("only the first {} Jobs get an estimate", outlook.horizon),
        _ if notice.why.has(CauseType::QuotaExceeded) => "it depends on when other Pods of the namespace end",
        _ if short.is_empty() => "the free quota is kept for another Job, or its nodes cannot take this one",
        _ if outlook.is_partial => "the Jobs that go first are too many, or have no deadline and no earlier runs",
        _ => "the Jobs that go first have no deadline and no earlier runs",
    };
    cause.to_owned()
}

fn shortage(short: &Shortage) -> QueueShortage {
    let amount = |amount: i128| queueing::quantity(&short.resource, amount.max(0)).to_string();
    QueueShortage {
        flavor: short.flavor.clone(),
        resource: short.resource.clone(),
        requested: amount(short.requested),
        free: amount(short.free),
        maximum: amount(short.maximum),
    }
}
