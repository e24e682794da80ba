//! What the engine can tell about a queue or a waiting workload.

use std::sync::Arc;

use api::meta::key_of;
use api::proto::kueue_v1beta2::{RememberedUsage, RememberedUser};
use api::queue::StopPolicy;

use crate::amount::{Amounts, Name, Slot, Totals};
use crate::fit;
use crate::layout::Layout;
use crate::notice::{Notice, reason};
use crate::rank::borrowed_fraction;
use crate::state::{Engine, Local, Queue};
use crate::workload::Id;

const REMEMBERED_USERS_MAX: usize = 1000;

/// The state of a ClusterQueue or LocalQueue.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueueReport {
    pub cohort: Option<String>,
    /// Why it admits nothing.
    pub inactive: Option<Notice>,
    /// The workloads that are ready to run and have no quota.
    pub pending: usize,
    /// Those of them that only a change of the configuration can admit.
    pub inadmissible: usize,
    pub admitted: usize,
    /// The largest fraction that it borrows of any resource, in thousandths, divided by its weight.
    pub weighted_share: i64,
    pub usage: Vec<Usage>,
    /// What a new leader needs for fair sharing.
    pub remembered: Option<RememberedUsage>,
}

/// The usage and quota of one resource in one flavor. For a LocalQueue, the quota is its ClusterQueue's.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    pub flavor: String,
    pub resource: String,
    pub used: i128,
    pub borrowed: i128,
    pub nominal: i128,
    pub borrowing_limit: Option<i128>,
    pub lending_limit: Option<i128>,
}

/// Why a workload waits.
#[derive(Clone, Debug, PartialEq)]
pub struct Explanation {
    pub notice: Arc<Notice>,
    /// Empty if quota is not the obstacle, or if it fits but must let another workload go first.
    pub short: Vec<Shortage>,
}

/// A resource of which a flavor has too little for a workload at its smallest size.
#[derive(Clone, Debug, PartialEq)]
pub struct Shortage {
    pub flavor: String,
    pub resource: String,
    pub requested: i128,
    pub free: i128,
    /// What the queue could have with nothing else admitted in its cohort.
    pub maximum: i128,
}

fn usage(layout: &Layout, used: &Totals) -> Vec<Usage> {
    let listed = || layout.quotas.iter().map(|(slot, _)| slot);
    let unlisted = used.iter().map(|(slot, _)| slot).filter(|slot| listed().all(|known| known != *slot));
    let usage = |slot: &Slot| {
        let (used, limits) = (used.get(slot), layout.quota(slot).limits);
        Usage {
            flavor: slot.flavor.to_string(),
            resource: slot.resource.to_string(),
            used,
            borrowed: (used - limits.nominal).max(0),
            nominal: limits.nominal,
            borrowing_limit: limits.borrowing,
            lending_limit: limits.lending,
        }
    };
    listed().chain(unlisted).map(usage).collect()
}

fn inadmissible(local: &Local) -> usize {
    let blocked = local.classes.iter().filter(|(shape, class)| class.fit.is_none() && shape.held.is_none());
    blocked.map(|(_, class)| class.members.len()).sum()
}

fn remembered(queue: &Queue, half_life: f64) -> Option<RememberedUsage> {
    let at = queue.users.values().map(|user| user.average.since).fold(queue.average.since, Option::max)?;
    let users = queue
        .users
        .iter()
        .map(|(name, it)| RememberedUser { name: name.to_string(), share: it.average.billionths(at, half_life) });
    let mut users: Vec<RememberedUser> = users.collect();
    users.sort_by_key(|user| std::cmp::Reverse(user.share));
    users.truncate(REMEMBERED_USERS_MAX);
    Some(RememberedUsage { time: Some(api::time::to_time(at)), share: queue.average.billionths(at, half_life), users })
}

impl Engine {
    /// `None` if there is no such ClusterQueue.
    pub fn queue_report(&self, name: &str) -> Option<QueueReport> {
        let queue = self.queues.get(name).filter(|queue| queue.exists)?;
        let locals = || queue.locals.iter().map(|key| &self.locals[key]);
        let fraction = borrowed_fraction(queue, &self.pools[&queue.pool], &[]);
        let shares = queue.spec.cohort.is_some();
        let mut usage = usage(&queue.layout, &queue.used);
        // A queue that was shrunk below its usage has nobody to borrow from.
        usage.iter_mut().filter(|_| !shares).for_each(|usage| usage.borrowed = 0);
        Some(QueueReport {
            cohort: queue.spec.cohort.as_ref().map(Name::to_string),
            inactive: queue.inactive.as_deref().cloned(),
            pending: locals().map(|local| local.pending).sum(),
            inadmissible: locals().map(inadmissible).sum(),
            admitted: queue.holders.len(),
            // With a weight of 0 this saturates to the largest value, as in Kueue.
            weighted_share: if shares && fraction > 0.0 {
                (fraction * 1000.0 / queue.spec.weight).ceil() as i64
            } else {
                0
            },
            usage,
            remembered: remembered(queue, self.pools[&queue.pool].half_life()),
        })
    }

    /// What the workloads of a ClusterQueue use of the resources that it does not list.
    pub fn unlisted_usage(&self, name: &str) -> Amounts {
        self.queues.get(name).map(|queue| queue.unlisted.all.clone()).unwrap_or_default()
    }

    /// `None` if there is no such LocalQueue.
    pub fn local_report(&self, namespace: &str, name: &str) -> Option<QueueReport> {
        let local = self.locals.get(key_of(namespace, name).as_str())?;
        let spec = local.spec.as_ref()?;
        let queue: &Queue = &self.queues[&spec.cluster_queue];
        let inactive = if spec.stop != StopPolicy::None {
            Some((reason::STOPPED, format!("LocalQueue {name} is held")))
        } else if !queue.exists {
            Some((reason::CLUSTER_QUEUE_DOES_NOT_EXIST, format!("ClusterQueue {} does not exist", spec.cluster_queue)))
        } else {
            queue.inactive.as_ref().map(|notice| (reason::CLUSTER_QUEUE_IS_INACTIVE, notice.why.message.clone()))
        };
        Some(QueueReport {
            cohort: queue.spec.cohort.as_ref().map(Name::to_string),
            inactive: inactive.map(|(reason, message)| Notice { reason, why: message.into(), hold: None }),
            pending: local.pending,
            inadmissible: inadmissible(local),
            admitted: local.holders.len(),
            weighted_share: 0,
            usage: usage(&queue.layout, &local.used),
            remembered: None,
        })
    }

    /// `None` if the workload does not wait.
    pub fn explain(&self, id: &Id) -> Option<Explanation> {
        let (notice, shape) = (self.notice(id)?, &self.waiting.get(id)?.shape);
        let fit = self.evaluate(shape).0.filter(|_| notice.reason == reason::WAITING_FOR_QUOTA);
        let shortage = fit.and_then(|fit| self.resource_quota_shortage(id, &fit));
        let notice = shortage.map_or(notice, |why| Notice::new(reason::WAITING_FOR_QUOTA, why));
        let mut short = Vec::new();
        if let Ok(name) = self.open_queue(&shape.local_queue) {
            let queue = &self.queues[name];
            let (pool, quotas) = (&self.pools[&queue.pool], &queue.layout.quotas);
            let free =
                |index: usize| quotas[index].1.available(queue.used.get(&quotas[index].0), pool.free(&quotas[index].0));
            let requests = fit::requests(shape, (name, &queue.spec), &queue.layout, &self.flavors).unwrap_or_default();
            for request in requests.iter().filter(|request| request.first_within(shape.min_count, free).is_none()) {
                let amounts = request.flavors.iter().flat_map(|flavor| request.amounts(*flavor, shape.min_count));
                short.extend(amounts.filter(|(index, amount)| *amount > free(*index)).map(|(index, requested)| {
                    let (slot, quota) = &quotas[index];
                    Shortage {
                        flavor: slot.flavor.to_string(),
                        resource: slot.resource.to_string(),
                        requested,
                        free: free(index),
                        maximum: quota.available(0, pool.quota.get(slot)),
                    }
                }));
            }
        }
        Some(Explanation { notice, short })
    }
}
