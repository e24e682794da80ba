//! Which Pods belong to a Job, and which changes of Jobs and Pods call for a look at which Job.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::dependency;
use api::job_state::{CONTROLLER_UID, JOB_NAME, JobState};
use api::kind::Kind;
use api::meta::{self, Object};
use api::proto::batch_v1::{Job, JobDependency};
use api::proto::core_v1::Pod;
use api::{cron_gaps, cron_records, cron_run, cron_slot, rerun, retry};
use client::informer::Delta;
use client::{Informer, WorkQueue};

use super::ancestors;
use super::decide::dependencies::{Upstream, awaits};
use super::past_runs::{Lookup, PastRuns};
use super::retired::RetiredJobs;
use crate::cache::informers::Informers;
use crate::cache::job_indices::{
    FAILED_BY_JOB, JOBS_BY_CRON_JOB, JOBS_BY_PARENT, NEEDING_SLOT, PODS_BY_JOB, RETRIES, SELECTING_JOBS, UNOWNED,
    dependencies, jobs_by_parent, known_key, needs_record, pods_by_job, selects_itself, unowned,
};
use crate::cache::job_view::JobView;
use crate::cache::packed::PackedCronJob;
use crate::cache::pod_view::{JOB_TRACKING, PodView};
use crate::runtime::plan::{Plan, Write};

/// What happens to Pods is looked at no more often than this, in batches; Kubernetes gathers for a second.
const POD_PACE: Duration = Duration::from_millis(30);
/// A Pod passes through several waits on its way to running, and only the last one may need reporting.
const WAIT_PACE: Duration = Duration::from_millis(500);

/// Whether a Job that needs a slot of its CronJob has one.
pub(super) fn has_slot(informers: &Informers, job: &Job) -> bool {
    let cron_job = cron_slot::needed_from(job).and_then(|name| informers.cron_jobs.get(job.namespace(), name));
    cron_slot::is_granted(cron_job.map(|cron_job| cron_job.read()).as_ref(), job)
}

fn key(job: &JobView) -> String {
    meta::key_of(&job.namespace, &job.name)
}

/// Where dependencies are looked up.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    pub informers: &'a Informers,
    pub retired: &'a RetiredJobs,
    pub past_runs: &'a PastRuns,
}

/// The Jobs that `dependent` depends on, by name. Those that can no longer matter are not decoded.
pub(super) fn parents(sources: Sources<'_>, dependent: &Job) -> BTreeMap<String, Arc<Job>> {
    let (jobs, known) = (&sources.informers.jobs, dependencies(Some(dependent)));
    let is_final = |at: usize, on: &JobDependency| {
        let is_met = known.get(at).is_some_and(|known| known.name == on.name && known.state == dependency::STATE_MET);
        let key = meta::key_of(dependent.namespace(), &on.name);
        let is_encoded = || jobs.get_key(&key).is_some_and(|parent| parent.decoded().is_none());
        is_met && on.condition != dependency::INDEX_COMPLETE && is_encoded() && jobs.by_index(RETRIES, &key).is_empty()
    };
    let open = dependency::of(dependent).into_iter().enumerate().filter(|(at, on)| !is_final(*at, on));
    let found: BTreeMap<String, Arc<Job>> =
        open.filter_map(|(_, on)| parent(sources, dependent, &on).map(|parent| (on.name, parent))).collect();
    match rerun::as_spared_handler(dependent, |name| found.get(name).map(|parent| &**parent)) {
        Some(handler) => parents(sources, &handler),
        None => found,
    }
}

/// The Job that `dependent` depends on, or what is known of it where it is gone.
fn parent(sources: Sources<'_>, dependent: &Job, on: &JobDependency) -> Option<Arc<Job>> {
    let Sources { informers, retired, .. } = sources;
    let from_history = || {
        let key = meta::key_of(dependent.namespace(), &on.name);
        retry::latest(Some(retired.get(&key)?), retries(&informers.jobs, &key), None)
    };
    let is_stale = |job: &Job| {
        let cron_job = || informers.cron_jobs.get(dependent.namespace(), &on.cron_job);
        if rerun::is_withdrawn(job) {
            return !rerun::withdraws(job, dependent);
        }
        JobState::of(job).is_finished()
            && needs_record(dependent, on)
            && cron_job().is_some_and(|cron_job| cron_records::outranks(&cron_job.read(), job, dependent.created_at()))
    };
    meant(&informers.jobs, dependent, &on.name)
        .filter(|job| !is_stale(job))
        .or_else(from_history)
        .or_else(|| deleted_run(sources, dependent, on))
}

/// What is known of a CronJob's run whose Job is gone.
fn deleted_run(sources: Sources<'_>, dependent: &Job, on: &JobDependency) -> Option<Arc<Job>> {
    let (informers, namespace) = (sources.informers, dependent.namespace());
    let cron_job = informers.cron_jobs.get(namespace, &on.cron_job).filter(|_| needs_record(dependent, on))?.read();
    let recalled = cron_records::recall(&cron_job, &on.name)?;
    let retry = retry::latest(None, retries(&informers.jobs, &meta::key_of(namespace, &on.name)), None);
    let retry = retry.filter(|retry| !rerun::is_withdrawn(retry));
    if let Some(unrecorded) = retry.filter(|retry| !cron_records::has_seen(&cron_job, retry)) {
        return Some(unrecorded);
    }
    if cron_records::has_record(&cron_job, &on.name) || JobState::of(dependent).is_finished() {
        return Some(Arc::new(recalled));
    }
    match sources.past_runs.get(dependent, on) {
        Lookup::Pending => None,
        Lookup::Found(job) => Some(job),
        Lookup::Unknown => Some(Arc::new(recalled)),
    }
}

/// What lies behind the `parents` of a Job that has not finished.
pub(super) fn upstream(
    sources: Sources<'_>,
    dependent: &Job,
    parents: &BTreeMap<String, Arc<Job>>,
    now: api::time::Instant,
) -> Upstream {
    let mut upstream = Upstream::default();
    let is_running = dependent.status.as_ref().is_some_and(api::job_state::has_started);
    if JobState::of(dependent).is_finished() || (is_running && dependency::awaited(dependent).is_empty()) {
        return upstream;
    }
    for on in dependency::of(dependent) {
        if let Some(job) = parents.get(&on.name) {
            let ancestor = ancestors::running(&on, job, now, |job, on| parent(sources, job, on));
            upstream.running_ancestors.extend(ancestor.map(|ancestor| (on.name, ancestor)));
        } else if needs_record(dependent, &on)
            && let Some(cron_job) = sources.informers.cron_jobs.get(dependent.namespace(), &on.cron_job)
            && cron_run::time_in(&on.name).is_some_and(|at| cron_gaps::is_paused(&cron_job.read(), at))
        {
            upstream.suspended = Some(on.cron_job);
        }
    }
    upstream
}

/// Whether `dependent` waits for a run of a CronJob whose Job is not there.
pub(super) fn misses_run(jobs: &Informer<JobView>, dependent: &Job) -> bool {
    let awaited = dependency::awaited(dependent);
    let misses = |on: &JobDependency| {
        !on.cron_job.is_empty() && awaited.contains(&on.name) && meant(jobs, dependent, &on.name).is_none()
    };
    dependency::of(dependent).iter().any(misses)
}

/// The Job that `dependent` means by this name.
fn meant(jobs: &Informer<JobView>, dependent: &Job, name: &str) -> Option<Arc<Job>> {
    let key = meta::key_of(dependent.namespace(), name);
    retry::meant_by(dependent, jobs.get_key(&key).map(|first| first.read()), retries(jobs, &key))
}

fn retries(jobs: &Informer<JobView>, key: &str) -> Vec<Arc<Job>> {
    jobs.by_index(RETRIES, key).iter().map(|retry| retry.read()).collect()
}

/// Whether some Job still has to record how this one ends.
pub(super) fn is_waited_for(informers: &Informers, job: &Job) -> bool {
    let jobs = &informers.jobs;
    let name = retry::known_as(job);
    let waits = |other: &Job| {
        let matters = !rerun::is_withdrawn(job) || rerun::withdraws(job, other);
        matters && awaits(other, name, job) && meant(jobs, other, name).is_some_and(|meant| meant.uid() == job.uid())
    };
    jobs.by_index(JOBS_BY_PARENT, &known_key(job)).iter().filter_map(|other| other.decoded()).any(waits)
}

/// Pods without an owner that the Job may select.
pub(super) fn candidates(pods: &Informer<PodView>, job: &Job) -> Vec<Arc<PodView>> {
    let among = if selects_itself(job) { job.namespace().to_owned() } else { meta::key_of(job.namespace(), job.uid()) };
    pods.by_index(UNOWNED, &among)
}

/// The failed Pods of a Job that says how many to keep.
pub(super) fn failed(pods: &Informer<PodView>, key: &str, job: &Job) -> Vec<Arc<PodView>> {
    let counts = job.spec.as_ref().is_some_and(|spec| spec.keep_failed_pods.is_some());
    if counts { pods.by_index(FAILED_BY_JOB, key) } else { Vec::new() }
}

/// The Pods that this Job controls, and those that are still held for a Job of this key that is gone.
pub(super) fn pods(pods: &Informer<PodView>, key: &str, job: Option<&Job>) -> (Vec<Arc<PodView>>, Vec<Arc<PodView>>) {
    let (mut own, mut orphans) = (Vec::new(), Vec::new());
    pods.visit_index(PODS_BY_JOB, key, |pod| match pod.controller() {
        Some(owner) if job.is_some_and(|job| job.uid() == owner.uid) => own.push(pod.clone()),
        None if job.is_some_and(|job| comes_back(pod, job)) => {}
        _ if pod.is_tracked() => orphans.push(pod.clone()),
        _ => {}
    });
    (own, orphans)
}

/// A Pod that has lost its owner still names it in a label, and is adopted again, unless it is being deleted.
fn comes_back(pod: &PodView, job: &Job) -> bool {
    pod.deletion.is_none() && pod.labels.get(CONTROLLER_UID).is_some_and(|uid| uid == job.uid())
}

/// Takes the finalizer from Pods whose Job is gone; nobody will count them.
pub(super) fn release_orphans(orphans: &[Arc<PodView>], group_max: usize) -> Plan {
    let release = |pod: &Arc<PodView>| Write::release(Pod::INFO, &pod.seen(), JOB_TRACKING);
    let more = orphans.len() > group_max;
    Plan {
        writes: orphans.iter().take(group_max).map(release).collect(),
        requeue_after: more.then_some(Duration::ZERO),
        why: "releasing the Pods of a deleted Job".to_owned(),
        ..Default::default()
    }
}

/// Puts keys into the queue as Jobs and Pods change.
pub(super) fn enqueue_changes(informers: &Informers, queue: &WorkQueue) {
    informers.jobs.on_change({
        let (jobs, queue) = (informers.jobs.clone(), queue.clone());
        move |delta| job_changed(&jobs, &queue, delta)
    });
    informers.cron_jobs.on_change({
        let (jobs, queue) = (informers.jobs.clone(), queue.clone());
        move |delta| cron_job_changed(&jobs, &queue, delta)
    });
    let (jobs, queue) = (informers.jobs.clone(), queue.clone());
    informers.pods.on_change(move |delta| pod_changed(&jobs, &queue, delta));
}

fn cron_job_changed(jobs: &Informer<JobView>, queue: &WorkQueue, delta: &Delta<PackedCronJob>) {
    jobs.visit_index(JOBS_BY_CRON_JOB, &delta.key, |job| queue.add(key(job)));
    let cron_job = LazyCell::new(|| delta.new.as_ref().map(|cron_job| cron_job.read()));
    jobs.visit_index(NEEDING_SLOT, &delta.key, |job| {
        if cron_slot::is_granted(cron_job.as_ref(), &job.read()) {
            queue.add(key(job));
        }
    });
}

fn job_changed(jobs: &Informer<JobView>, queue: &WorkQueue, delta: &Delta<JobView>) {
    queue.add(&*delta.key);
    let views = [delta.old.as_deref(), delta.new.as_deref()];
    let [was, is] = views.map(|job| job.map(|job| (&job.uid, job.state.is_finished())));
    // A Job that stays encoded depends on nothing and retries nothing.
    let [old, new] = views.map(|job| job?.decoded());
    let known_as = new.or(old).map_or_else(|| delta.key.to_string(), known_key);
    if was != is {
        // Those that wait for this one.
        jobs.visit_index(JOBS_BY_PARENT, &known_as, |other| queue.add(key(other)));
    } else if indexes(old) != indexes(new) {
        // Those that wait for single indexes.
        jobs.visit_index(JOBS_BY_PARENT, &known_as, |other| queue.add_paced(key(other), POD_PACE));
    }
    if dependencies(old) != dependencies(new) || was != is {
        // Those that it waits for, and that may be held for it.
        let parents = [old, new].into_iter().flatten().flat_map(jobs_by_parent);
        for parent in parents {
            jobs.visit_index(RETRIES, &parent, |retry| queue.add(key(retry)));
            queue.add(parent);
        }
    }
}

/// Which indexes of a Job have succeeded, and which have failed.
fn indexes(job: Option<&Job>) -> Option<(&str, Option<&str>)> {
    let status = job?.status.as_ref()?;
    Some((&status.completed_indexes, status.failed_indexes.as_deref()))
}

fn pod_changed(jobs: &Informer<JobView>, queue: &WorkQueue, delta: &Delta<PodView>) {
    let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
    let matters = |pod: &PodView| {
        let life = (pod.phase, pod.ready, pod.deletion, pod.is_tracked(), pod.restarts, pod.failed_restarts);
        let scheduling = (pod.preempted, pod.disruption.is_some(), pod.is_nominated);
        let node = (pod.observed_ping, pod.node_failure.is_some(), pod.in_grace, pod.is_storing);
        let recovery = (pod.is_silent(), pod.failure.is_some(), pod.checkpoint_offer);
        (life, scheduling, node, recovery, pod.rank.clone(), pod.labels.clone(), pods_by_job(pod), unowned(pod))
    };
    if old.map(matters) == new.map(matters) {
        if let Some(pod) = new.filter(|new| old.is_some_and(|old| old.wait != new.wait)) {
            pod.job_key().into_iter().for_each(|key| queue.add_after(&key, WAIT_PACE));
        }
        return;
    }
    let keys = [old, new].into_iter().flatten().flat_map(pods_by_job);
    // After a Job's only Pod, no other change can join the batch.
    let has_ended = new.is_some_and(PodView::is_terminal) && !old.is_some_and(PodView::is_terminal);
    let active = |key: &str| Some(jobs.get_key(key)?.decoded()?.status.as_ref()?.active);
    for key in keys {
        let pace = if has_ended && active(&key) == Some(1) { Duration::ZERO } else { POD_PACE };
        queue.add_paced(key, pace);
    }
    if let Some(pod) = new.filter(|pod| pod.controller().is_none()) {
        // Those that may adopt it.
        if let Some(name) = pod.labels.get(JOB_NAME) {
            queue.add_paced(meta::key_of(&pod.namespace, name), POD_PACE);
        }
        jobs.visit_index(SELECTING_JOBS, &pod.namespace, |job| queue.add_paced(key(job), POD_PACE));
    }
}

#[cfg(test)]
mod tests {
    use api::proto::meta_v1::ObjectMeta;

    use super::*;

    fn pod(job: Option<&str>, finalizers: &[&str]) -> PodView {
        let reference = |name: &str| {
            let metadata = Some(ObjectMeta { name: name.into(), uid: "u".into(), ..Default::default() });
            meta::controller_reference(&Job { metadata, ..Default::default() })
        };
        let metadata = ObjectMeta {
            namespace: "ns".into(),
            name: "p".into(),
            owner_references: job.map(reference).into_iter().collect(),
            finalizers: finalizers.iter().map(|finalizer| (*finalizer).to_owned()).collect(),
            ..Default::default()
        };
        PodView::of(Pod { metadata: Some(metadata), ..Default::default() })
    }

    #[test]
    fn a_held_pod_without_a_job_has_a_key_too() {
        assert_eq!(pods_by_job(&pod(Some("pi"), &[JOB_TRACKING])), ["ns/pi"]);
        assert_eq!(pods_by_job(&pod(Some("pi"), &[])), ["ns/pi"]);
        assert_eq!(pods_by_job(&pod(None, &[JOB_TRACKING])), ["ns/:none"]);
        assert_eq!(pods_by_job(&pod(None, &["other"])), [""; 0]);
    }

    #[test]
    fn a_pod_without_an_owner_comes_back_unless_it_is_being_deleted() {
        let metadata = Some(ObjectMeta { uid: "u".into(), ..Default::default() });
        let job = Job { metadata, ..Default::default() };
        let mut pod = pod(None, &[JOB_TRACKING]);
        assert!(!comes_back(&pod, &job), "it names another Job, or none");
        pod.labels = Arc::new([(CONTROLLER_UID.to_owned(), "u".to_owned())].into());
        assert!(comes_back(&pod, &job));
        pod.object.deletion = Some(chrono::DateTime::UNIX_EPOCH);
        assert!(!comes_back(&pod, &job));
    }

    #[test]
    fn orphans_are_released_a_group_at_a_time() {
        let orphans: Vec<_> = (0..150).map(|_| Arc::new(pod(None, &[JOB_TRACKING]))).collect();
        let plan = release_orphans(&orphans, 99);
        assert_eq!((plan.writes.len(), plan.requeue_after), (99, Some(Duration::ZERO)));
        assert_eq!(release_orphans(&orphans[..3], 99).requeue_after, None);
    }
}
