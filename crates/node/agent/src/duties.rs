//! The tasks of a node before and after it has registered, and the end of its containers when they do not outlive the agent.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::{Client, Recorder};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connectivity;
use crate::containers::Containers;
use crate::directory;
use crate::events::Teller;
use crate::log_spool::{LogSpool, Uploader};
use crate::monitor::quota;
use crate::monitor::watcher::Watcher;
use crate::node::Identity;
use crate::node::allocation::Allocation;
use crate::node::fitness::Finding;
use crate::node::heartbeat::Heartbeat;
use crate::node::holder::NameInUse;
use crate::node::residents::Residents;
use crate::pods::{Pods, fallback};
use crate::report::Reporter;
use crate::requests;
use crate::runtime::{self, Runtime};
use crate::shared::Shared;
use crate::silence::Renewals;
use crate::traffic;
use crate::types::NodeFacts;

/// How long containers have when they end with the process.
const END_GRACE: Duration = Duration::from_secs(5);

pub struct Registration<'a> {
    pub heartbeat: Heartbeat<'a>,
    pub data_dir: &'a Path,
    /// Signalled once the nodes are registered.
    pub ready: Option<oneshot::Sender<()>>,
}

impl Registration<'_> {
    /// Acquires the Lease, and runs `duties` while it holds it. `unknown` are the UIDs of the Pods without a checkpoint.
    async fn hold(
        mut self,
        shared: &Shared,
        unknown: &[String],
        duties: impl Future<Output = ()>,
    ) -> io::Result<NameInUse> {
        let (registered, lease_file) = (CancellationToken::new(), self.data_dir.join(directory::RENEWAL_FILE));
        let fallbacks: Vec<_> = unknown.iter().map(|uid| fallback::supervise(shared, uid, &registered)).collect();
        let acquire = async {
            let _cancel = registered.clone().drop_guard();
            self.heartbeat.acquire().await
        };
        if let (Err(refused), _) = tokio::join!(acquire, futures::future::join_all(fallbacks)) {
            return Ok(refused);
        }
        shim::renewal::drop_stale(&lease_file)?;
        if let Some(at) = self.heartbeat.took_over_at() {
            shared.took_over_at.get_or_init(|| at);
        }
        // The receiver may have been dropped.
        let _ = self.ready.map(|ready| ready.send(()));
        let replaced = alongside(self.heartbeat.keep(&lease_file, &shared.renewals), duties).await;
        directory::disown(self.data_dir);
        Ok(replaced)
    }
}

/// Runs `background` until `main` has finished.
async fn alongside<T>(main: impl Future<Output = T>, background: impl Future<Output = ()>) -> T {
    let mut main = std::pin::pin!(main);
    tokio::select! {
        output = &mut main => output,
        () = background => main.await,
    }
}

/// Runs everything that a node does, until another agent turns out to hold it.
pub async fn run(
    client: &Client,
    identity: &Identity,
    facts: NodeFacts,
    (containers, logs): (Containers, Arc<Uploader>),
    (watcher, probes): (Watcher, connectivity::Config),
    registration: Registration<'_>,
    token: &CancellationToken,
) -> io::Result<NameInUse> {
    let (runtime, images, sandboxes) =
        (containers.runtime.clone(), containers.images.clone(), containers.sandboxes.clone());
    let host = identity.names.first().cloned().unwrap_or_default();
    let recorder = (!runtime.is_simulated() || runtime.simulates_traffic())
        .then(|| Recorder::start(client.clone(), "agent", &host, None, token.clone()));
    let reporter = Arc::new(Reporter::default());
    let facts = Arc::new(facts);
    let nodes: HashMap<_, _> = identity.names.iter().map(|name| (name.clone(), facts.clone())).collect();
    let shared = Arc::new(Shared {
        client: client.clone(),
        allocation: Allocation::new(&identity.names, identity.allocatable),
        containers,
        fitness: registration.heartbeat.fitness.clone(),
        reporter: reporter.clone(),
        logs: logs.clone(),
        teller: Teller { recorder: recorder.clone() },
        renewals: Arc::new(Renewals::resume(&registration.data_dir.join(directory::RENEWAL_FILE))),
        residents: Arc::new(Residents::default()),
        node: identity.state.clone(),
        took_over_at: OnceLock::new(),
        metrics: registration.heartbeat.metrics().clone(),
    });
    let (events, node) = (shared.clone(), host.clone());
    let warn = move |reason: &'static str, message: &str| events.teller.node(&node, true, reason, message.to_owned());
    let follow_network = watcher.follow_network();
    // In a task of its own, so that busy duties cannot make a probe time out.
    let _probes = AbortOnDropHandle::new(threads::spawn(connectivity::run(probes, host.clone(), shared.clone())));
    // Before any worker, which would spool its runs again.
    logs.spool.unblock(LogSpool::load).await;
    let mut pods = Pods::new(client.clone(), shared.clone(), nodes);
    let unknown = pods.resume().await;
    let local = async {
        tokio::join!(
            sandboxes.run_network(&unknown, warn),
            follow_network,
            quota::run(&shared),
            check_health(&shared, &host)
        );
    };
    let registered = async {
        tokio::join!(
            reporter.run(client.clone()),
            pods.run(),
            requests::serve(client, &identity.names, runtime, sandboxes.clone(), logs.spool.clone()),
            logs.run(),
            sandboxes.run(recorder),
            traffic::hold_streams(&shared, &host),
            images.keep_clean(),
            report_dropped_files(&shared, &host),
            watcher.run(&host, &shared),
        );
    };
    alongside(Box::pin(registration.hold(&shared, &unknown, Box::pin(registered))), Box::pin(local)).await
}

/// Never returns.
async fn report_dropped_files(shared: &Shared, node: &str) {
    loop {
        for dropped in shared.containers.sandboxes.files.next_dropped().await {
            shared.metrics.dropped_rescue(dropped.shortage.label());
            shared.teller.files_dropped(node, &dropped);
        }
    }
}

async fn check_health(shared: &Shared, node: &str) {
    let announce = |Finding { reason, message, is_failure }| {
        if is_failure {
            tracing::warn!(message);
        } else {
            tracing::info!(message);
        }
        shared.metrics.unhealthy.set(shared.fitness.failure().is_some().into());
        shared.teller.node(node, is_failure, reason, message);
    };
    tokio::join!(shared.fitness.run(announce), shared.fitness.follow_registries(&shared.containers.images));
}

/// Stops the containers of all Pods, so that the next agent reports them as disrupted.
pub async fn end_containers(runtime: &dyn Runtime, spool: &Arc<LogSpool>) {
    let uids = runtime.recorded().await.unwrap_or_default();
    let ends = uids.iter().map(|uid| runtime::shut_down(runtime, uid, END_GRACE));
    for error in futures::future::join_all(ends).await.into_iter().filter_map(Result::err) {
        tracing::warn!(%error, "cannot stop the containers of a Pod");
    }
    spool.unblock(LogSpool::collect_all).await;
}
