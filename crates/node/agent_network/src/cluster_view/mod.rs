//! The node's network view: settings, nodes, Services and policies, as an API server streams them.
//!
//! During an outage the last view stays in place, so routes, rules and DNS stay as they are.

mod journal;
mod state;
mod variables;
mod view;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use pacing::Backoff;
use tokio::sync::watch;

use journal::Journal;
use state::State;
pub use variables::{API_HOST, service_variables};
pub use view::{Address, Endpoint, Node, Port, ProbePeer, Protocol, Service, Slice, View};

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Each attempt on an old server makes the client fail over.
const OLD_SERVER_PAUSE: Duration = Duration::from_secs(5);

/// A handle to the latest view.
#[derive(Clone)]
pub struct ClusterView(Arc<Channels>);

struct Channels {
    view: watch::Sender<Option<Arc<View>>>,
    /// The server does not have the RPC.
    unsupported: watch::Sender<bool>,
}

/// Keeps a [`ClusterView`] current.
pub struct Subscriber {
    client: Client,
    node: String,
    channels: Arc<Channels>,
    journal: Journal,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("invalid network settings: {0}")]
    Settings(#[from] serde_json::Error),
}

/// Subscribes as a [`Subscriber`] does, but keeps only the digest, so that one host can simulate many nodes. Never returns.
pub async fn receive_and_discard(client: &Client, node: &str) {
    let (mut backoff, mut digest) = (RETRY, Vec::new());
    loop {
        if let Ok(mut stream) = client.network_view_after(node, digest.clone()).await {
            while let Ok(Some(update)) = stream.next().await {
                digest = update.digest;
                backoff.reset();
            }
        }
        tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
    }
}

impl ClusterView {
    /// With `restore`, it begins with the last view of the previous agent. Otherwise that view is discarded.
    pub fn open(client: Client, node: String, data_dir: &Path, restore: bool) -> io::Result<(ClusterView, Subscriber)> {
        let journal = Journal::new(data_dir)?;
        let restored = restore.then(|| journal.restore()).flatten();
        if restored.is_none() {
            journal.discard();
        }
        let view = ClusterView::with(restored.map(Arc::new), false);
        let subscriber = Subscriber { client, node, channels: view.0.clone(), journal };
        Ok((view, subscriber))
    }

    /// A handle that never has a view, for simulated nodes.
    pub fn unavailable() -> ClusterView {
        ClusterView::with(None, true)
    }

    fn with(view: Option<Arc<View>>, unsupported: bool) -> ClusterView {
        ClusterView(Arc::new(Channels { view: watch::Sender::new(view), unsupported: watch::Sender::new(unsupported) }))
    }

    /// The value is `None` until the first snapshot.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.0.view.subscribe()
    }

    pub fn current(&self) -> Option<Arc<View>> {
        self.0.view.borrow().clone()
    }

    /// Waits until the view includes `revision`, which must be that of a Pod of this node, or 0 for any view. That takes as
    /// long as an outage lasts. `None` means that the server is too old to send a view. Cancel-safe.
    pub async fn reached(&self, revision: i64) -> Option<Arc<View>> {
        let (mut views, mut unsupported) = (self.subscribe(), self.0.unsupported.subscribe());
        let is_reached = |view: &Option<Arc<View>>| view.as_ref().is_some_and(|view| view.revision >= revision);
        let reached = async { views.wait_for(is_reached).await.ok().and_then(|view| view.clone()) };
        let unsupported = async { unsupported.wait_for(|unsupported| *unsupported).await.is_ok() };
        tokio::select! {
            biased;
            view = reached => view,
            _ = unsupported => None,
        }
    }
}

impl Subscriber {
    /// Never returns.
    pub async fn run(mut self) {
        let (mut backoff, mut is_reported) = (RETRY, false);
        let mut state = State::default();
        loop {
            let mut has_view = false;
            let ended = self.follow(&mut state, &mut has_view).await;
            if has_view {
                (backoff, is_reported) = (RETRY, false);
            }
            match ended {
                Err(Error::Client(error)) if error.is_unimplemented() && self.is_cluster_old().await => {
                    if !self.channels.unsupported.send_replace(true) {
                        tracing::info!(
                            "the API server is too old to send the network view; Service names need an upgrade"
                        );
                    }
                    tokio::time::sleep(OLD_SERVER_PAUSE).await;
                }
                Err(error) if backoff.is_at_max() && !is_reported => {
                    is_reported = true;
                    tracing::warn!(%error, "cannot update the network view; keeping the last one and retrying");
                }
                Err(error) => tracing::debug!(%error, "the network view's stream has failed; retrying"),
                Ok(()) => {}
            }
            tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
        }
    }

    /// Without a view, Pods start on the host's network. A proxy's HTTP error must not cause that in a cluster with policies.
    async fn is_cluster_old(&self) -> bool {
        self.client.cluster_version().await.is_ok_and(|version| version < 2)
    }

    /// Follows one stream to its end, or until the journal needs the snapshot of a new one.
    async fn follow(&mut self, state: &mut State, has_view: &mut bool) -> Result<(), Error> {
        let digest = if self.journal.can_append() { state.digest.clone() } else { Vec::new() };
        let mut stream = self.client.network_view_after(&self.node, digest).await?;
        while let Some(update) = stream.next().await? {
            // An old server's error arrives in place of the first message.
            self.channels.unsupported.send_if_modified(std::mem::take);
            self.journal.record(&update).await;
            if let Some(view) = state.apply(update)? {
                self.channels.view.send_replace(Some(Arc::new(view.clone())));
                *has_view = true;
                if self.journal.is_full() {
                    break;
                }
            }
        }
        Ok(())
    }
}
