//! The leader's loop: records what has changed in the ledger, and asks the scheduler for a pass.

use std::collections::{BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::condition;
use api::kind::Kind;
use api::meta::{Object, key_of, split_key};
use api::proto::batch_v1::{Job, JobHold};
use api::quota::Usage;
use client::Fence;
use futures::FutureExt;
use futures::future::OptionFuture;
use queueing::nodes::Unlimited;
use queueing::{Amounts, Id, Ledger, PodCharge, Shape, Subject, Workload};
use scheduler::Admission;
use tokio::sync::{Mutex, watch};
use tokio::task::coop::consume_budget;
use tokio::time::sleep;

use super::inbox::{self, Changes, JobChange, Setting};
use super::keys::Key;
use super::term::{Context, Term};
use crate::cache::informers::NAMESPACE;
use crate::cache::job_view::JobView;
use crate::cache::pod_queue::PodQueue;

/// After a panic, the grants that were being written get this long to show in their Jobs.
const RESTART_DELAY: Duration = Duration::from_secs(30);

/// Leads whenever this process has the leader lock.
pub async fn run(context: Context, mut fence: watch::Receiver<Option<Fence>>) {
    let context = Arc::new(context);
    loop {
        let epoch = fence.borrow_and_update().as_ref().map(|fence| fence.epoch);
        let work = async {
            let Some(epoch) = epoch else { return std::future::pending::<()>().await };
            // It ends only with a panic, here or in the scheduler's pass.
            AssertUnwindSafe(lead(&context, epoch)).catch_unwind().await.unwrap_or_default();
            tracing::error!("the queue controller panicked; it will rebuild its state");
            context.stand_down();
            sleep(RESTART_DELAY).await;
        };
        // Within one term the grants that are being written must not be forgotten.
        let next_term = fence.wait_for(|fence| fence.as_ref().map(|fence| fence.epoch) != epoch).map(|it| it.is_ok());
        let goes_on = tokio::select! {
            () = work => true,
            goes_on = next_term => goes_on,
        };
        context.stand_down();
        if !goes_on {
            return;
        }
    }
}

impl Context {
    fn stand_down(&self) {
        self.link.attach(None);
        self.directives.reset(0);
        self.inbox.set_open(false);
        self.reports.clear();
    }
}

async fn lead(context: &Arc<Context>, epoch: i64) {
    let (informers, inbox) = (&context.informers, &context.inbox);
    informers.reached(epoch).await;
    context.directives.reset(epoch);
    inbox.set_open(true);
    let (mut term, mut nodes, mut is_attached) = (Term::new(context.clone(), epoch), Capacity::default(), false);
    Leader::new(context, &mut term, &mut nodes).load().await;
    let (broken, shared) = (term.broken.clone(), Arc::new(Mutex::new(term)));
    loop {
        let mut term = shared.lock().await;
        let pods_revision = informers.pods.progress().revision();
        let jobs_revision = informers.jobs.progress().revision();
        let (changes, next_job) = inbox.take(jobs_revision);
        Leader::new(context, &mut term, &mut nodes).record(changes).await;
        term.ledger.jobs_reached(jobs_revision);
        term.ledger.pods_reached(pods_revision);
        if term.ledger.engine.has_queues() != is_attached {
            is_attached = !is_attached;
            context.link.attach(is_attached.then(|| shared.clone() as _));
        }
        // Without a ClusterQueue nothing is admitted, so the scheduler is not needed.
        let now = context.client.now();
        let timer = if is_attached {
            context.link.wake();
            None
        } else {
            term.decide(&mut Unlimited, now)
        };
        let pods = term.ledger.awaited_pods_revision().map(|revision| informers.pods.progress().caught_up(revision));
        drop(term);
        tokio::task::yield_now().await;

        let jobs = OptionFuture::from(next_job.map(|revision| informers.jobs.reached(revision)));
        let timer = timer.map(|at| sleep((at - now).to_std().unwrap_or_default()));
        tokio::select! {
            () = inbox.arrival() => {}
            () = broken.cancelled() => return,
            Some(()) = jobs => {}
            Some(()) = OptionFuture::from(pods) => {}
            Some(()) = OptionFuture::from(timer) => {}
        }
    }
}

/// The allocatable resources of the nodes.
#[derive(Default)]
struct Capacity {
    each: HashMap<Arc<str>, Amounts>,
    total: Amounts,
}

struct Leader<'a> {
    context: &'a Context,
    ledger: &'a mut Ledger,
    reconfigured: &'a mut BTreeSet<String>,
    nodes: &'a mut Capacity,
}

impl<'a> Leader<'a> {
    fn new(context: &'a Context, term: &'a mut Term, nodes: &'a mut Capacity) -> Leader<'a> {
        Leader { context, ledger: &mut term.ledger, reconfigured: &mut term.reconfigured, nodes }
    }

    async fn load(&mut self) {
        let context = self.context;
        let (informers, queues) = (&context.informers, &context.informers.queues);
        let mut changes = Changes::default();
        changes.settings.extend(queues.flavors.keys().into_iter().map(Setting::Flavor));
        changes.settings.extend(queues.cohorts.keys().into_iter().map(Setting::Cohort));
        changes.settings.extend(queues.cluster_queues.keys().into_iter().map(Setting::ClusterQueue));
        changes.settings.extend(queues.local_queues.keys().into_iter().map(Setting::LocalQueue));
        changes.settings.extend(informers.namespaces.keys().into_iter().map(Setting::Namespace));
        changes.settings.extend(informers.nodes.keys().into_iter().map(Setting::Node));
        let in_namespace = |key: Arc<str>| Setting::Limits(split_key(&key).0.into());
        changes.settings.extend(informers.policies.quotas.keys().into_iter().map(in_namespace));
        // Before the Jobs: a limit makes the known ones be observed again, which would drop the shapes of admitted Jobs.
        self.record(std::mem::take(&mut changes)).await;
        for job in informers.jobs.list().iter().filter(|job| job.is_queued) {
            self.observe_job(key_of(&job.namespace, &job.name).into(), job);
            consume_budget().await;
        }
        // The Job controller already leads. It may have created Pods for a Job that was deleted before that list.
        informers.pods.progress().caught_up(informers.jobs.progress().revision()).await;
        for pod in informers.pods.list() {
            changes
                .pods
                .extend(inbox::workload_of(&pod).map(|id| (key_of(&pod.namespace, &pod.name).into(), id.into())));
        }
        self.record(changes).await;
    }

    async fn record(&mut self, changes: Changes) {
        changes.settings.into_iter().for_each(|setting| self.configure(setting));
        for change in changes.jobs {
            self.job_changed(change);
            consume_budget().await;
        }
        for (key, id) in changes.pods {
            self.pod_changed(key, &id);
            consume_budget().await;
        }
        for key in changes.other_pods {
            self.count_other_pod(&key);
            consume_budget().await;
        }
    }

    fn configure(&mut self, setting: Setting) {
        let (informers, engine) = (&self.context.informers, &mut self.ledger.engine);
        match setting {
            Setting::Flavor(name) => engine.set_flavor(&name, informers.queues.flavors.get_key(&name).as_deref()),
            Setting::Cohort(name) => engine.set_cohort(&name, informers.queues.cohorts.get_key(&name).as_deref()),
            Setting::ClusterQueue(name) => {
                engine.set_cluster_queue(&name, informers.queues.cluster_queues.get_key(&name).as_deref());
                self.reconfigured.insert(Key::ClusterQueue(&name).to_string());
            }
            Setting::LocalQueue(key) => {
                let (namespace, name) = split_key(&key);
                engine.set_local_queue(namespace, name, informers.queues.local_queues.get_key(&key).as_deref());
                self.reconfigured.insert(Key::LocalQueue(&key).to_string());
            }
            Setting::Namespace(name) => {
                engine.set_namespace(&name, informers.namespaces.get_key(&name).as_ref().map(|it| &it.meta().labels));
            }
            Setting::Node(name) => {
                let new = informers.nodes.get_key(&name).map(|node| queueing::capacity_of(&node));
                let old = self.nodes.each.remove(&name);
                for (amounts, sign) in [(&old, -1), (&new, 1)] {
                    for (resource, amount) in amounts.iter().flatten() {
                        *self.nodes.total.entry(resource.clone()).or_default() += sign * amount;
                    }
                }
                self.nodes.each.extend(new.map(|new| (name, new)));
                engine.set_capacity(self.nodes.total.clone());
            }
            Setting::Limits(namespace) => self.limits_changed(&namespace),
            Setting::Priorities => self.observe_again(informers.jobs.list()),
        }
    }

    fn limits_changed(&mut self, namespace: &str) {
        let informers = &self.context.informers;
        self.ledger.engine.set_resource_quotas(namespace, &informers.policies.quotas(namespace));
        self.observe_again(informers.jobs.by_index(NAMESPACE, namespace));
        let counted = self.ledger.engine.other_pods(namespace);
        counted.iter().for_each(|key| self.count_other_pod(key));
        for pod in informers.pods.by_index(NAMESPACE, namespace) {
            let key: Arc<str> = key_of(namespace, &pod.name).into();
            self.count_other_pod(&key);
            if let Some(PodQueue::Charged(charge)) = pod.queue.as_deref() {
                self.pod_changed(key, &charge.job_uid().into());
            }
        }
    }

    fn charge(&self, namespace: &str, usage: Option<&Usage>) -> PodCharge {
        let quotas = self.context.informers.policies.quotas(namespace);
        usage.map(|usage| PodCharge::of(usage, &quotas)).unwrap_or_default()
    }

    fn count_other_pod(&mut self, key: &Arc<str>) {
        let pod = self.context.informers.pods.get_key(key);
        let charge = self.charge(split_key(key).0, pod.as_deref().and_then(inbox::other_usage));
        self.ledger.engine.set_other_pod(key, charge);
    }

    /// The Pods of these Jobs may now get other defaults.
    fn observe_again(&mut self, jobs: Vec<Arc<JobView>>) {
        for job in jobs {
            // A newer version is in the inbox.
            if self.ledger.version(&job.uid) == Some(inbox::version(&job.resource_version)) {
                self.observe_job(key_of(&job.namespace, &job.name).into(), &job);
            }
        }
    }

    fn job_changed(&mut self, JobChange { key, id, version, is_gone }: JobChange) {
        let jobs = &self.context.informers.jobs;
        if is_gone {
            // A Job's Pods are created together with a write of the Job. A list may have skipped its last versions.
            self.ledger.remove_job(&id, version.max(jobs.progress().listed_at()));
        } else if let Some(job) = jobs.get_key(&key).filter(|job| job.uid == *id)
            && self.ledger.version(&id) != Some(inbox::version(&job.resource_version))
        {
            self.observe_job(key, &job);
        }
    }

    fn observe_job(&mut self, key: Arc<str>, job: &JobView) {
        let (id, version) = (Id::from(job.uid.as_str()), inbox::version(&job.resource_version));
        if job.deletion.is_some() {
            return self.ledger.remove_job(&id, version);
        }
        let job = (!job.state.is_finished()).then(|| job.read());
        if let Some(hold) = job.as_ref().filter(|_| self.ledger.version(&id).is_none()).and_then(|job| stored_hold(job))
        {
            self.ledger.engine.restore(id.clone(), hold);
        }
        let workload = job.and_then(|job| self.workload(&job));
        self.ledger.observe(&id, Subject::Job(key), version, workload);
    }

    /// The workload with a description of its Pods, as the API server will store them.
    fn workload(&self, job: &Job) -> Option<Workload> {
        let (policies, namespace) = (&self.context.informers.policies, job.namespace());
        let limit_ranges = policies.limit_ranges(namespace);
        let mut workload = Workload::of_job(job, &limit_ranges)?;
        let quotas = policies.quotas(namespace);
        if !quotas.is_empty() {
            let template = api::job_demand::pod_spec(job)?;
            workload.count_against(&quotas, job, &policies.admitted_spec(namespace, &template));
        }
        // A new leader needs the shapes of all admitted Jobs, to keep room for their missing Pods.
        let is_new = self.ledger.version(job.uid()).is_none();
        let shape = match &mut workload {
            Workload::Waiting(waiting) => &mut waiting.shape,
            Workload::Admitted(admitted) if admitted.shape.is_none() && !is_new => return Some(workload),
            Workload::Admitted(admitted) => admitted.shape.get_or_insert_with(|| {
                Arc::new(Shape {
                    charge: admitted.charge.clone(),
                    ..Shape::of_job(job, &limit_ranges).unwrap_or_default()
                })
            }),
        };
        let (shape, mut pod) = (Arc::make_mut(shape), (self.context.sample_pod)(job));
        pod.set_defaults();
        pod.prepare_create();
        let spec = pod.spec.get_or_insert_default();
        // A Job must not preempt with a priority class, or for a size, that its namespace may not use.
        shape.is_forbidden = policies.never_allow(namespace, spec, usize::try_from(shape.together).unwrap_or(0).max(1));
        shape.never_preempts |= shape.is_forbidden;
        policies.apply(namespace, spec);
        scheduler::describe(shape, pod);
        Some(workload)
    }

    fn pod_changed(&mut self, key: Arc<str>, id: &Id) {
        let pod = self.context.informers.pods.get_key(&key).filter(|pod| inbox::workload_of(pod) == Some(&**id));
        match pod.as_ref().and_then(|pod| Some((pod, pod.queue.as_deref()?))) {
            Some((pod, PodQueue::Charged(charge))) => {
                let in_namespace = self.charge(&pod.namespace, Some(&pod.quota_usage));
                self.ledger.add_pod(id, key, charge, in_namespace, pod.deletion.is_some());
            }
            Some((pod, PodQueue::Bare(bare))) => {
                let version = inbox::version(&pod.resource_version);
                let mut workload = bare.workload.clone();
                if let (Workload::Waiting(waiting), Some(mut pod)) = (&mut workload, bare.waiting.clone()) {
                    pod.spec.get_or_insert_default().scheduling_gates.clear();
                    scheduler::describe(Arc::make_mut(&mut waiting.shape), *pod);
                }
                self.ledger.observe(id, Subject::Pod(key), version, Some(workload));
            }
            None => self.ledger.remove_pod(id, &key),
        }
    }
}

/// In a status that was stored below cluster version 3, only a condition shows that the Job has preempted.
fn stored_hold(job: &Job) -> Option<JobHold> {
    let reserved = condition::find(&job.status.as_ref()?.conditions, condition::QUOTA_RESERVED)?;
    let preempting = reserved.reason == queueing::reason::WAITING_FOR_PREEMPTED;
    api::queue::of_job(job)?.hold.clone().or(preempting.then(|| JobHold { preempting, ..Default::default() }))
}
