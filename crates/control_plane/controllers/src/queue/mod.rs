//! The queue controller. It feeds the `queueing` engine, which decides in the passes of the leader's scheduler.
//!
//! ```text
//!  informers --> inbox --> leader: ledger + engine --+--> directives --> Job controller: admission and first Pods
//!                                                    |               +-> this driver: admits and deletes bare Pods
//!                                                    +--> reports ------> this driver: queue status; metrics
//! ```
//!
//! A new leader derives the quota in use from the Jobs and Pods.

mod inbox;
mod keys;
mod leader;
mod metrics;
mod pods;
mod reports;
mod status;
mod term;

use std::sync::Arc;

use api::proto::batch_v1::Job;
use api::proto::core_v1::Pod;
use api::time::Instant;
use client::{Client, Fence, SharedRegistry, WorkQueue};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::inbox::Inbox;
use self::keys::Key;
use self::metrics::Metrics;
use self::reports::Reports;
use self::term::Context;
use crate::cache::informers::Informers;
use crate::cache::stall_clocks::StallClocks;
use crate::directives::Directives;
use crate::runtime::driver::Controller;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;

/// What the queue controller needs besides the informers.
pub struct Config<'a> {
    pub client: &'a Client,
    pub fence: &'a watch::Receiver<Option<Fence>>,
    pub directives: &'a Directives,
    pub link: &'a scheduler::Link,
    pub sample_pod: fn(&Job) -> Pod,
    pub metrics: &'a SharedRegistry,
    pub stop: &'a CancellationToken,
}

/// Writes what the engine has decided about bare Pods, and the status of queues.
pub struct Queues {
    informers: Arc<Informers>,
    directives: Directives,
    reports: Arc<Reports>,
    stalls: StallClocks,
}

impl Queues {
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue, config: &Config<'_>) -> Queues {
        let (stalls, limited) = (StallClocks::follow(&informers.pods, |pod| pod.admission.is_some()), queue.clone());
        informers.pods.on_change(move |delta| {
            let Some(pod) = &delta.new else { return };
            if (pod.admission.is_some() && pod.stall().is_some()) || pods::orphan_deadline(pod).is_some() {
                limited.add(Key::Pod(&delta.key).to_string());
            }
        });
        let link = config.link.clone();
        informers.queues.cluster_queues.on_change(move |delta| link.note_queue(&delta.key, delta.new.is_some()));
        let reports = Arc::new(Reports::default());
        let context = Context {
            client: config.client.clone(),
            informers: informers.clone(),
            inbox: Inbox::follow(informers),
            link: config.link.clone(),
            sample_pod: config.sample_pod,
            directives: config.directives.clone(),
            reports: reports.clone(),
            metrics: Metrics::register(config.metrics, reports.clone()),
            queue,
        };
        let (stop, fence) = (config.stop.clone(), config.fence.clone());
        tokio::spawn(async move { stop.run_until_cancelled(leader::run(context, fence)).await });
        Queues { informers: informers.clone(), directives: config.directives.clone(), reports, stalls }
    }
}

impl Controller for Queues {
    fn plan(&self, key: &str, now: Instant, _rejected: &Rejected) -> Plan {
        let informers = &self.informers;
        let plan = Key::parse(key).and_then(|key| match key {
            Key::Pod(key) => {
                let pod = informers.pods.get_key(key)?;
                let directive = self.directives.get(pod.queue.as_ref()?.workload_uid(&pod.uid), &pod.resource_version);
                let directed = directive.and_then(|it| pods::decide(&pod, &it));
                let unstarted = || pods::end_unstarted(&pod, self.stalls.read(&pod), now);
                directed.or_else(unstarted).or_else(|| pods::end_orphan(&pod, now))
            }
            Key::ClusterQueue(name) => {
                let (queue, report) = (informers.queues.cluster_queues.get_key(name)?, self.reports.get(key)?);
                status::of_cluster_queue(&queue, &report, now)
            }
            Key::LocalQueue(name) => {
                let (queue, report) = (informers.queues.local_queues.get_key(name)?, self.reports.get(key)?);
                status::of_local_queue(&queue, &report, now)
            }
        });
        plan.unwrap_or_else(|| Plan::nothing("nothing to write"))
    }
}
