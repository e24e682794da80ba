//! The tasks of a node before and after it has registered, and the end of its containers when they do not outlive the agent.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Recorder};
use shim::clock::boot_ns;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connectivity;
use crate::containers::Containers;
use crate::events::Teller;
use crate::log_spool::{LogSpool, Uploader};
use crate::monitor::quota;
use crate::monitor::watcher::Watcher;
use crate::node::Identity;
use crate::node::allocation::Allocation;
use crate::node::heartbeat::Heartbeat;
use crate::node::holder::NameInUse;
use crate::node::residents::Residents;
use crate::pods::Pods;
use crate::report::Reporter;
use crate::requests;
use crate::runtime::{self, Runtime};
use crate::sandbox::{Drain, DrainState};
use crate::shared::Shared;
use crate::silence::Renewals;
use crate::types::NodeFacts;

/// How long containers have when they end with the process.
const END_GRACE: Duration = Duration::from_secs(5);
const FENCE_INTERVAL: Duration = Duration::from_secs(2);

/// Awaits `registration`, and meanwhile resets the connections of fenced Pods, which have no workers yet.
pub async fn fence_during<T>(registration: impl Future<Output = T>, containers: &Containers, lease_file: &Path) -> T {
    let (registered, standing) = (&CancellationToken::new(), Renewals::resume(lease_file).standing());
    let fence = |uid: String| async move {
        let after = Drain::open(&containers.sandboxes, &uid).fenced_after();
        // A reset is not cancel-safe, so only the wait ends with the registration.
        while registered.run_until_cancelled(tokio::time::sleep(FENCE_INTERVAL)).await.is_some() {
            let has_expired = after.and_then(|after| standing.left(after, boot_ns())) == Some(Duration::ZERO);
            if has_expired || registered.run_until_cancelled(containers.were_fenced(&uid)).await == Some(true) {
                return Drain::run(&containers.sandboxes, &uid, || Some(DrainState::Fenced)).await;
            }
        }
    };
    let fences: Vec<_> = containers.sandboxes.network.pods().into_iter().map(fence).collect();
    let register = async {
        let _cancel = registered.clone().drop_guard();
        registration.await
    };
    tokio::join!(register, futures::future::join_all(fences)).0
}

/// Runs everything that a registered node does, until another agent takes it over.
pub async fn run(
    client: &Client,
    identity: &Identity,
    facts: NodeFacts,
    (containers, logs): (Containers, Arc<Uploader>),
    (watcher, probes): (Watcher, connectivity::Config),
    (heartbeat, lease_file): (Heartbeat<'_>, &Path),
    token: &CancellationToken,
) -> NameInUse {
    let (runtime, images, sandboxes) =
        (containers.runtime.clone(), containers.images.clone(), containers.sandboxes.clone());
    let host = identity.names.first().cloned().unwrap_or_default();
    let recorder =
        (!runtime.is_simulated()).then(|| Recorder::start(client.clone(), "agent", &host, None, token.clone()));
    let reporter = Arc::new(Reporter::default());
    let facts = Arc::new(facts);
    let nodes: HashMap<_, _> = identity.names.iter().map(|name| (name.clone(), facts.clone())).collect();
    let renewals = Arc::new(Renewals::resume(lease_file));
    let shared = Arc::new(Shared {
        client: client.clone(),
        allocation: Allocation::new(&identity.names, identity.allocatable),
        containers,
        reporter: reporter.clone(),
        logs: logs.clone(),
        teller: Teller { recorder: recorder.clone() },
        renewals: renewals.clone(),
        residents: Arc::new(Residents::default()),
        node: identity.state.clone(),
        took_over_at: heartbeat.took_over_at(),
        metrics: heartbeat.metrics().clone(),
    });
    let (events, node) = (shared.clone(), host.clone());
    let warn = move |reason: &'static str, message: &str| events.teller.node(&node, true, reason, message.to_owned());
    let follow_network = watcher.follow_network();
    // In a task of its own, so that busy duties cannot make a probe time out.
    let _probes = AbortOnDropHandle::new(tokio::spawn(connectivity::run(probes, host.clone(), shared.clone())));
    let duties = async {
        tokio::join!(
            reporter.run(client.clone()),
            Pods::new(client.clone(), shared.clone(), nodes).run(),
            requests::serve(client, &identity.names, runtime, sandboxes.clone(), logs.spool.clone()),
            logs.run(),
            sandboxes.run(recorder, warn),
            follow_network,
            images.keep_clean(),
            watcher.run(&host, &shared),
            quota::run(&shared),
        );
        std::future::pending().await
    };
    tokio::select! {
        replaced = heartbeat.keep(lease_file, &renewals) => replaced,
        never = duties => never,
    }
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
