//! The controllers: each watches objects, decides what follows from them, and commits it.
//!
//! ```text
//!  informers (shared) --keys--> queue --> driver: plan = observe + decide (pure) --> Commit, fenced --> events
//!                                 ^                                                    |
//!                                 +---------------- when the informers know of it ----+
//! ```
//!
//! To decide is a pure function from what was observed to a Plan, so it is tested without a cluster. Of several processes with
//! controllers only the one that has the claim `controllers` decides. The others follow all objects, up to two seconds late,
//! and read the rest when they take over.

mod cache;
mod cronjob;
mod directives;
mod endpoints;
mod garbage;
mod job;
mod metrics;
mod namespace;
pub mod node;
mod queue;
mod retirement;
mod runtime;
mod state_metrics;
mod storage;
mod ttl;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use client::election::{self, Candidacy};
use client::{Client, Fence, Recorder, SharedRegistry, WorkQueue};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cache::informers::Informers;
use crate::directives::Directives;
use crate::metrics::Metrics;
use crate::runtime::driver::{Controller, Driver};
use crate::runtime::rush::Rush;

/// The claim that the active controllers hold.
pub const CLAIM: &str = "controllers";
/// How long the claim outlives controllers that vanished.
const LEASE_SECONDS: i32 = 10;

/// Makes a controller, which puts what it is to look at into the queue.
type Start<'a> = dyn Fn(&Arc<Informers>, WorkQueue) -> Arc<dyn Controller> + 'a;

/// What the controllers need.
pub struct Config {
    pub client: Client,
    /// Who we are, for people: the host's or a member's name.
    pub holder: String,
    /// While true, the claim is taken from whoever has it.
    pub prefer: watch::Receiver<bool>,
    /// The API's certificate authority as PEM: what the ConfigMap `kube-root-ca.crt` of each namespace says.
    pub root_ca: String,
    /// To the scheduler of this process, in whose passes queued workloads are admitted.
    pub link: scheduler::Link,
    /// Where metrics are kept.
    pub metrics: SharedRegistry,
    /// How long a node may be silent before it counts as unreachable.
    pub node_grace: Duration,
    /// Told when the controllers know all objects, whether they lead or not.
    pub ready: Option<oneshot::Sender<()>>,
}

fn cancelled_at(shutdown: impl Future<Output = ()> + Send + 'static) -> CancellationToken {
    let stop = CancellationToken::new();
    let cancel = stop.clone();
    tokio::spawn(async move {
        shutdown.await;
        cancel.cancel();
    });
    stop
}

/// Starts the two loops that have no driver. A Pod is retired only when its usage is stored.
fn account_and_retire(
    client: &Client,
    informers: &Arc<Informers>,
    metrics: &Metrics,
    fence: &watch::Receiver<Option<Fence>>,
    node_grace: Duration,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let (mut tasks, (recorded, accounted)) = (JoinSet::new(), watch::channel(0));
    let (client, informers, metrics) = (client.clone(), informers.clone(), metrics.clone());
    tasks.spawn(usage::run(client.clone(), informers.clone(), fence.clone(), node_grace, recorded, stop.clone()));
    tasks.spawn(retirement::Retirement { client, informers, metrics, accounted }.run(fence.clone(), stop.clone()));
    tasks
}

/// Runs all controllers until `shutdown`, then gives the claim up.
pub async fn run(config: Config, shutdown: impl Future<Output = ()> + Send + 'static) {
    let stop = cancelled_at(shutdown);
    tracing::info!(
        version = api::schedule::tzdb::version(),
        "using this time zone database version; it should be the same on all servers"
    );
    let candidacy = Candidacy { claim: CLAIM.to_owned(), holder: config.holder.clone(), lease_seconds: LEASE_SECONDS };
    // Claim and informers are kept until the drivers have finished what is under way.
    let release = CancellationToken::new();
    let (fence, elector) = election::run(config.client.clone(), candidacy, config.prefer, release.clone());
    let rush = Arc::new(Rush::default());
    let turn = rush.turn(&config.client, &fence);
    let informers = Arc::new(Informers::start(&config.client, &release, turn));
    let metrics = Metrics::register(&config.metrics, &informers, fence.clone());
    let mut drivers = account_and_retire(&config.client, &informers, &metrics, &fence, config.node_grace, &stop);
    // `component` signs the controller's events, and names it in logs and metrics.
    let mut drive = |component: &'static str, start: &Start<'_>| {
        let client = config.client.clone();
        let queue = WorkQueue::new(component, &metrics.queues);
        let driver = Driver {
            controller: start(&informers, queue.clone()),
            component,
            queue,
            recorder: Recorder::start(client.clone(), component, &config.holder, Some(fence.clone()), release.clone()),
            client,
            fence: fence.clone(),
            informers: informers.clone(),
            metrics: metrics.clone(),
            rush: rush.clone(),
            doubts: Default::default(),
            rejections: Default::default(),
            pacer: Default::default(),
        };
        drivers.spawn(runtime::driver::run(driver, stop.clone()));
    };
    let directives = &Directives::new(fence.clone());
    let (client, link, sample_pod) = (&config.client, &config.link, job::sample_pod);
    let queues =
        queue::Config { client, fence: &fence, directives, link, sample_pod, metrics: &config.metrics, stop: &stop };
    drive("job-controller", &|informers, queue| {
        Arc::new(job::JobController::start(informers, queue, directives.clone(), client, &stop))
    });
    drive("queue-controller", &|informers, queue| Arc::new(queue::Queues::start(informers, queue, &queues)));
    drive("cronjob-controller", &|informers, queue| Arc::new(cronjob::CronJobs::start(informers, queue)));
    drive("ttl-after-finished-controller", &|informers, queue| Arc::new(ttl::Ttl::start(informers, queue)));
    drive("endpoint-controller", &|informers, queue| Arc::new(endpoints::EndpointsController::start(informers, queue)));
    drive("garbage-collector", &|informers, queue| Arc::new(garbage::Garbage::start(informers, queue)));
    drive("node-controller", &|informers, queue| Arc::new(node::Nodes::start(informers, queue, config.node_grace)));
    drive("persistentvolume-binder", &|informers, queue| Arc::new(storage::Claims::start(informers, queue)));
    drive("persistentvolume-controller", &|informers, queue| Arc::new(storage::Volumes::start(informers, queue)));
    drive("ephemeral-volume-controller", &|informers, queue| {
        Arc::new(storage::EphemeralClaims::start(informers, queue))
    });
    drive("namespace-controller", &|informers, queue| {
        Arc::new(namespace::Namespaces::start(informers, queue, config.root_ca.clone()))
    });
    if stop.run_until_cancelled(informers.reached(1)).await.is_some()
        && let Some(ready) = config.ready
    {
        // Nobody may be waiting for it any more.
        ready.send(()).unwrap_or_default();
    }
    drivers.join_all().await;
    release.cancel();
    if elector.await.is_err() {
        tracing::warn!("the leader election task panicked");
    }
}
