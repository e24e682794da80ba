//! The queues and their workloads at one moment. It shares the workloads with the watch cache, and is not authorized.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use api::meta::{Object, key_of};
use api::time;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::{CachedObject, Caches, Queued};
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};
use queueing::{Admitted, Charge, Engine, Id, Order, Workload};

pub(super) use crate::registry::runs::all;
use crate::registry::runs::queue_engine;

/// A Job or bare Pod that waits for quota.
#[derive(Clone)]
pub(crate) struct Member {
    pub order: Order,
    pub object: Arc<CachedObject>,
}

impl Member {
    pub fn local_queue(&self) -> &str {
        match self.object.queued() {
            Some(Queued::Waiting { local_queue, .. }) => local_queue,
            _ => "",
        }
    }
}

/// A Job or bare Pod that holds quota, or a Pod that stands for all that remain of a deleted Job.
pub(super) struct Holder {
    pub id: Id,
    pub admitted: Admitted,
    pub object: Arc<CachedObject>,
    /// Those that have not ended.
    pods: Vec<Arc<CachedObject>>,
}

impl Holder {
    pub fn nodes(&self) -> BTreeSet<&str> {
        self.pods.iter().map(|pod| pod.field("spec.nodeName")).filter(|node| !node.is_empty()).collect()
    }

    /// When its Pods have started.
    pub fn started(&self) -> impl Iterator<Item = time::Instant> {
        self.pods.iter().filter_map(|pod| time::opt(&pod.decode().downcast::<Pod>()?.status?.start_time))
    }

    pub fn is_idle(&self) -> bool {
        !self.admitted.stopping && self.pods.iter().all(|pod| pod.field("status.phase") != "Running")
    }
}

/// The workloads of one ClusterQueue.
#[derive(Default)]
struct Workloads {
    waiting: Vec<Member>,
    /// Made on first use: most requests look at one queue, or only count.
    in_order: OnceLock<Vec<Member>>,
    holders: Vec<Holder>,
    not_ready: Vec<Arc<CachedObject>>,
}

pub(super) struct Local {
    pub queue: LocalQueue,
    pub waiting: usize,
    pub not_ready: usize,
}

impl Local {
    pub fn cluster_queue(&self) -> &str {
        self.queue.spec.as_ref().map_or("", |spec| &spec.cluster_queue)
    }
}

pub(crate) struct Snapshot {
    pub cluster_queues: BTreeMap<String, ClusterQueue>,
    /// By `namespace/name`.
    pub(super) local_queues: BTreeMap<String, Local>,
    /// By the name of the ClusterQueue, which need not exist.
    workloads: HashMap<String, Workloads>,
}

impl Snapshot {
    pub fn take(caches: &Caches) -> Snapshot {
        let local = |queue: LocalQueue| (queue.key(), Local { queue, waiting: 0, not_ready: 0 });
        let mut snapshot = Snapshot {
            cluster_queues: all::<ClusterQueue>(caches, "").map(|queue| (queue.name().to_owned(), queue)).collect(),
            local_queues: all(caches, "").map(local).collect(),
            workloads: HashMap::new(),
        };
        let mut charged: HashMap<Id, Vec<Arc<CachedObject>>> = HashMap::new();
        let [pods, jobs] = [resource_of::<Pod>(), resource_of::<Job>()].map(|kind| caches.active(kind));
        let mut waiting: HashMap<(&str, &str), Vec<Member>> = HashMap::new();
        for object in pods.iter().chain(&jobs) {
            match object.queued() {
                Some(Queued::Waiting { local_queue, lacks_nodes: true, .. })
                    if !snapshot.is_strict(object.namespace(), local_queue) =>
                {
                    snapshot.add_if_not_ready(object);
                }
                Some(Queued::Waiting { local_queue, order, .. }) => {
                    let member = Member { order: *order, object: object.clone() };
                    waiting.entry((object.namespace(), local_queue)).or_default().push(member);
                }
                Some(Queued::Admitted { uid, admitted }) => {
                    let bare = || Vec::from_iter((object.resource().info.kind == "Pod").then(|| object.clone()));
                    let pods = charged.remove(uid).unwrap_or_else(bare);
                    snapshot.add(Holder {
                        id: uid.clone(),
                        admitted: (**admitted).clone(),
                        object: object.clone(),
                        pods,
                    });
                }
                Some(Queued::Charged { job_uid }) => charged.entry(job_uid.clone()).or_default().push(object.clone()),
                None => snapshot.add_if_not_ready(object),
            }
        }
        charged.into_iter().filter_map(|(uid, pods)| remains(uid, pods)).for_each(|holder| snapshot.add(holder));
        for ((namespace, name), mut members) in waiting {
            let Some(local) = snapshot.local_queues.get_mut(&key_of(namespace, name)) else { continue };
            local.waiting = members.len();
            snapshot.workloads.entry(local.cluster_queue().to_owned()).or_default().waiting.append(&mut members);
        }
        for workloads in snapshot.workloads.values_mut() {
            workloads.holders.sort_by_key(|holder| (holder.admitted.since, holder.admitted.order));
        }
        snapshot
    }

    fn add(&mut self, holder: Holder) {
        self.workloads.entry(holder.admitted.cluster_queue.to_string()).or_default().holders.push(holder);
    }

    fn add_if_not_ready(&mut self, object: &Arc<CachedObject>) {
        let Some(local) = object.waits_in().and_then(|key| self.local_queues.get_mut(key)) else { return };
        local.not_ready += 1;
        self.workloads.entry(local.cluster_queue().to_owned()).or_default().not_ready.push(object.clone());
    }

    /// `None` if there is no such LocalQueue.
    pub fn cluster_queue_of(&self, namespace: &str, local_queue: &str) -> Option<&str> {
        self.local_queues.get(&key_of(namespace, local_queue)).map(Local::cluster_queue)
    }

    fn is_strict(&self, namespace: &str, local_queue: &str) -> bool {
        let queue = self.cluster_queue_of(namespace, local_queue).and_then(|name| self.cluster_queues.get(name));
        queue.and_then(|queue| queue.spec.as_ref()).is_some_and(|spec| spec.queueing_strategy == "StrictFIFO")
    }

    /// In queue order.
    pub fn waiting(&self, cluster_queue: &str) -> &[Member] {
        let Some(workloads) = self.workloads.get(cluster_queue) else { return &[] };
        workloads.in_order.get_or_init(|| {
            let mut members = workloads.waiting.clone();
            members.sort_unstable_by(|a, b| a.order.cmp(&b.order).then_with(|| a.object.key().cmp(b.object.key())));
            members
        })
    }

    pub(super) fn waiting_count(&self, cluster_queue: &str) -> usize {
        self.workloads.get(cluster_queue).map_or(0, |workloads| workloads.waiting.len())
    }

    /// The Jobs and Pods that are in the queue, but ask for no quota now.
    pub(super) fn not_ready(&self, cluster_queue: &str) -> &[Arc<CachedObject>] {
        self.workloads.get(cluster_queue).map_or(&[], |workloads| &workloads.not_ready)
    }

    /// In order of admission.
    pub(super) fn holders(&self, cluster_queue: &str) -> &[Holder] {
        self.workloads.get(cluster_queue).map_or(&[], |workloads| &workloads.holders)
    }

    /// The ClusterQueues that share quota with this one, including itself, by name.
    pub(super) fn cohort<'a>(&'a self, cluster_queue: &'a str) -> Vec<&'a str> {
        let Some(cohort) = self.cluster_queues.get(cluster_queue).map(cohort_of).filter(|it| !it.is_empty()) else {
            return vec![cluster_queue];
        };
        self.cluster_queues.values().filter(|queue| cohort_of(queue) == cohort).map(|queue| queue.name()).collect()
    }

    /// An engine that has these ClusterQueues, which must be sorted, with their admitted workloads.
    pub(super) fn engine(&self, caches: &Caches, cluster_queues: &[&str]) -> Engine {
        let queues: Vec<&ClusterQueue> = cluster_queues.iter().filter_map(|it| self.cluster_queues.get(*it)).collect();
        let is_wanted = |local: &&Local| cluster_queues.binary_search(&local.cluster_queue()).is_ok();
        let locals = self.local_queues.values().filter(is_wanted).map(|local| &local.queue);
        let mut engine = queue_engine(caches, &queues, locals);
        for holder in cluster_queues.iter().flat_map(|name| self.holders(name)) {
            let mut admitted = holder.admitted.clone();
            // Victims cannot be chosen without nodes.
            admitted.shape.iter_mut().for_each(|shape| Arc::make_mut(shape).never_preempts = true);
            engine.set(holder.id.clone(), Some(Workload::Admitted(admitted)));
        }
        engine
    }
}

fn cohort_of(queue: &ClusterQueue) -> &str {
    queue.spec.as_ref().map_or("", |spec| &spec.cohort_name)
}

/// The quota that the Pods of a deleted Job still hold.
fn remains(job_uid: Id, pods: Vec<Arc<CachedObject>>) -> Option<Holder> {
    let object = pods.first()?.clone();
    let first = object.decode();
    let (meta, count) = (first.metadata(), i32::try_from(pods.len()).unwrap_or(i32::MAX));
    let admitted = Admitted::of(&meta.namespace, &Charge::of_pod(meta)?.status()?)?;
    // A Pod's deletionTimestamp is the end of its grace period.
    let ends = time::opt(&meta.deletion_timestamp);
    Some(Holder { id: job_uid, admitted: Admitted { count, ends, stopping: ends.is_some(), ..admitted }, object, pods })
}
