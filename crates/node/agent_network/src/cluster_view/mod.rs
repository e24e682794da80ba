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

/// A handle to the latest view.
#[derive(Clone)]
pub struct ClusterView(watch::Sender<Option<Arc<View>>>);

/// Keeps a [`ClusterView`] current.
pub struct Subscriber {
    client: Client,
    node: String,
    view: ClusterView,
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
        let view = ClusterView(watch::Sender::new(restored.map(Arc::new)));
        let subscriber = Subscriber { client, node, view: view.clone(), journal };
        Ok((view, subscriber))
    }

    /// A handle that never has a view, for simulated nodes.
    pub fn unavailable() -> ClusterView {
        ClusterView(watch::Sender::new(None))
    }

    /// The value is `None` until the first snapshot.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.0.subscribe()
    }

    pub fn current(&self) -> Option<Arc<View>> {
        self.0.borrow().clone()
    }

    /// Waits until the view includes `revision`, which must be that of a Pod of this node, or 0 for any view. That takes as
    /// long as an outage lasts. Cancel-safe.
    pub async fn reached(&self, revision: i64) -> Arc<View> {
        let mut views = self.subscribe();
        let reached = views.wait_for(|view| view.as_ref().is_some_and(|view| view.revision >= revision)).await;
        reached.ok().and_then(|view| view.clone()).expect("the sender is in self")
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

    /// Follows one stream to its end, or until the journal needs the snapshot of a new one.
    async fn follow(&mut self, state: &mut State, has_view: &mut bool) -> Result<(), Error> {
        let digest = if self.journal.can_append() { state.digest.clone() } else { Vec::new() };
        let mut stream = self.client.network_view_after(&self.node, digest).await?;
        while let Some(update) = stream.next().await? {
            self.journal.record(&update).await;
            if let Some(view) = state.apply(update)? {
                self.view.0.send_replace(Some(Arc::new(view.clone())));
                *has_view = true;
                if self.journal.is_full() {
                    break;
                }
            }
        }
        Ok(())
    }
}
