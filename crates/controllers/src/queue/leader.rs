//! The leader's loop: reads what has changed, lets the engine decide, and publishes directives and reports.

use std::collections::{BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::meta::{Object, key_of, split_key};
use api::proto::batch_v1::Job;
use client::{Client, Fence, WorkQueue};
use futures::FutureExt;
use futures::future::OptionFuture;
use queueing::{Amounts, Id, QueueReport, Workload};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, sleep_until};

use super::inbox::{self, Changes, Inbox, JobChange, Setting};
use super::keys::Key;
use super::ledger::{Ledger, Subject, Update};
use super::metrics::Metrics;
use super::reports::Reports;
use crate::cache::informers::{Informers, NAMESPACE};
use crate::cache::job_view::JobView;
use crate::cache::pod_queue::PodQueue;
use crate::directives::Directives;

/// How often the reports of busy queues are renewed.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A queue's status is written at most this often, and less often when many queues are busy.
const STATUS_INTERVAL_MIN: Duration = Duration::from_secs(1);
const STATUS_INTERVAL_PER_QUEUE: Duration = Duration::from_millis(20);
const STATUS_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// After a panic, the grants that were being written get this long to show in their Jobs.
const RESTART_DELAY: Duration = Duration::from_secs(30);

pub struct Context {
    pub client: Client,
    pub informers: Arc<Informers>,
    pub inbox: Arc<Inbox>,
    pub directives: Directives,
    pub reports: Arc<Reports>,
    pub metrics: Metrics,
    /// The work queue of the queue controller's driver.
    pub queue: WorkQueue,
}

/// Leads whenever this process has the leader lock.
pub async fn run(context: Context, mut fence: watch::Receiver<Option<Fence>>) {
    loop {
        let epoch = fence.borrow_and_update().as_ref().map(|fence| fence.epoch);
        let work = async {
            let Some(epoch) = epoch else { return std::future::pending::<()>().await };
            if AssertUnwindSafe(lead(&context, epoch)).catch_unwind().await.is_err() {
                tracing::error!("the queue controller panicked; it will rebuild its state");
            }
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
        self.directives.reset(0);
        self.inbox.set_open(false);
        self.reports.clear();
    }
}

async fn lead(context: &Context, epoch: i64) {
    let (informers, inbox) = (&context.informers, &context.inbox);
    informers.reached(epoch).await;
    context.directives.reset(epoch);
    inbox.set_open(true);
    let mut leader = Leader {
        context,
        ledger: Ledger::default(),
        nodes: HashMap::new(),
        capacity: Amounts::new(),
        reconfigured: BTreeSet::new(),
        report_at: None,
    };
    leader.load().await;
    loop {
        let pods_revision = informers.pods.progress().revision();
        let (changes, next_job) = inbox.take(informers.jobs.progress().revision());
        leader.record(changes).await;
        leader.ledger.pods_reached(pods_revision);
        leader.decide();
        let report_at = leader.report();
        tokio::task::yield_now().await;
        let jobs = OptionFuture::from(next_job.map(|revision| informers.jobs.reached(revision)));
        let pods = leader.ledger.awaited_pods_revision().map(|revision| informers.pods.progress().caught_up(revision));
        let timer =
            leader.ledger.engine.next_wakeup().map(|at| (at - context.client.now()).to_std().unwrap_or_default());
        tokio::select! {
            () = inbox.arrival() => {}
            Some(()) = jobs => {}
            Some(()) = OptionFuture::from(pods) => {}
            Some(()) = OptionFuture::from(timer.map(sleep)) => {}
            Some(()) = OptionFuture::from(report_at.map(sleep_until)) => {}
        }
    }
}

struct Leader<'a> {
    context: &'a Context,
    ledger: Ledger,
    /// What each node adds to `capacity`.
    nodes: HashMap<Arc<str>, Amounts>,
    capacity: Amounts,
    /// The work queue's keys of the queues whose status is due at once.
    reconfigured: BTreeSet<String>,
    /// The earliest time of the next report.
    report_at: Option<Instant>,
}

impl Leader<'_> {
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
                let old = self.nodes.remove(&name);
                for (amounts, sign) in [(&old, -1), (&new, 1)] {
                    for (resource, amount) in amounts.iter().flatten() {
                        *self.capacity.entry(resource.clone()).or_default() += sign * amount;
                    }
                }
                self.nodes.extend(new.map(|new| (name, new)));
                engine.set_capacity(self.capacity.clone());
            }
            Setting::Limits(namespace) => {
                for job in informers.jobs.by_index(NAMESPACE, &namespace) {
                    // A newer version is in the inbox.
                    if self.ledger.version(&job.uid) == Some(inbox::version(&job.resource_version)) {
                        self.observe_job(key_of(&job.namespace, &job.name).into(), &job);
                    }
                }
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
        let workload = (!job.state.is_finished()).then(|| self.workload(&job.read())).flatten();
        self.ledger.observe(&id, Subject::Job(key), version, workload);
    }

    /// A Job must not preempt with a priority class, or for a size, that its namespace may not use.
    fn workload(&self, job: &Job) -> Option<Workload> {
        let (policies, namespace) = (&self.context.informers.policies, job.namespace());
        let mut workload = Workload::of_job(job, &policies.limit_ranges(namespace))?;
        if let (Workload::Waiting(waiting), Some(spec)) = (&mut workload, &job.spec)
            && let Some(template) = spec.template.as_ref().and_then(|template| template.spec.as_ref())
        {
            let together = api::job_gang::min_count(spec).unwrap_or(1).min(waiting.shape.min_count);
            if policies.never_allow(namespace, template, usize::try_from(together).unwrap_or(1)) {
                Arc::make_mut(&mut waiting.shape).never_preempts = true;
            }
        }
        Some(workload)
    }

    fn pod_changed(&mut self, key: Arc<str>, id: &Id) {
        let pod = self.context.informers.pods.get_key(&key).filter(|pod| inbox::workload_of(pod) == Some(&**id));
        match pod.as_ref().and_then(|pod| Some((pod, pod.queue.as_deref()?))) {
            Some((pod, PodQueue::Charged(charge))) => self.ledger.add_pod(id, key, charge, pod.deletion.is_some()),
            Some((pod, PodQueue::Bare(bare))) => {
                let version = inbox::version(&pod.resource_version);
                self.ledger.observe(id, Subject::Pod(key), version, Some(bare.workload.clone()));
            }
            None => self.ledger.remove_pod(id, &key),
        }
    }

    fn decide(&mut self) {
        let (context, began) = (self.context, Instant::now());
        let (updates, counted) = self.ledger.decide(context.client.now());
        for Update { id, issued, subjects } in updates {
            let is_new = context.directives.set(&id, issued);
            for subject in subjects {
                match subject {
                    Subject::Job(key) if is_new => context.directives.wake_job(&key),
                    Subject::Job(_) => {}
                    Subject::Pod(key) => context.queue.add(Key::Pod(&key).to_string()),
                }
            }
        }
        context.metrics.count(counted, began.elapsed());
    }

    /// Renews the reports that have changed, unless that was just done. Returns when to call it again.
    fn report(&mut self) -> Option<Instant> {
        let now = Instant::now();
        if self.report_at.is_some_and(|at| now < at) {
            return self.report_at;
        }
        self.report_at = Some(now + REPORT_INTERVAL);
        let (changed, reconfigured) = (self.ledger.engine.take_changed(), std::mem::take(&mut self.reconfigured));
        let busy = u32::try_from(changed.cluster_queues.len() + changed.local_queues.len()).unwrap_or(u32::MAX);
        let interval = STATUS_INTERVAL_PER_QUEUE.saturating_mul(busy).clamp(STATUS_INTERVAL_MIN, STATUS_INTERVAL_MAX);
        for name in &changed.cluster_queues {
            let report = self.ledger.engine.queue_report(name);
            match report {
                Some(_) => self.context.metrics.introduce(name),
                None => self.context.metrics.forget(name),
            }
            self.publish(Key::ClusterQueue(name), report, interval);
        }
        for key in &changed.local_queues {
            let (namespace, name) = split_key(key);
            self.publish(Key::LocalQueue(key), self.ledger.engine.local_report(namespace, name), interval);
        }
        reconfigured.into_iter().for_each(|key| self.context.queue.add(key));
        None
    }

    fn publish(&self, key: Key<'_>, report: Option<QueueReport>, interval: Duration) {
        let new = report.map(Arc::new);
        match (self.context.reports.set(key, new.clone()), new) {
            (_, None) => {}
            (Some(old), Some(new)) if old == new => {}
            (Some(old), Some(new)) if old.inactive == new.inactive => {
                self.context.queue.add_paced(key.to_string(), interval)
            }
            _ => self.context.queue.add(key.to_string()),
        }
    }
}
