//! The Job controller.
//!
//! ```text
//!  informers (Jobs, Pods) --> observe: Snapshot --> decide: Plan --> driver: one group of a Commit --> informers
//! ```

mod alternatives;
mod ancestors;
pub mod decide;
mod earlier_attempt;
mod inputs;
mod nodes;
mod observe;
mod outputs;
mod past_runs;
mod quota_reservations;
mod quota_waiters;
mod renewals;
mod retired;
mod shared_blame;
mod stopped_peaks;
mod template;
mod waiters;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::job_demand;
use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::Job;
use api::proto::meta_v1::Status;
use api::time::Instant;
use client::commit::{GROUP_OPS_ETCD, GROUP_OPS_MAX};
use client::{Client, EventDraft, WorkQueue};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub use decide::{Snapshot, decide};

use crate::cache::informers::Informers;
use crate::cache::stall_clocks::StallClocks;
use crate::directives::{Directive, Directives};
use crate::job::quota_reservations::QuotaReservations;
use crate::runtime::driver::Controller;
use crate::runtime::footing::Footing;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;

/// A Pod like those that the Job will create, as far as their placement is concerned.
pub fn sample_pod(job: &Job) -> api::proto::core_v1::Pod {
    let index = job.spec.as_ref().is_some_and(api::indexes::is_indexed).then_some(0);
    let mut pod = template::pod(job, String::new(), index, None);
    let spec = pod.spec.get_or_insert_default();
    if let Some(Cow::Owned(resized)) = job_demand::pod_spec(job) {
        spec.containers = resized.containers;
        spec.resources = resized.resources;
    }
    if let Some(status) = &job.status {
        inputs::mount(spec, &api::dependency::of(job), &status.dependencies, None);
        spec.avoided_nodes = api::avoidance::next_nodes(job, status);
    }
    spec.gang = job.spec.as_ref().and_then(|spec| api::job_gang::of_pod(spec, job.uid(), 1));
    if let Some(admission) = api::job_demand::held(job) {
        spec.node_selector.extend(admission.node_selector.clone());
        spec.tolerations.extend_from_slice(&admission.tolerations);
    }
    pod
}

/// How long unqueued Jobs under a ResourceQuota wait for the first decision of a new leader's queue engine, if that does not run.
const FIRST_DECISION_MAX: Duration = Duration::from_secs(20);
const FIRST_DECISION_POLL: Duration = Duration::from_millis(250);

/// Runs Jobs to their end.
pub struct JobController {
    informers: Arc<Informers>,
    nodes: nodes::Nodes,
    directives: Directives,
    waiters: waiters::Waiters,
    stopped_peaks: stopped_peaks::StoppedPeaks,
    stalls: StallClocks,
    shared_blame: Arc<shared_blame::SharedBlame>,
    retired: Arc<retired::RetiredJobs>,
    past_runs: Arc<past_runs::PastRuns>,
    reservations: QuotaReservations,
    /// How many writes a group may have: what our own store takes, until the API says that it has another.
    group_max: AtomicUsize,
    took_over_at: Mutex<Option<std::time::Instant>>,
}

impl JobController {
    /// Puts into `queue` the Jobs that there are, and from now on those that change or whose Pods do.
    pub fn start(
        informers: &Arc<Informers>,
        queue: WorkQueue,
        directives: Directives,
        client: &Client,
        stop: &CancellationToken,
    ) -> Self {
        // First, so that a peak is known when its Job is queued.
        let stopped_peaks = stopped_peaks::StoppedPeaks::follow(&informers.pods);
        let stalls = StallClocks::follow(&informers.pods, |pod| pod.queue.is_some() && pod.is_tracked());
        let retired = retired::RetiredJobs::follow(&informers.jobs);
        let lookups = retired.clone().run(client.clone(), informers.jobs.clone(), queue.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(lookups));
        let past_runs = past_runs::PastRuns::follow(&informers.jobs);
        tokio::spawn(stop.clone().run_until_cancelled_owned(past_runs.clone().run(client.clone(), queue.clone())));
        let shared_blame = shared_blame::SharedBlame::follow(informers);
        tokio::spawn(stop.clone().run_until_cancelled_owned(shared_blame.clone().run(client.clone(), queue.clone())));
        observe::enqueue_changes(informers, &queue);
        let nodes = nodes::Nodes::follow(informers, &queue);
        let waiters = waiters::Waiters::start(informers, &queue);
        directives.notify_jobs(queue);
        let (reservations, group_max) = (QuotaReservations::default(), GROUP_OPS_MAX.into());
        JobController {
            informers: informers.clone(),
            nodes,
            directives,
            waiters,
            stopped_peaks,
            stalls,
            shared_blame,
            retired,
            past_runs,
            reservations,
            group_max,
            took_over_at: Mutex::default(),
        }
    }

    /// Whether this Job could take room in a ResourceQuota that an earlier leader has kept for a queued one.
    fn needs_kept_room(&self, job: &Job) -> bool {
        api::queue::of_job(job).is_none()
            && !self.directives.knows_kept_room()
            && !self.informers.policies.quotas(job.namespace()).is_empty()
            && !self.informers.queues.local_queues.keys().is_empty()
    }

    fn limits(&self, key: &str, job: &Job, directive: Option<&Directive>, now: Instant) -> decide::Limits {
        let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
        let Some(template) = template.filter(|_| !JobState::of(job).is_finished()) else {
            return decide::Limits::default();
        };
        let (policies, namespace) = (&self.informers.policies, job.namespace());
        let pod_deadline = match (job_demand::held(job), directive) {
            (Some(held), _) => held.run_seconds.filter(|_| held.min_count > 0),
            (None, Some(Directive::Grant(grant))) => job_demand::array_minimum(job).and(grant.run_seconds),
            _ => None,
        };
        let added_deadline = pod_deadline.filter(|_| template.active_deadline_seconds.is_none());
        let defaulted = match policies.admitted_spec(namespace, template) {
            Cow::Owned(mut spec) => {
                spec.active_deadline_seconds = spec.active_deadline_seconds.or(added_deadline);
                Some(spec)
            }
            Cow::Borrowed(_) => None,
        };
        let check = |spec| api::limit_range::check_pod(&policies.limit_ranges(namespace), spec).err();
        let violation = defaulted.as_ref().and_then(check).map(|violation| violation.to_string());
        let is_other_assembling = self.waiters.is_other_assembling(namespace, key);
        let mut quotas = self.reservations.added_to(policies.quotas(namespace), key, std::time::Instant::now());
        let mut with_kept_room = Vec::new();
        if !quotas.is_empty() && api::queue::of_job(job).is_none() {
            let kept_room = self.directives.kept_room(job, now);
            for quota in &mut quotas {
                let Some(kept) = kept_room.get(&quota.key()) else { continue };
                quota_reservations::add_usage(quota, kept);
                with_kept_room.push(quota.name().to_owned());
            }
        }
        decide::Limits {
            defaulted,
            violation,
            ranges: policies.limit_ranges(namespace),
            quotas,
            with_kept_room,
            is_other_assembling,
            has_queue_deadline: added_deadline.is_some(),
        }
    }
}

impl Controller for JobController {
    fn plan(&self, key: &str, now: Instant, rejected: &Rejected) -> Plan {
        let (jobs, all_pods) = (&self.informers.jobs, &self.informers.pods);
        let group_max = self.group_max.load(Ordering::Relaxed);
        let job = jobs.get_key(key).map(|job| job.read());
        let (pods, mut orphans) = observe::pods(all_pods, key, job.as_deref());
        let stopped = self.stopped_peaks.of(key, job.as_deref());
        orphans.retain(|pod| rejected.allows(pod));
        if !orphans.is_empty() {
            return observe::release_orphans(&orphans, group_max);
        }
        let Some(job) = job else {
            self.waiters.forget(key);
            return Plan::nothing("there is no such Job");
        };
        if let Some(wait) =
            api::queue::of_job(&job).and_then(|_| self.directives.renewal(job.uid(), job.resource_version()))
        {
            return Plan { requeue_after: Some(wait), ..Plan::nothing("waiting for its grant to be renewed") };
        }
        let leading_for = self.took_over_at.lock().map_or(Duration::MAX, |at| at.elapsed());
        if leading_for < FIRST_DECISION_MAX && self.needs_kept_room(&job) {
            return Plan { requeue_after: Some(FIRST_DECISION_POLL), ..Plan::nothing("waiting for the queues") };
        }
        let sources =
            observe::Sources { informers: &self.informers, retired: &self.retired, past_runs: &self.past_runs };
        let parents = observe::parents(sources, &job);
        let upstream = observe::upstream(sources, &job, &parents, now);
        let waited_for = observe::is_waited_for(&self.informers, &job);
        let (unowned, failed) = (observe::candidates(all_pods, &job), observe::failed(all_pods, key, &job));
        let namespace = job.namespace().to_owned();
        let is_taken = |name: &str| all_pods.get(&namespace, name).is_some();
        let (seed, rejected) = (rand::random(), rejected.clone());
        let has_slot = observe::has_slot(&self.informers, &job);
        let directive = api::queue::of_job(&job).and_then(|_| self.directives.get(job.uid(), job.resource_version()));
        let snapshot = Snapshot {
            now,
            leading_for,
            seed,
            group_max,
            earlier_attempt: earlier_attempt::running(&self.informers, &job, now),
            limits: self.limits(key, &job, directive.as_ref(), now),
            directive,
            stalls: pods.iter().filter_map(|pod| self.stalls.read(pod).map(|time| (pod.uid.clone(), time))).collect(),
            nodes: self.nodes.problems(&job, &pods),
            outdated: self.nodes.outdated(&job, &pods, self.informers.cluster_version.get()),
            unhealthy_nodes: self.nodes.unhealthy(&pods),
            shared: self.shared_blame.of(&job, now),
            job,
            pods,
            stopped_peak: stopped.peak,
            stopped_with_incident: stopped.with_incident,
            unowned,
            failed,
            parents,
            upstream,
            waited_for,
            has_slot,
            rejected,
        };
        let decision = decide(&snapshot, &is_taken);
        let decide::Limits { quotas, defaulted, .. } = &snapshot.limits;
        self.reservations.reserve(quotas, key, defaulted.as_ref(), &decision.plan, std::time::Instant::now());
        self.waiters.record(key, &snapshot.job, &decision.needs);
        decision.plan
    }

    fn footing(&self, key: &str) -> Option<Footing> {
        let job = self.informers.jobs.get_key(key)?;
        let misses_run = job.decoded().is_some_and(|job| observe::misses_run(&self.informers.jobs, job));
        let footing = if misses_run { Footing::on_absence } else { Footing::in_doubt };
        Some(footing(&job.resource_version))
    }

    fn took_over(&self) {
        *self.took_over_at.lock() = Some(std::time::Instant::now());
    }

    fn refused(&self, key: &str, status: &Status, creating: bool) -> Option<EventDraft> {
        if status.code == 413 && self.group_max.swap(GROUP_OPS_ETCD, Ordering::Relaxed) > GROUP_OPS_ETCD {
            // Nothing is wrong with this Job.
            return None;
        }
        let job = self.informers.jobs.get_key(key)?;
        let (reason, doing) = if creating { ("FailedCreate", "creating") } else { ("FailedUpdate", "updating") };
        let message = format!("Error {doing}: {}", status.message);
        Some(EventDraft::warning(job.reference(), reason, message))
    }
}
