//! Which finished Pods and Jobs may be retired. Those that may not do not count against the limits either.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use api::meta::key_of;
use api::retry;
use client::commit::GROUP_OPS_ETCD;

use super::decide::{Candidate, Limit, excess};
use super::holds::Holds;
use crate::cache::informers::{ATTACHED, Informers, OWNER};
use crate::cache::job_indices::{JOBS_BY_PARENT, RETRIES};
use crate::cache::job_view::JobView;
use crate::cache::object_view::ObjectView;
use crate::cache::pod_view::{Phase, PodView};

/// A Job and its retries, which go together.
pub type Attempts = Vec<Arc<JobView>>;

pub struct Observer<'a> {
    informers: &'a Informers,
    holds: &'a Holds,
    /// The UIDs of the Pods and Jobs that own something other than a Job's Pods.
    owners: HashSet<String>,
}

impl<'a> Observer<'a> {
    pub fn new(informers: &'a Informers, holds: &'a Holds) -> Self {
        let mut owners = HashSet::new();
        for (_, informer) in &informers.all {
            informer.visit(ATTACHED, "", &mut |object| owners.extend(object.owners.iter().map(|it| it.uid.clone())));
        }
        Observer { informers, holds, owners }
    }

    /// The Pods to retire, and the Jobs. A Job loses its Pods first, so that each of them passes the API server's checks.
    pub fn excess(&self, pods: Limit, jobs: Limit) -> (Vec<Arc<PodView>>, Vec<Attempts>) {
        let (mut pods, mut jobs) = (self.excess_pods(pods), self.excess_jobs(jobs));
        jobs.retain(|attempts| {
            let before = pods.len();
            pods.extend(attempts.iter().flat_map(|job| self.informers.pods.by_index(OWNER, &job.uid)));
            pods.len() == before
        });
        let mut seen = HashSet::new();
        pods.retain(|pod| self.may_retire_pod(pod) && seen.insert(pod.uid.clone()));
        (pods, jobs)
    }

    fn excess_pods(&self, limit: Limit) -> Vec<Arc<PodView>> {
        // The list is sorted by name, so the Pods of a Job mostly follow each other.
        let mut last: Option<Arc<JobView>> = None;
        let mut pods = self.informers.pods.list();
        pods.retain(|pod| {
            let Some(owner) = pod.controller().filter(|_| self.may_retire_pod(pod)) else { return false };
            let is_owner = |job: &Arc<JobView>| job.uid == owner.uid && job.namespace == pod.namespace;
            let find = || self.informers.jobs.get(&pod.namespace, &owner.name).filter(is_owner);
            last = last.take().filter(is_owner).or_else(find);
            last.as_ref().is_some_and(|job| !job.is_kept && job.deletion.is_none())
        });
        let candidates = pods.iter().map(|pod| Candidate {
            namespace: &pod.namespace,
            group: &pod.owners[0].uid,
            revision: pod.revision(),
            goes_last: pod.phase == Phase::Failed,
        });
        excess(&Vec::from_iter(candidates), limit).into_iter().map(|at| pods[at].clone()).collect()
    }

    fn excess_jobs(&self, limit: Limit) -> Vec<Attempts> {
        let mut jobs = self.informers.jobs.list();
        jobs.retain(|job| job.has_generated_name && job.state.is_finished());
        if jobs.len() <= limit.count {
            return Vec::new();
        }
        let by_key: BTreeMap<_, _> = jobs.iter().map(|job| (key_of(&job.namespace, known_as(job)), job)).collect();
        let mut all: Vec<Attempts> = by_key.iter().filter_map(|(key, job)| self.attempts(key, job)).collect();
        let candidates = all.iter().map(|attempts| Candidate {
            namespace: &attempts[0].namespace,
            group: &attempts[0].creator,
            revision: attempts.iter().map(|job| job.revision()).max().unwrap_or_default(),
            // Old failures would otherwise fill the limit for good, and the history has their causes.
            goes_last: false,
        });
        excess(&Vec::from_iter(candidates), limit).into_iter().map(|at| std::mem::take(&mut all[at])).collect()
    }

    /// All attempts of `job`, which are known by `key`, if each may be retired.
    fn attempts(&self, key: &str, job: &Arc<JobView>) -> Option<Attempts> {
        let jobs = &self.informers.jobs;
        let first = if known_as(job) == job.name { Some(job.clone()) } else { jobs.get_key(key) };
        let attempts: Attempts = first.into_iter().chain(jobs.by_index(RETRIES, key)).collect();
        let may_retire = attempts.first()?.has_generated_name
            && attempts.len() <= GROUP_OPS_ETCD
            && attempts.iter().all(|job| self.may_retire_job(job))
            && jobs.by_index(JOBS_BY_PARENT, key).iter().all(|dependent| dependent.state.is_finished());
        may_retire.then_some(attempts)
    }

    fn may_retire_job(&self, job: &JobView) -> bool {
        job.state.is_finished()
            && !(job.is_kept || job.has_ttl)
            && job.owners.is_empty()
            && self.is_free(job)
            && self.informers.pods.by_index(OWNER, &job.uid).iter().all(|pod| self.may_retire_pod(pod))
    }

    /// A Pod has a finalizer until its Job has counted it.
    fn may_retire_pod(&self, pod: &PodView) -> bool {
        pod.is_terminal() && pod.is_pod_of_job() && !pod.is_kept && self.is_free(pod) && !self.holds.has_node(&pod.node)
    }

    fn is_free(&self, object: &ObjectView) -> bool {
        object.finalizers.is_empty()
            && object.deletion.is_none()
            && !self.owners.contains(&object.uid)
            && !self.holds.has_object(&object.uid)
    }
}

fn known_as(job: &JobView) -> &str {
    job.decoded().map_or(&job.name, retry::known_as)
}
