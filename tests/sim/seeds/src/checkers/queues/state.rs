//! The cluster at one revision, and how many Pods of a workload fit it. The workloads request only CPUs, and the Pods of
//! a Job are alike, so that is a sum over nodes and needs no search.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;

use crate::object::{Object, unix_time};

const UNLIMITED: i64 = i32::MAX as i64;
/// In seconds.
const RESERVE_AFTER: i64 = 60;

/// The UIDs of Pods and Jobs that are taken to have ended.
pub type Gone<'a> = BTreeSet<&'a str>;

#[derive(Clone, Default)]
pub struct State<'a> {
    pub at: Duration,
    /// By kind, without the Jobs and Pods that have ended.
    objects: BTreeMap<&'static str, Rc<[&'a Value]>>,
}

/// The record does not show exactly which room is held for others, so there are two bounds.
#[derive(Clone, Copy)]
pub enum Room<'a> {
    /// Nothing runs, and no node is cordoned or unready.
    Empty,
    /// Nothing is held.
    AtMost(&'a Gone<'a>),
    /// Whatever may be held is.
    AtLeast(&'a Gone<'a>),
}

/// Pods that a Job is waiting to start.
#[derive(Clone, Copy)]
pub struct Demand<'a> {
    pub job: &'a Value,
    /// A Pod, or the Job's template.
    pub pod: &'a Value,
    /// The ClusterQueue. `null` if the Pods exist, and so need only nodes.
    pub queue: &'a Value,
    /// Empty unless an admission has fixed it.
    pub flavor: &'a str,
    pub min: i64,
    pub max: i64,
}

impl<'a> Demand<'a> {
    /// The empty name stands for any node and no quota.
    pub fn flavors(&self) -> Vec<&'a str> {
        let listed = self.queue.at("spec.resourceGroups")[0].list("flavors");
        match self.flavor {
            _ if listed.is_empty() => vec![""],
            "" => listed.iter().map(|flavor| flavor.text("name")).collect(),
            admitted => vec![admitted],
        }
    }
}

impl<'a> State<'a> {
    pub const KINDS: [&'static str; 8] = [
        "Node",
        "Pod",
        "Job",
        "ClusterQueue",
        "ResourceFlavor",
        "ResourceQuota",
        "PriorityClass",
        "PersistentVolumeClaim",
    ];

    pub fn set(&mut self, kind: &'static str, objects: impl Iterator<Item = &'a Value>) {
        let is_current = |it: &&Value| if kind == "Job" { it.result().is_none() } else { it.is_live() };
        self.objects.insert(kind, objects.filter(is_current).collect());
    }

    pub fn all(&self, kind: &'static str) -> impl Iterator<Item = &'a Value> {
        self.objects.get(kind).into_iter().flat_map(|objects| objects.iter().copied())
    }

    /// The workloads use a name in only one namespace.
    pub fn named(&self, kind: &'static str, name: &str) -> &'a Value {
        self.all(kind).find(|it| it.name() == name).unwrap_or(&Value::Null)
    }

    pub fn pods_of(&self, job: &Value) -> impl Iterator<Item = &'a Value> {
        let uid = job.uid();
        self.all("Pod").filter(move |pod| pod.owner() == uid)
    }

    /// Each LocalQueue of the workloads has the name of its ClusterQueue.
    pub fn queue_of(&self, job: &Value) -> &'a Value {
        self.named("ClusterQueue", job.text("status.queue.name"))
    }

    pub fn cohort(&self, queue: &Value) -> impl Iterator<Item = &'a Value> {
        self.all("ClusterQueue").filter(|other| other.shares_quota_with(queue))
    }

    pub fn stopping(&self) -> Gone<'a> {
        let jobs = self.all("Job").filter(|job| job.is_stopping());
        let mut gone: Gone = jobs.flat_map(|job| self.pods_of(job).chain([job])).map(Object::uid).collect();
        gone.extend(self.all("Pod").filter(|pod| pod.is_deleting()).map(Object::uid));
        gone
    }

    /// All that a queued Job can still run at once, as if it had no quota.
    pub fn whole(&self, job: &'a Value) -> Demand<'a> {
        let remaining = job.at("spec.completions").as_i64().unwrap_or(UNLIMITED) - job.number("status.succeeded");
        let max = remaining.min(job.number("spec.parallelism"));
        let min = job.array_minimum().unwrap_or(max).min(max);
        Demand { job, pod: job.at("spec.template"), queue: self.queue_of(job), flavor: "", min, max }
    }

    /// What the Job waits for: quota, or else nodes.
    pub fn demand(&self, job: &'a Value) -> Option<Demand<'a>> {
        let (whole, count) = (self.whole(job), job.admitted_pods());
        if !whole.queue.is_null() && whole.max > count && !job.is_stopping() {
            return Some(Demand {
                flavor: job.flavor(),
                min: if count > 0 { 1 } else { whole.min },
                max: whole.max - count,
                ..whole
            });
        }
        let unbound: Vec<&Value> = self.pods_of(job).filter(|pod| pod.node().is_empty()).collect();
        Some(Demand { pod: unbound.first()?, queue: &Value::Null, min: 1, max: unbound.len() as i64, ..whole })
    }

    pub fn demands(&self) -> impl Iterator<Item = Demand<'a>> {
        self.all("Job").filter_map(|job| self.demand(job))
    }

    /// Whether the Job could run if it were alone.
    pub fn is_feasible(&self, job: &'a Value) -> bool {
        self.fits(&self.whole(job), Room::Empty)
    }

    pub fn fits(&self, demand: &Demand, room: Room) -> bool {
        demand.flavors().iter().any(|flavor| self.fitting(demand, flavor, room) >= demand.min)
    }

    /// How many of its Pods fit the quota, the ResourceQuota and the nodes.
    pub fn fitting(&self, demand: &Demand, flavor: &str, room: Room) -> i64 {
        let mut nodes = self.fitting_nodes(demand, flavor, room);
        if demand.queue.is_null() {
            return nodes.min(demand.max);
        }
        let mut namespace = self.fitting_namespace(demand, room);
        // One Pod may then be enough for all the quota.
        if !matches!(room, Room::AtLeast(_)) && !demand.job.is_gang() {
            nodes *= if self.runs_in_waves(demand, flavor) { demand.min } else { 1 };
            namespace *= demand.min;
        }
        (self.free_quota(demand, flavor, room) / demand.pod.cpus().max(1)).min(nodes).min(namespace).min(demand.max)
    }

    pub fn runs_in_waves(&self, demand: &Demand, flavor: &str) -> bool {
        let is_plain = !demand.job.is_gang() && demand.job.array_minimum().is_none();
        is_plain && self.fitting_nodes(demand, flavor, Room::Empty) < demand.min
    }

    /// The CPUs that a queue has granted in a flavor.
    pub fn used(&self, queue: &Value, flavor: &str, gone: &Gone) -> i64 {
        let charge = |job: &Value| {
            let returned = self.pods_of(job).filter(|pod| gone.contains(pod.uid()) && job.array_minimum().is_some());
            (job.admitted_pods() - returned.count() as i64) * job.at("spec.template").cpus()
        };
        self.holders(queue, flavor, gone).map(charge).sum()
    }

    /// The same without the Pods of arrays that have ended, whose quota is about to be returned.
    pub fn used_at_least(&self, queue: &Value, flavor: &str, gone: &Gone) -> i64 {
        let arrays = self.holders(queue, flavor, gone).filter(|job| job.array_minimum().is_some());
        let ended =
            |job: &Value| (job.admitted_pods() - self.pods_of(job).count() as i64) * job.at("spec.template").cpus();
        self.used(queue, flavor, gone) - arrays.map(ended).sum::<i64>()
    }

    fn holders(&self, queue: &Value, flavor: &str, gone: &Gone) -> impl Iterator<Item = &'a Value> {
        let jobs = self.all("Job").filter(move |job| job.text("status.queue.name") == queue.name());
        jobs.filter(move |job| (flavor.is_empty() || job.flavor() == flavor) && !gone.contains(job.uid()))
    }

    fn free_quota(&self, demand: &Demand, flavor: &str, room: Room) -> i64 {
        let quota = demand.queue.quota(flavor);
        if quota.is_null() {
            return UNLIMITED;
        }
        let unused = |queue: &Value| {
            let nominal = queue.quota(flavor).number("nominalQuota");
            match room {
                Room::Empty => nominal,
                Room::AtMost(gone) => nominal - self.used_at_least(queue, flavor, gone),
                Room::AtLeast(gone) => {
                    let unused = nominal - self.used(queue, flavor, gone) - self.held_quota(queue, flavor, demand);
                    if queue.is_held() { unused.min(0) } else { unused }
                }
            }
        };
        let limit = if quota.has("borrowingLimit") { quota.number("borrowingLimit") } else { UNLIMITED };
        let (own, shared) = (unused(demand.queue), self.cohort(demand.queue).map(unused).sum::<i64>());
        let [in_queue, in_cohort] =
            if matches!(room, Room::AtLeast(_)) { self.reserved(demand, flavor) } else { [0, 0] };
        ((shared - in_cohort).max(own).min(shared).min(own + limit) - in_queue).max(0)
    }

    /// A reservation of quota alone is not stored. These are the most CPUs that one may keep from this workload: for a Job
    /// of its queue that has waited long, and against borrowing for a Job of another queue.
    fn reserved(&self, demand: &Demand, flavor: &str) -> [i64; 2] {
        let mut reserved = [0, 0];
        for other in self.others(demand).filter_map(|job| self.demand(job)) {
            let is_foreign = other.queue.name() != demand.queue.name();
            if (is_foreign || self.may_reserve(other.job))
                && other.job.hold().is_null()
                && other.queue.shares_quota_with(demand.queue)
                && other.flavors().contains(&flavor)
                && self.fitting(&other, flavor, Room::Empty) >= other.min
            {
                let most = &mut reserved[usize::from(is_foreign)];
                *most = (*most).max(other.min * other.pod.cpus());
            }
        }
        reserved
    }

    fn may_reserve(&self, job: &Value) -> bool {
        job.time("metadata.creationTimestamp").is_some_and(|created| created + RESERVE_AFTER <= unix_time(self.at))
    }

    /// The most CPUs of a queue's quota that are held for other workloads than this one.
    pub fn held_quota(&self, queue: &Value, flavor: &str, demand: &Demand) -> i64 {
        let held = |job: &'a Value| {
            let stored = job.hold().number("count") * i64::from(job.hold().text("flavors.cpu") == flavor);
            (stored + self.unstored_hold(job) * i64::from(job.flavor() == flavor)) * job.at("spec.template").cpus()
        };
        self.others(demand).filter(|job| job.text("status.queue.name") == queue.name()).map(held).sum()
    }

    /// An admitted Job does not store its reservation for a further Pod.
    fn unstored_hold(&self, job: &'a Value) -> i64 {
        let pods = job.admitted_pods();
        i64::from(pods > 0 && self.may_reserve(job) && self.whole(job).max > pods && !job.is_stopping())
    }

    fn others(&self, demand: &Demand) -> impl Iterator<Item = &'a Value> {
        self.all("Job").filter(|job| job.uid() != demand.job.uid())
    }

    fn staying(&self, room: Room) -> impl Iterator<Item = &'a Value> {
        self.all("Pod").filter(move |pod| match room {
            Room::Empty => false,
            Room::AtMost(gone) | Room::AtLeast(gone) => !gone.contains(pod.uid()),
        })
    }

    /// The CPUs that another Job may hold without a bound Pod: for its admission, and for its `status.queue.hold`.
    fn held(&self, job: &'a Value, room: Room) -> [i64; 2] {
        let Room::AtLeast(gone) = room else { return [0, 0] };
        let is_array = job.array_minimum() == Some(1);
        let bound = self.pods_of(job).filter(|pod| !pod.node().is_empty() && (is_array || !gone.contains(pod.uid())));
        let missing = if gone.contains(job.uid()) { 0 } else { (job.admitted_pods() - bound.count() as i64).max(0) };
        [missing + self.unstored_hold(job), job.hold().number("count")]
            .map(|pods| pods * job.at("spec.template").cpus())
    }

    fn fitting_namespace(&self, demand: &Demand, room: Room) -> i64 {
        let is_local = |it: &&Value| it.namespace() == demand.job.namespace();
        let fitting = self.all("ResourceQuota").filter(is_local).filter_map(|quota| {
            let hard = quota.at("spec.hard").get("requests.cpu")?.number("");
            let held = self.others(demand).filter(is_local).flat_map(|job| self.held(job, room));
            let used: i64 = self.staying(room).filter(is_local).map(Object::cpus).chain(held).sum();
            Some((hard - used).max(0) / demand.pod.cpus().max(1))
        });
        fitting.min().unwrap_or(UNLIMITED)
    }

    fn fitting_nodes(&self, demand: &Demand, flavor: &str, room: Room) -> i64 {
        let holders: Vec<_> = self.others(demand).map(|job| (job, self.held(job, room))).collect();
        let fitting = |node: &Value| {
            let name = node.name();
            let is_nominated = |pod: &Value| {
                matches!(room, Room::AtLeast(_))
                    && pod.text("status.nominatedNodeName") == name
                    && pod.owner() != demand.job.uid()
            };
            let pods = self.staying(room).filter(|pod| pod.node() == name || is_nominated(pod));
            let held = holders.iter().map(|&(job, [admitted, waiting])| {
                admitted * i64::from(admitted > 0 && self.suits(node, job.at("spec.template"), job.flavor()))
                    + waiting * i64::from(job.hold().list("nodes").iter().any(|held| held == name))
            });
            let used: i64 = pods.map(Object::cpus).chain(held).sum();
            (node.number("status.allocatable.cpu") - used).max(0) / demand.pod.cpus().max(1)
        };
        let is_usable = |node: &Value| node.at("spec.unschedulable") != true && node.condition("Ready").is_some();
        let nodes = self.all("Node").filter(|node| matches!(room, Room::Empty) || is_usable(node));
        nodes.filter(|node| self.suits(node, demand.pod, flavor)).map(fitting).sum()
    }

    /// Whether the node's labels, its own taints and the claims allow the Pod there.
    pub fn suits(&self, node: &Value, pod: &Value, flavor: &str) -> bool {
        let flavor = self.named("ResourceFlavor", flavor);
        let selectors = [pod.at("spec.nodeSelector"), flavor.at("spec.nodeLabels")];
        let is_tolerated = |taint: &Value| {
            let mut tolerations = [pod, flavor].into_iter().flat_map(|it| it.list("spec.tolerations"));
            taint.text("key").starts_with("node.kubernetes.io/") || tolerations.any(|it| it["key"] == taint["key"])
        };
        let is_reachable = |name: &str| {
            let claim = self.named("PersistentVolumeClaim", name);
            let selected = claim.annotation("volume.kubernetes.io/selected-node");
            !claim.is_null() && (selected.is_null() || selected == node.name())
        };
        let mut claims =
            pod.list("spec.volumes").iter().filter_map(|it| it.at("persistentVolumeClaim.claimName").as_str());
        selectors
            .into_iter()
            .filter_map(Value::as_object)
            .flatten()
            .all(|(key, it)| node.at("metadata.labels")[key] == *it)
            && node.list("spec.taints").iter().all(is_tolerated)
            && claims.all(is_reachable)
    }
}
