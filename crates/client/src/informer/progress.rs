//! How far an informer is, and how to wait until it is further.
//!
//! A watch tells only of its own kind. So the informer of a kind that nobody writes stays at an old revision until somebody
//! asks the server for the present one. The answer moves all watches of the connection; so of those who wait at the same time
//! one asks.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::client::Client;
use crate::servers::Server;

/// After so long without the awaited revision, the server is asked how far it is.
const PROGRESS_AFTER: Duration = Duration::from_millis(100);

/// Up to which revision everything is known of one kind.
pub struct Progress {
    client: Client,
    // 0 until the first list is complete.
    revision: watch::Sender<i64>,
    // The revision of the latest list.
    listed_at: AtomicI64,
    // The server of the watch: only that one can tell how far it is.
    server: Mutex<Option<Server>>,
}

impl Progress {
    pub(super) fn new(client: &Client) -> Self {
        Progress {
            client: client.clone(),
            revision: watch::Sender::new(0),
            listed_at: AtomicI64::new(0),
            server: Mutex::new(None),
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn served_by(&self, server: &Server) {
        *self.server.lock() = Some(server.clone());
    }

    /// The objects are about to be replaced by a list of this revision.
    pub(super) fn replacing(&self, revision: i64) {
        self.listed_at.store(revision, Ordering::SeqCst);
    }

    /// The revision of the latest list. It is set before readers can see the objects of that list.
    pub fn listed_at(&self) -> i64 {
        self.listed_at.load(Ordering::SeqCst)
    }

    /// A list is complete: what is known is that of this revision.
    pub(super) fn listed(&self, revision: i64) {
        self.revision.send_replace(revision);
    }

    /// Never backwards.
    pub(super) fn moved(&self, to: i64) {
        self.revision.send_if_modified(|revision| {
            let moved = to > *revision;
            *revision = (*revision).max(to);
            moved
        });
    }

    /// The revision up to which everything is known; 0 before the first list.
    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// Waits until everything up to `revision` is known. For a revision in which this kind was written: its watch is about to
    /// tell of it, so the server is asked only if that takes long.
    pub async fn reached(&self, revision: i64) {
        self.wait_asking(revision, PROGRESS_AFTER).await;
    }

    /// The same for a revision in which perhaps only other kinds were written: the server is asked at once.
    pub async fn caught_up(&self, revision: i64) {
        self.wait_asking(revision, Duration::ZERO).await;
    }

    pub(super) async fn wait(&self, revision: i64) {
        let mut reached = self.revision.subscribe();
        // The sender lives in `self`.
        reached.wait_for(|reached| *reached >= revision).await.expect("the sender is alive");
    }

    async fn wait_asking(&self, revision: i64, mut patience: Duration) {
        let mut asked = false;
        while tokio::time::timeout(patience, self.wait(revision)).await.is_err() {
            // The watch may tell of it first, and the server may not answer at all.
            tokio::select! {
                () = self.wait(revision) => return,
                () = self.ask(revision, asked) => {}
            }
            asked = true;
            patience = PROGRESS_AFTER;
        }
    }

    /// `again`: we have asked before, and it did not help, for the watch may have begun only after that answer.
    async fn ask(&self, revision: i64, again: bool) {
        let Some(server) = self.server.lock().clone() else { return };
        let answer = match again {
            false => self.client.progress_to(&server, revision).await,
            true => self.client.progress(&server).await.map(|_| ()),
        };
        if let Err(error) = answer {
            tracing::debug!(%error, "watch progress request failed");
        }
    }
}
