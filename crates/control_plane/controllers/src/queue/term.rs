//! Lets the engine decide, and publishes its directives and reports. The scheduler calls this in each pass.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use api::meta::split_key;
use api::proto::batch_v1::Job;
use api::proto::core_v1::Pod;
use client::{Client, WorkQueue};
use queueing::nodes::Nodes;
use queueing::{Allotment, Ledger, PreemptionRecord, QueueReport, Subject, Update, VictimRecord};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::inbox::Inbox;
use super::keys::Key;
use super::metrics::Metrics;
use super::reports::Reports;
use crate::cache::informers::Informers;
use crate::directives::Directives;

/// How often the reports of busy queues are renewed.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A queue's status is written at most this often, and less often when many queues are busy.
const STATUS_INTERVAL_MIN: Duration = Duration::from_secs(1);
const STATUS_INTERVAL_PER_QUEUE: Duration = Duration::from_millis(20);
const STATUS_INTERVAL_MAX: Duration = Duration::from_secs(10);

pub struct Context {
    pub client: Client,
    pub informers: Arc<Informers>,
    pub inbox: Arc<Inbox>,
    pub directives: Directives,
    pub link: scheduler::Link,
    pub sample_pod: fn(&Job) -> Pod,
    pub reports: Arc<Reports>,
    pub metrics: Metrics,
    /// The work queue of the queue controller's driver.
    pub queue: WorkQueue,
}

/// The target of the debug event for each decision that preempts.
const PREEMPTION_TARGET: &str = "controllers::queue::preemption";

/// The state of one term.
pub struct Term {
    context: Arc<Context>,
    epoch: i64,
    pub ledger: Ledger,
    /// The work queue's keys of the queues whose status is due at once.
    pub reconfigured: BTreeSet<String>,
    /// The earliest time of the next report.
    report_at: Option<Instant>,
    /// Cancelled by a panic, which must not stop the scheduler.
    pub broken: CancellationToken,
}

impl scheduler::Admission for Term {
    fn decide(&mut self, nodes: &mut dyn Nodes, now: api::time::Instant) -> Option<api::time::Instant> {
        if self.broken.is_cancelled() || !self.context.directives.is_current(self.epoch) {
            return None;
        }
        let _span = tracing::debug_span!("queue_pass", epoch = self.epoch).entered();
        let round = AssertUnwindSafe(|| {
            self.direct(nodes, now);
            let report_at = self.report().map(|at| now + at.duration_since(Instant::now()));
            report_at.into_iter().chain(self.ledger.engine.next_wakeup()).min()
        });
        catch_unwind(round).inspect_err(|_| self.broken.cancel()).ok()?
    }
}

impl Term {
    pub fn new(context: Arc<Context>, epoch: i64) -> Term {
        let (ledger, reconfigured, report_at, broken) = Default::default();
        Term { context, epoch, ledger, reconfigured, report_at, broken }
    }

    fn direct(&mut self, nodes: &mut dyn Nodes, now: api::time::Instant) {
        let (context, began) = (&self.context, Instant::now());
        let (updates, counted) = self.ledger.decide(nodes, now);
        self.ledger.preemptions().iter().for_each(|record| log_preemption(self.epoch, record));
        context.directives.set_kept_room(self.epoch, self.ledger.kept_room());
        if !updates.is_empty() {
            context.metrics.count(counted, &context.informers, now, began.elapsed());
        }
        for Update { id, issued, subjects } in updates {
            tracing::debug!(workload = &*id, ?subjects, directive = ?issued, "decided");
            let is_new = context.directives.set(self.epoch, &id, issued);
            for subject in subjects {
                match subject {
                    Subject::Job(key) if is_new => context.directives.wake_job(&key),
                    Subject::Job(_) => {}
                    Subject::Pod(key) => context.queue.add(Key::Pod(&key).to_string()),
                }
            }
        }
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

/// The simulation's checkers read this event. Its compound fields are JSON.
fn log_preemption(epoch: i64, record: &PreemptionRecord) {
    let allotment = |Allotment { workload, count, flavors, nodes, placed }: &Allotment| json!({"workload": &**workload, "count": count, "flavors": flavors, "nodes": nodes, "placed": placed});
    let victim = |VictimRecord { ground, workload, is_whole, pods }: &VictimRecord| {
        let pods = Vec::from_iter(pods.iter().map(|uid| &**uid));
        json!({"ground": format!("{ground:?}"), "workload": workload.as_deref(), "is_whole": is_whole, "pods": pods})
    };
    tracing::debug!(
        target: PREEMPTION_TARGET,
        epoch,
        number = record.number,
        jobs_revision = record.revisions.jobs,
        pods_revision = record.revisions.pods,
        grants = %serde_json::Value::from_iter(record.grants.iter().map(allotment)),
        promises = %serde_json::Value::from_iter(record.promises.iter().map(allotment)),
        preemptor = %allotment(&record.preemptor),
        victims = %serde_json::Value::from_iter(record.victims.iter().map(victim)),
        "decided to preempt for a workload"
    );
}
