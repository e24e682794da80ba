//! The cluster at one revision, and how many Pods of a workload fit it. The Pods of a Job are alike, so that is a sum
//! over nodes and needs no search.

mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};

use super::resource::{self, Resource, Slot, held_flavor};
use crate::object::{Object, unix_time};

const UNLIMITED: i64 = i32::MAX as i64;
/// In seconds.
const RESERVE_AFTER: i64 = 60;

/// The UIDs of Pods and Jobs that are taken to have ended.
pub type Gone<'a> = BTreeSet<&'a str>;

#[derive(Clone, Default)]
pub struct State<'a> {
    pub at: Duration,
    pub revision: i64,
    /// By kind, without the Jobs and Pods that have ended.
    objects: BTreeMap<&'static str, Rc<[&'a Value]>>,
}

/// The record does not show exactly which room is held for others, so there are two bounds.
#[derive(Clone, Copy)]
pub enum Room<'a> {
    /// Nothing runs, and no node is cordoned or unready.
    Empty,
    /// The same without the unready nodes.
    Surviving,
    /// Nothing is held.
    AtMost(&'a Gone<'a>),
    /// Whatever may be held is, and the Job uses no node that it may be avoiding.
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
    pub fn charged(&self) -> impl Iterator<Item = Resource> {
        resource::charged(self.queue, self.pod)
    }

    /// How many of its Pods fit these amounts.
    pub fn within(&self, free: impl Fn(Resource) -> i64) -> i64 {
        resource::requested(self.pod).map(|it| free(it).max(0) / it.of(self.pod)).min().unwrap_or(UNLIMITED)
    }

    /// The empty name stands for any node and no quota.
    pub fn flavors(&self) -> Vec<&'a str> {
        let listed = Vec::from_iter(resource::flavors(self.queue));
        match self.flavor {
            _ if listed.is_empty() || self.charged().next().is_none() => vec![""],
            "" => listed,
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

    /// Adds the object, or replaces its other version.
    pub fn put(&mut self, kind: &'static str, object: &'a Value) {
        let objects = self.all(kind).filter(|it| it.uid() != object.uid()).chain([object]).collect();
        self.objects.insert(kind, objects);
    }

    pub fn all(&self, kind: &'static str) -> impl Iterator<Item = &'a Value> {
        self.objects.get(kind).into_iter().flat_map(|objects| objects.iter().copied())
    }

    /// The workloads use a name in only one namespace.
    pub fn named(&self, kind: &'static str, name: &str) -> &'a Value {
        self.all(kind).find(|it| it.name() == name).unwrap_or(&Value::Null)
    }

    pub fn with_uid(&self, kind: &'static str, uid: &str) -> &'a Value {
        self.all(kind).find(|object| object.uid() == uid).unwrap_or(&Value::Null)
    }

    pub fn priority_class(&self, job: &Value) -> &'a Value {
        self.named("PriorityClass", job.text("spec.template.spec.priorityClassName"))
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
        let max = remaining(job).min(job.number("spec.parallelism"));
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
        self.demand_for_nodes(job)
    }

    /// The Job's Pods that are on no node.
    pub fn demand_for_nodes(&self, job: &'a Value) -> Option<Demand<'a>> {
        let whole = self.whole(job);
        let unbound: Vec<&Value> = self.pods_of(job).filter(|pod| pod.node().is_empty()).collect();
        Some(Demand { pod: unbound.first()?, queue: &Value::Null, min: 1, max: unbound.len() as i64, ..whole })
    }

    pub fn demands(&self) -> impl Iterator<Item = Demand<'a>> {
        self.all("Job").filter_map(|job| self.demand(job))
    }

    /// Whether the Job could run if it were alone on the nodes that are ready.
    pub fn is_feasible(&self, job: &'a Value) -> bool {
        self.fits(&self.whole(job), Room::Surviving)
    }

    /// Whether the Job keeps the later Jobs of a strict queue waiting. It does so also while it waits for an unready node.
    pub fn blocks(&self, job: &'a Value, later: &Value) -> bool {
        let queue = self.queue_of(job);
        queue.text("spec.queueingStrategy") == "StrictFIFO"
            && queue.name() == later.text("status.queue.name")
            && place(job) < place(later)
            && self.fits(&self.in_waves(self.whole(job)), Room::Empty)
    }

    pub fn fits(&self, demand: &Demand, room: Room) -> bool {
        demand.flavors().iter().any(|flavor| self.fitting(demand, flavor, room) >= demand.min)
    }

    /// How many of its Pods fit the quota, the ResourceQuota and the nodes.
    pub fn fitting(&self, demand: &Demand, flavor: &str, room: Room) -> i64 {
        let mut nodes = self.fitting_nodes(demand, flavor, room);
        if demand.queue.is_null() || nodes == 0 {
            return nodes.min(demand.max);
        }
        let mut namespace = self.fitting_namespace(demand, room);
        // One Pod may then be enough for all the quota.
        if !matches!(room, Room::AtLeast(_)) && !demand.job.is_gang() {
            nodes *= if self.runs_in_waves(demand, flavor) { demand.min } else { 1 };
            namespace *= demand.min;
        }
        let quota = demand.within(|resource| self.free_quota(demand, resource.in_flavor(flavor), room));
        quota.min(nodes).min(namespace).min(demand.max)
    }

    /// The same, after the Pods that the Job has been granted already have taken their room on the nodes.
    pub fn fitting_further(&self, demand: &Demand, flavor: &str, room: Room) -> i64 {
        let bound = self.pods_of(demand.job).filter(|pod| !pod.node().is_empty()).count() as i64;
        let unbound = if demand.queue.is_null() { 0 } else { demand.job.admitted_pods() - bound };
        self.fitting(demand, flavor, room).min(self.fitting_nodes(demand, flavor, room) - unbound)
    }

    pub fn runs_in_waves(&self, demand: &Demand, flavor: &str) -> bool {
        is_plain(demand.job) && self.fitting_nodes(demand, flavor, Room::Empty) < demand.min
    }

    /// What the admitted Jobs of a queue request.
    pub fn used(&self, queue: &Value, slot: Slot, gone: &Gone) -> i64 {
        let charge = |job: &Value| {
            let returned = self.pods_of(job).filter(|pod| gone.contains(pod.uid()) && job.array_minimum().is_some());
            // An array stays charged for a minimum above one.
            let kept = job.array_minimum().filter(|minimum| *minimum > 1).unwrap_or(0).min(job.admitted_pods());
            (job.admitted_pods() - returned.count() as i64).max(kept) * slot.resource.per_pod(job)
        };
        self.holders(queue, slot.flavor, gone).map(charge).sum::<i64>() + self.used_by_orphans(queue, slot, gone)
    }

    /// The Pods that run on after the deletion of their Job stay charged as their annotation says.
    fn used_by_orphans(&self, queue: &Value, slot: Slot, gone: &Gone) -> i64 {
        let is_charged = |pod: &&Value| {
            let annotation = pod.annotation("raftsman.io/queue-charge").as_str().unwrap_or_default();
            let Some((job, status)) = annotation.split_once(' ') else { return false };
            let charged = json!({"status": {"queue": status.parse::<Value>().expect("a charge is JSON")}});
            self.with_uid("Job", job).is_null()
                && charged.text("status.queue.name") == queue.name()
                && ["", charged.flavor()].contains(&slot.flavor)
        };
        let orphans = self.all("Pod").filter(|pod| pod.owner().is_empty() && !pod.is_deleting());
        orphans.filter(|pod| !gone.contains(pod.uid())).filter(is_charged).map(|pod| slot.resource.of(pod)).sum()
    }

    /// The same without the Pods of arrays that have ended, whose quota is about to be returned.
    pub fn used_at_least(&self, queue: &Value, slot: Slot, gone: &Gone) -> i64 {
        let arrays = self.holders(queue, slot.flavor, gone).filter(|job| job.array_minimum().is_some());
        let ended = |job: &Value| (job.admitted_pods() - self.pods_of(job).count() as i64) * slot.resource.per_pod(job);
        self.used(queue, slot, gone) - arrays.map(ended).sum::<i64>()
    }

    fn holders(&self, queue: &Value, flavor: &str, gone: &Gone) -> impl Iterator<Item = &'a Value> {
        let jobs = self.all("Job").filter(move |job| job.text("status.queue.name") == queue.name());
        jobs.filter(move |job| (flavor.is_empty() || job.flavor() == flavor) && !gone.contains(job.uid()))
    }

    fn free_quota(&self, demand: &Demand, slot: Slot, room: Room) -> i64 {
        let quota = slot.quota(demand.queue);
        if quota.is_null() {
            return UNLIMITED;
        }
        let unused = |queue: &Value| {
            let nominal = slot.nominal(queue);
            match room {
                _ if !slot.resource.is_charged_by(queue) => 0,
                Room::Empty | Room::Surviving => nominal,
                Room::AtMost(gone) => nominal - self.used_at_least(queue, slot, gone),
                Room::AtLeast(gone) => {
                    let unused = nominal - self.used(queue, slot, gone) - self.held_quota(queue, slot, demand);
                    if queue.is_held() { unused.min(0) } else { unused }
                }
            }
        };
        let limit = if quota.has("borrowingLimit") { quota.number("borrowingLimit") } else { UNLIMITED };
        let (own, shared) = (unused(demand.queue), self.cohort(demand.queue).map(unused).sum::<i64>());
        let [in_queue, in_cohort] = if matches!(room, Room::AtLeast(_)) { self.reserved(demand, slot) } else { [0, 0] };
        ((shared - in_cohort).max(own).min(shared).min(own + limit) - in_queue).max(0)
    }

    /// A reservation of quota alone is not stored. This is the most that one may keep from this workload: for a Job
    /// of its queue that has waited long, and against borrowing for a Job of another queue.
    fn reserved(&self, demand: &Demand, slot: Slot) -> [i64; 2] {
        let mut reserved = [0, 0];
        for other in self.others(demand).filter_map(|job| self.demand(job)).map(|it| self.in_waves(it)) {
            let is_foreign = other.queue.name() != demand.queue.name();
            if (is_foreign || self.may_reserve(other.job))
                && other.job.hold().is_null()
                && other.queue.shares_quota_with(demand.queue)
                && other.flavors().contains(&slot.flavor)
                && slot.resource.is_charged_by(other.queue)
                && self.fitting(&other, slot.flavor, Room::Empty) >= other.min
            {
                let most = &mut reserved[usize::from(is_foreign)];
                *most = (*most).max(other.min * slot.resource.of(other.pod));
            }
        }
        reserved
    }

    fn may_reserve(&self, job: &Value) -> bool {
        job.time("metadata.creationTimestamp").is_some_and(|created| created + RESERVE_AFTER <= unix_time(self.at))
    }

    /// The most of a queue's quota that is held for other workloads than this one.
    pub fn held_quota(&self, queue: &Value, slot: Slot, demand: &Demand) -> i64 {
        let held = |job: &'a Value| {
            let stored = job.hold().number("count") * i64::from(held_flavor(job) == slot.flavor);
            (stored + self.unstored_hold(job) * i64::from(job.flavor() == slot.flavor)) * slot.resource.per_pod(job)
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
            Room::Empty | Room::Surviving => false,
            Room::AtMost(gone) | Room::AtLeast(gone) => !gone.contains(pod.uid()),
        })
    }

    /// For how many unbound Pods another Job may hold room: for its admission, and for its `status.queue.hold`.
    fn held(&self, job: &'a Value, room: Room) -> [i64; 2] {
        let Room::AtLeast(gone) = room else { return [0, 0] };
        if job.admitted_pods() == 0 {
            return [0, job.hold().number("count")];
        }
        let is_array = job.array_minimum() == Some(1);
        let bound = self.pods_of(job).filter(|pod| !pod.node().is_empty() && (is_array || !gone.contains(pod.uid())));
        let missing = if gone.contains(job.uid()) { 0 } else { (job.admitted_pods() - bound.count() as i64).max(0) };
        [missing + self.unstored_hold(job), job.hold().number("count")]
    }

    fn fitting_namespace(&self, demand: &Demand, room: Room) -> i64 {
        let is_local = |it: &&Value| it.namespace() == demand.job.namespace();
        let fitting = self.all("ResourceQuota").filter(is_local).filter_map(|quota| {
            let hard = quota.at("spec.hard").get("requests.cpu")?.number("");
            let held = self
                .others(demand)
                .filter(is_local)
                .flat_map(|job| self.held(job, room).map(|pods| pods * Resource::Cpu.per_pod(job)));
            let used: i64 = self.staying(room).filter(is_local).map(Object::cpus).chain(held).sum();
            let used = used + if matches!(room, Room::AtLeast(_)) { self.reserved_in_namespace(demand) } else { 0 };
            Some((hard - used).max(0) / demand.pod.cpus().max(1))
        });
        fitting.min().unwrap_or(UNLIMITED)
    }

    /// A reservation in a ResourceQuota is not stored. This is the most CPUs that an earlier Job which has waited long may keep.
    fn reserved_in_namespace(&self, demand: &Demand) -> i64 {
        let is_earlier = |job: &&Value| job.namespace() == demand.job.namespace() && place(job) < place(demand.job);
        let reservers = self.others(demand).filter(is_earlier).filter(|job| self.may_reserve(job));
        let queued = reservers.filter_map(|job| self.demand(job)).filter(|other| !other.queue.is_null());
        queued.map(|other| other.min * other.pod.cpus()).max().unwrap_or_default()
    }

    /// The same demand, but from one Pod on if its ResourceQuota could never take them all.
    pub fn in_waves(&self, demand: Demand<'a>) -> Demand<'a> {
        let is_too_large = is_plain(demand.job) && self.fitting_namespace(&demand, Room::Empty) < demand.min;
        if is_too_large { Demand { min: 1, ..demand } } else { demand }
    }
}

/// The completions that have neither succeeded nor failed for good.
pub fn remaining(job: &Value) -> i64 {
    let settled = job.number("status.succeeded") + job.indexes("status.failedIndexes").len() as i64;
    job.at("spec.completions").as_i64().unwrap_or(UNLIMITED) - settled
}

/// Its place in the order of a queue.
fn place(job: &Value) -> (i64, i64) {
    (-job.number("status.queue.priority"), job.number("status.queue.sequence"))
}

fn is_plain(job: &Value) -> bool {
    !job.is_gang() && job.array_minimum().is_none()
}
