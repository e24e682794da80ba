//! Where a Job stands in its queue.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use api::meta::Object;
use api::{job_demand, queue};
use proto::batch_v1::Job;
use proto::kueue_v1beta2::LocalQueue;
use proto::raftsman_v1::{QueuePlace, QueueShortage};
use queueing::{Notice, Order, Shortage, reason};

use super::outlook::{Outlook, count, stored_refusal};
use super::reader::Reader;
use super::snapshot::Snapshot;
use crate::model::context::RequestContext;
use crate::model::object::AnyObject;
use crate::model::resource::resource_of;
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
        // The snapshot may be newer than the Job.
        (place.position, place.waiting) = (count(ahead + 1), count(waiting.len().max(ahead + 1)));
        place.expected_start = self.outlook(&place.cluster_queue).and_then(|(_, outlook)| outlook.start(job.uid()));
        Some(place)
    }

    /// All of the Job's place, and why it waits if that is known better than its conditions tell.
    pub fn explain(&mut self, job: &Job) -> Option<(QueuePlace, Option<Arc<Notice>>)> {
        let mut place = self.position(job)?;
        if job_demand::held(job).is_some() || job_demand::of(job).is_none() {
            return Some((place, None));
        }
        let mut reader = Reader::new(self.registry, &self.ctx.identity);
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
        place.shortages = explanation.short.iter().map(shortage).collect();
        let is_admissible =
            [reason::WAITING_FOR_QUOTA, reason::WAITING_FOR_PREEMPTED].contains(&explanation.notice.reason);
        place.no_estimate = match &place.expected_start {
            Some(_) => String::new(),
            None if !is_admissible => "the Job or its queue must be changed first".to_owned(),
            None if position > outlook.horizon => format!("only the first {} Jobs get an estimate", outlook.horizon),
            None if outlook.is_partial => {
                "the Jobs that go first are too many, or have no deadline and no earlier runs".to_owned()
            }
            None => "the Jobs that go first have no deadline and no earlier runs".to_owned(),
        };
        // Its conditions then say whether the controllers have seen it.
        let is_unseen = is_admissible && explanation.short.is_empty() && stored_refusal(&object).is_none();
        Some((place, (!is_unseen).then_some(explanation.notice)))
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
