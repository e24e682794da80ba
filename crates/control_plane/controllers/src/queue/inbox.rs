//! Collects the keys of objects that have changed, while this process leads. The leader reads their current state.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::core_v1::ResourceQuota;
use api::quota::Usage;
use client::informer::{Delta, Informer};
use parking_lot::Mutex;
use queueing::Id;
use tokio::sync::Notify;

use crate::cache::informers::{Informers, NAMESPACE};
use crate::cache::job_view::JobView;
use crate::cache::pod_queue::PodQueue;
use crate::cache::pod_view::PodView;

/// An object that configures queues, by its key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    Flavor(Arc<str>),
    Cohort(Arc<str>),
    ClusterQueue(Arc<str>),
    Namespace(Arc<str>),
    LocalQueue(Arc<str>),
    Node(Arc<str>),
    /// The LimitRanges and ResourceQuotas of this namespace.
    Limits(Arc<str>),
    /// Any PriorityClass.
    Priorities,
}

pub struct JobChange {
    pub key: Arc<str>,
    pub id: Id,
    /// Its resourceVersion; for a Job that is gone, the last one that was seen.
    pub version: i64,
    pub is_gone: bool,
}

#[derive(Default)]
pub struct Changes {
    pub settings: BTreeSet<Setting>,
    /// In revision order.
    pub jobs: VecDeque<JobChange>,
    /// A Pod's key, and the workload that it has joined, changed or left.
    pub pods: Vec<(Arc<str>, Id)>,
    /// The keys of Pods whose [`other_usage`] has changed.
    pub other_pods: Vec<Arc<str>>,
}

#[derive(Default)]
pub struct Inbox {
    /// `None` on a standby.
    changes: Mutex<Option<Changes>>,
    arrived: Notify,
}

pub fn version(resource_version: &str) -> i64 {
    resource_version.parse().unwrap_or_default()
}

pub fn workload_of(pod: &PodView) -> Option<&str> {
    Some(pod.queue.as_ref()?.workload_uid(&pod.uid))
}

/// What a Pod uses of ResourceQuotas, unless the admission of a Job covers that.
pub fn other_usage(pod: &PodView) -> Option<&Usage> {
    (!matches!(pod.queue.as_deref(), Some(PodQueue::Charged(_)))).then_some(&*pod.quota_usage)
}

impl Inbox {
    pub fn follow(informers: &Informers) -> Arc<Inbox> {
        let (inbox, queues) = (Arc::new(Inbox::default()), &informers.queues);
        inbox.follow_setting(&queues.flavors, Setting::Flavor, |_, _| false);
        inbox.follow_setting(&queues.cohorts, Setting::Cohort, |_, _| false);
        inbox.follow_setting(&queues.cluster_queues, Setting::ClusterQueue, |old, new| {
            (&old.spec, &old.meta().annotations, old.is_deleting())
                == (&new.spec, &new.meta().annotations, new.is_deleting())
        });
        inbox.follow_setting(&queues.local_queues, Setting::LocalQueue, |old, new| old.spec == new.spec);
        inbox.follow_setting(&informers.namespaces, Setting::Namespace, |old, new| {
            old.meta().labels == new.meta().labels
        });
        inbox.follow_setting(&informers.nodes, Setting::Node, |old, new| {
            queueing::capacity_of(old) == queueing::capacity_of(new)
        });
        let in_namespace = |key: Arc<str>| Setting::Limits(api::meta::split_key(&key).0.into());
        inbox.follow_setting(&informers.policies.limit_ranges, in_namespace, |old, new| old.spec == new.spec);
        inbox.follow_setting(&informers.policies.quotas, in_namespace, |old, new| old.spec == new.spec);
        inbox.follow_setting(&informers.policies.priority_classes, |_| Setting::Priorities, |_, _| false);
        let (for_jobs, for_pods) = (inbox.clone(), inbox.clone());
        informers.jobs.on_change(move |delta| for_jobs.job_changed(delta));
        let quotas = informers.policies.quotas.clone();
        informers.pods.on_change(move |delta| {
            for_pods.pod_changed(delta);
            for_pods.other_pod_changed(delta, &quotas);
        });
        inbox
    }

    fn follow_setting<K: Kind>(
        self: &Arc<Self>,
        informer: &Informer<K>,
        setting: fn(Arc<str>) -> Setting,
        is_same: fn(&K, &K) -> bool,
    ) {
        let inbox = self.clone();
        informer.on_change(move |delta| {
            let both = delta.old.as_deref().zip(delta.new.as_deref());
            if !both.is_some_and(|(old, new)| old.uid() == new.uid() && is_same(old, new)) {
                inbox.add(|changes| changes.settings.extend([setting(delta.key.clone())]));
            }
        });
    }

    fn job_changed(&self, delta: &Delta<JobView>) {
        let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
        let gone = old.filter(|old| new.is_none_or(|new| new.uid != old.uid));
        for (job, is_gone) in [(gone, true), (new, false)] {
            if let Some(job) = job.filter(|job| job.is_queued) {
                let (key, id, version) = (delta.key.clone(), job.uid.as_str().into(), version(&job.resource_version));
                self.add(|changes| changes.jobs.push_back(JobChange { key, id, version, is_gone }));
            }
        }
    }

    fn pod_changed(&self, delta: &Delta<PodView>) {
        let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
        let (before, after) = (old.and_then(workload_of), new.and_then(workload_of));
        // Every version of a bare Pod matters, because its grant is valid for only one.
        let is_bare = new.is_some_and(|pod| after == Some(pod.uid.as_str()));
        let is_deleting = |pod: Option<&PodView>| pod.is_some_and(|pod| pod.deletion.is_some());
        if before == after && !is_bare && is_deleting(old) == is_deleting(new) {
            return;
        }
        for id in before.filter(|_| before != after).into_iter().chain(after) {
            self.add(|changes| changes.pods.push((delta.key.clone(), id.into())));
        }
    }

    /// A namespace that gets its first ResourceQuota later is counted then.
    fn other_pod_changed(&self, delta: &Delta<PodView>, quotas: &Informer<ResourceQuota>) {
        let has_changed = delta.old.as_deref().and_then(other_usage) != delta.new.as_deref().and_then(other_usage);
        if has_changed && !quotas.by_index(NAMESPACE, api::meta::split_key(&delta.key).0).is_empty() {
            self.add(|changes| changes.other_pods.push(delta.key.clone()));
        }
    }

    fn add(&self, add: impl FnOnce(&mut Changes)) {
        if let Some(changes) = &mut *self.changes.lock() {
            add(changes);
            self.arrived.notify_one();
        }
    }

    /// Begins or ends collecting, and forgets what was collected.
    pub fn set_open(&self, is_open: bool) {
        *self.changes.lock() = is_open.then(Changes::default);
    }

    pub async fn arrival(&self) {
        self.arrived.notified().await;
    }

    /// Takes the changes, but those of Jobs only up to `revision`. The informer may be in the middle of a later revision, and
    /// the Job that it has not reported yet may be first in line. Also returns the version of the first change that remains.
    pub fn take(&self, revision: i64) -> (Changes, Option<i64>) {
        let mut guard = self.changes.lock();
        let Some(changes) = &mut *guard else { return (Changes::default(), None) };
        let complete = changes.jobs.iter().take_while(|job| job.version <= revision).count();
        let later = Changes { jobs: changes.jobs.split_off(complete), ..Default::default() };
        let next = later.jobs.front().map(|job| job.version);
        (std::mem::replace(changes, later), next)
    }
}
