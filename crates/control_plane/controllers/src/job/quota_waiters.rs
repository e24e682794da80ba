//! Reconciles the Jobs that a ResourceQuota holds back when it has room for them.
//!
//! Each Job waits for the one limit that it reached. When that limit has room, only the oldest Jobs that fit are woken. Waking all
//! would make every Pod that ends cost as much as the whole backlog.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::meta::{Object, key_of, split_key};
use api::proto::batch_v1::Job;
use api::proto::core_v1::ResourceQuota;
use api::quantity::Quantity;
use api::quota::{self, Shortage};
use api::time::Instant;
use client::WorkQueue;
use client::informer::Informer;
use parking_lot::Mutex;

use crate::cache::informers::{Informers, NAMESPACE};
use crate::cache::job_view::JobView;

/// How often room is offered again, because a Job that was woken may not have taken it.
const RECHECK: Duration = Duration::from_millis(500);

/// The key of a quota, and the name of one of its limits.
type Limit = (String, String);
/// A Job's creation time, which has whole seconds, its sequence number if it is queued, and its key.
type Place = ((Option<Instant>, i64), String);

fn place(job: &Job) -> Place {
    ((job.created_at(), api::queue::of_job(job).map_or(0, |queue| queue.sequence)), job.key())
}

struct Waiter {
    /// What the Job needs to create any Pod, and to create all that it wants.
    least: Quantity,
    most: Quantity,
    /// If the Job has changed since and has not waited again, it probably wants nothing.
    resource_version: String,
}

#[derive(Default)]
struct Waiters {
    by_limit: BTreeMap<Limit, BTreeMap<Place, Waiter>>,
    by_job: HashMap<String, (Limit, Place)>,
}

impl Waiters {
    fn insert(&mut self, limit: Limit, place: Place, waiter: Waiter) {
        self.remove(&place.1);
        self.by_job.insert(place.1.clone(), (limit.clone(), place.clone()));
        self.by_limit.entry(limit).or_default().insert(place, waiter);
    }

    fn remove(&mut self, job: &str) {
        let Some((limit, place)) = self.by_job.remove(job) else { return };
        let is_empty = self.by_limit.get_mut(&limit).is_some_and(|waiting| {
            waiting.remove(&place);
            waiting.is_empty()
        });
        if is_empty {
            self.by_limit.remove(&limit);
        }
    }

    /// Removes and returns the Jobs that `free` is enough for; all of them if the limit no longer exists.
    fn take(
        &mut self,
        limit: &Limit,
        mut free: Option<Quantity>,
        is_current: impl Fn(&str, &str) -> bool,
    ) -> Vec<String> {
        let mut woken = Vec::new();
        for ((_, job), waiter) in self.by_limit.get(limit).into_iter().flatten() {
            if free.is_some_and(|free| free.signum() <= 0) {
                break;
            }
            if free.is_none_or(|free| waiter.least <= free) {
                woken.push(job.clone());
                if is_current(job, &waiter.resource_version) {
                    free = free.map(|free| free.minus(waiter.most));
                }
            }
        }
        woken.iter().for_each(|job| self.remove(job));
        woken
    }
}

struct Shared {
    waiters: Mutex<Waiters>,
    jobs: Informer<JobView>,
    quotas: Informer<ResourceQuota>,
    queue: WorkQueue,
}

impl Shared {
    /// Offers the room of one quota, or of all.
    fn offer(&self, quota_key: Option<&str>) {
        let mut waiters = self.waiters.lock();
        let limits = waiters.by_limit.range((quota_key.unwrap_or_default().to_owned(), String::new())..);
        let limits = limits.map(|(limit, _)| limit).take_while(|(key, _)| quota_key.is_none_or(|wanted| wanted == key));
        for limit in limits.cloned().collect::<Vec<_>>() {
            let free = self.quotas.get_key(&limit.0).and_then(|quota| quota::free(&quota, &limit.1));
            let is_current =
                |job: &str, seen: &str| self.jobs.get_key(job).is_some_and(|job| job.resource_version == seen);
            waiters.take(&limit, free, is_current).into_iter().for_each(|job| self.queue.add(job));
        }
    }

    /// The rules have changed, so any Job in the namespace of the policy with this key may go on.
    fn wake_namespace(&self, policy_key: &str) {
        let jobs = self.jobs.by_index(NAMESPACE, split_key(policy_key).0);
        jobs.iter()
            .filter(|job| !job.state.is_finished())
            .for_each(|job| self.queue.add(key_of(&job.namespace, &job.name)));
    }
}

pub struct QuotaWaiters(Arc<Shared>);

impl QuotaWaiters {
    /// Also enqueues the unfinished Jobs of a namespace whose limit ranges or quotas are changed.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> QuotaWaiters {
        let (jobs, quotas) = (informers.jobs.clone(), informers.policies.quotas.clone());
        let shared = Arc::new(Shared { waiters: Mutex::default(), jobs, quotas, queue });
        let weak = Arc::downgrade(&shared);
        informers.policies.quotas.on_change(move |delta| {
            let Some(shared) = weak.upgrade() else { return };
            if delta.old.as_ref().map(|quota| &quota.spec) == delta.new.as_ref().map(|quota| &quota.spec) {
                shared.offer(Some(&delta.key));
            } else {
                shared.wake_namespace(&delta.key);
            }
        });
        let weak = Arc::downgrade(&shared);
        informers.policies.limit_ranges.on_change(move |delta| {
            weak.upgrade().iter().for_each(|shared| shared.wake_namespace(&delta.key));
        });
        let weak = Arc::downgrade(&shared);
        informers.jobs.on_change(move |delta| {
            if delta.new.is_none() {
                weak.upgrade().iter().for_each(|shared| shared.waiters.lock().remove(&delta.key));
            }
        });
        tokio::spawn(recheck(Arc::downgrade(&shared)));
        QuotaWaiters(shared)
    }

    /// Enqueues the Job when there is room for `pods` of its Pods. Each reconcile that `shortage` holds back must call this.
    pub fn wait(&self, job: &Job, shortage: &Shortage, pods: usize) {
        if shortage.resource.is_empty() {
            return;
        }
        let times = |count: usize| shortage.per_pod.times(i64::try_from(count).unwrap_or(i64::MAX));
        let (least, most) = (times(pods), times(pods.max(shortage.missing)));
        let waiter = Waiter { least, most, resource_version: job.resource_version().to_owned() };
        let limit = (key_of(job.namespace(), &shortage.quota), shortage.resource.to_string());
        self.0.waiters.lock().insert(limit, place(job), waiter);
    }
}

async fn recheck(shared: Weak<Shared>) {
    loop {
        tokio::time::sleep(RECHECK).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.offer(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_jobs_of_one_second_keep_their_order() {
        let [z, a] = [("z", 1), ("a", 2)].map(|(name, sequence)| {
            let job = serde_json::json!({"metadata": {"name": name}, "status": {"queue": {"sequence": sequence}}});
            place(&api::proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value)
        });
        assert!(z < a);
    }

    #[test]
    fn only_the_oldest_jobs_that_fit_are_woken() {
        let (mut waiters, limit) = (Waiters::default(), ("ns/q".to_owned(), "pods".to_owned()));
        for (second, job, pods) in [(5, "new", 1), (1, "gang", 4), (2, "changed", 1), (3, "b", 1), (4, "a", 1)] {
            let pods = Quantity::whole(pods);
            let waiter = Waiter { least: pods, most: pods, resource_version: String::new() };
            waiters.insert(limit.clone(), ((Instant::from_timestamp(second, 0), 0), job.to_owned()), waiter);
        }
        let mut take = |free: Option<i64>| waiters.take(&limit, free.map(Quantity::whole), |job, _| job != "changed");
        assert_eq!(take(Some(0)), [""; 0]);
        assert_eq!(take(Some(2)), ["changed", "b", "a"]);
        assert_eq!(take(None), ["gang", "new"]);
        assert!(waiters.by_job.is_empty() && waiters.by_limit.is_empty());
    }
}
