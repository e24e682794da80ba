//! Whether Pods fit the quota of their queue, the ResourceQuota of their namespace, and the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::LAG;
use crate::plan::{Plan, ResourceQuota};
use crate::state::{Job, Pod, State};

/// Nobody waits for a Pod this long after its grace period. The scheduler may begin to count before the deletion is stored.
const STUCK_AFTER: Duration = Duration::from_secs(30).saturating_sub(LAG);

#[derive(Clone, Copy, Default)]
struct NamespaceUsage {
    cpus: i64,
    pods: i64,
}

/// The CPUs in use, in a state or in a variation of it.
#[derive(Clone)]
pub struct Room<'a> {
    plan: &'a Plan,
    state: &'a State,
    by_queue: BTreeMap<&'a str, i64>,
    by_namespace: BTreeMap<&'a str, NamespaceUsage>,
    by_node: BTreeMap<&'a str, i64>,
}

impl<'a> Room<'a> {
    /// As if nothing ran.
    pub fn empty(plan: &'a Plan, state: &'a State) -> Room<'a> {
        Room { plan, state, by_queue: BTreeMap::new(), by_namespace: BTreeMap::new(), by_node: BTreeMap::new() }
    }

    pub fn of(plan: &'a Plan, state: &'a State) -> Room<'a> {
        let mut room = Room::empty(plan, state);
        for job in state.all_jobs() {
            room.charge(job, state.charged(job));
        }
        for pod in state.live_pods() {
            pod.node.iter().for_each(|node| room.occupy(node, state.jobs[&*pod.job].cpus));
        }
        room
    }

    /// A negative number of Pods returns quota.
    pub fn charge(&mut self, job: &'a Job, pods: i64) {
        if let Some(queue) = &job.queue {
            *self.by_queue.entry(queue).or_default() += pods * job.cpus;
        }
        if self.resource_quota(job).is_some() {
            let usage = self.by_namespace.entry(&job.namespace).or_default();
            usage.cpus += pods * job.cpus;
            usage.pods += pods;
        }
    }

    pub fn occupy(&mut self, node: &'a str, cpus: i64) {
        *self.by_node.entry(node).or_default() += cpus;
    }

    /// As if the Pod had ended, and its Job had returned its quota.
    pub fn remove_pod(&mut self, pod: &'a Pod) {
        let job = &self.state.jobs[&*pod.job];
        self.charge(job, -1);
        pod.node.iter().for_each(|node| self.occupy(node, -job.cpus));
    }

    /// As if the Job had returned all its quota and nodes.
    pub fn remove_job(&mut self, job: &'a Job) {
        let state = self.state;
        self.charge(job, state.live_pods_of(job).count() as i64 - state.charged(job));
        state.live_pods_of(job).for_each(|pod| self.remove_pod(pod));
    }

    pub fn used_by(&self, queue: &str) -> i64 {
        self.by_queue.get(queue).copied().unwrap_or_default()
    }

    /// Negative if the node is overcommitted.
    pub fn free_on(&self, node: &str) -> i64 {
        self.state.nodes.get(node).map_or(0, |known| known.cpus - self.by_node.get(node).copied().unwrap_or_default())
    }

    /// What the queue can still admit, with borrowing. Negative if it or its cohort is overdrawn.
    pub fn available_to(&self, name: &str) -> i64 {
        let queue = self.plan.queue(name);
        let unused = queue.nominal - self.used_by(name);
        if !queue.is_in_cohort {
            return unused;
        }
        let members = self.plan.queues.iter().filter(|member| member.is_in_cohort);
        let in_cohort: i64 = members.map(|member| member.nominal - self.used_by(&member.name)).sum();
        queue.borrowing_limit.map_or(in_cohort, |limit| in_cohort.min(unused + limit))
    }

    /// The ResourceQuota that covers the Job's Pods. A queue's run time becomes the deadline of an array's Pods.
    pub fn resource_quota(&self, job: &Job) -> Option<&'a ResourceQuota> {
        let limits_run_time = job.queue.as_ref().is_some_and(|name| self.plan.queue(name).limits_run_time);
        let is_terminating = job.has_pod_deadline || (job.is_array && limits_run_time);
        let quota = self.state.resource_quotas.get(&*job.namespace)?;
        quota.terminating.is_none_or(|terminating| terminating == is_terminating).then_some(quota)
    }

    pub fn fits_resource_quota(&self, job: &Job, pods: i64) -> bool {
        let used = self.by_namespace.get(&*job.namespace).copied().unwrap_or_default();
        self.resource_quota(job).is_none_or(|quota| {
            used.cpus + pods * job.cpus <= quota.cpus && quota.pods.is_none_or(|most| used.pods + pods <= most)
        })
    }

    /// Whether the Pods need no borrowed quota.
    pub fn fits_nominal_quota(&self, job: &Job, pods: i64) -> bool {
        job.queue.as_ref().is_none_or(|name| self.used_by(name) + pods * job.cpus <= self.plan.queue(name).nominal)
    }

    fn fits_nodes(&self, job: &Job, pods: i64) -> bool {
        let usable = self.state.nodes.iter().filter(|(_, node)| node.is_usable);
        usable.map(|(name, _)| self.free_on(name).max(0) / job.cpus).sum::<i64>() >= pods
    }

    pub fn fits(&self, job: &Job, pods: i64) -> bool {
        job.queue.as_ref().is_none_or(|name| pods * job.cpus <= self.available_to(name))
            && self.fits_resource_quota(job, pods)
            && self.fits_nodes(job, pods)
    }
}

/// Whether nobody may count on the end of this Pod.
pub fn is_stuck(state: &State, pod: &Pod, now: Duration) -> bool {
    let is_overdue = pod.deadline.is_some_and(|deadline| deadline + STUCK_AFTER <= now);
    is_overdue || pod.node.as_deref().is_some_and(|name| state.nodes.get(name).is_none_or(|node| !node.is_ready))
}

/// Whether the nodes may keep room that no bound Pod shows, for another Job than `job`: for Pods that are admitted or
/// pending, for a reservation, or for a gang that a node has interrupted.
pub fn is_room_kept(state: &State, job: &Job) -> bool {
    state.all_jobs().filter(|other| other.outcome.is_none()).any(|other| {
        let bound = state.live_pods_of(other).filter(|pod| pod.node.is_some()).count() as i64;
        let has_reserved = other.uid != job.uid && other.has_hold;
        (state.charged(other) > bound && !other.is_stopping) || has_reserved || other.is_interrupted_gang()
    })
}

/// The Jobs that wait in a queue and could run in an empty cluster, with the Pods that they need, in the queue's order.
pub fn waiting_in<'a>(plan: &Plan, state: &'a State, queue: &str) -> Vec<(&'a Job, i64)> {
    let empty = Room::empty(plan, state);
    let of_queue = state.all_jobs().filter(|job| job.queue.as_deref() == Some(queue));
    let mut waiting = Vec::from_iter(of_queue.filter_map(|job| Some((job, job.wants?))));
    waiting.retain(|(job, pods)| empty.fits(job, *pods));
    waiting.sort_by_key(|(job, _)| (-job.priority, job.sequence));
    waiting
}
