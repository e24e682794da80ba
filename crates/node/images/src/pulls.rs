//! The pulls in progress. All who need the same image with the same credentials share one, and it ends when nobody waits for it.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::digest::Digest;
use crate::name::Name;
use crate::pull::Pulled;

/// A Pod's worker stops waiting whenever its Pod changes, and comes back at once.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// An image and the fingerprint of a Pod's credentials.
pub type Key = (Name, Digest);
type Outcome = Result<Pulled, String>;

#[derive(Clone, Default)]
pub struct Pulls(Arc<Mutex<HashMap<Key, Running>>>);

struct Running {
    outcome: watch::Sender<Option<Outcome>>,
    /// How often somebody has begun to wait.
    joins: u64,
}

impl Pulls {
    /// Waits for the running pull of `key`, or runs `pull` in a task of its own.
    pub async fn join(&self, key: Key, pull: impl Future<Output = Outcome> + Send + 'static) -> Outcome {
        let mut outcome = {
            let mut all = self.0.lock();
            let running = all.entry(key.clone()).or_insert_with(|| {
                let outcome = watch::Sender::new(None);
                threads::spawn(self.clone().run(key, outcome.clone(), pull));
                Running { outcome, joins: 0 }
            });
            running.joins += 1;
            running.outcome.subscribe()
        };
        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        ended.unwrap_or_else(|| Err("the pull was cancelled".to_owned()))
    }

    async fn run(self, key: Key, outcome: watch::Sender<Option<Outcome>>, pull: impl Future<Output = Outcome>) {
        tokio::select! {
            ended = AssertUnwindSafe(pull).catch_unwind() => {
                self.0.lock().remove(&key);
                let ended = ended.unwrap_or_else(|_| Err("internal error; see the agent's log".to_owned()));
                outcome.send_replace(Some(ended));
            }
            () = self.abandoned(&key, &outcome) => tracing::info!(image = %key.0, "cancelled a pull that no Pod waits for"),
        }
    }

    /// Completes, and forgets the pull, when nobody has waited for it for a while.
    async fn abandoned(&self, key: &Key, outcome: &watch::Sender<Option<Outcome>>) {
        loop {
            outcome.closed().await;
            let joins = self.0.lock().get(key).map(|running| running.joins);
            tokio::time::sleep(ABANDONED_AFTER).await;
            let mut all = self.0.lock();
            if outcome.is_closed() && all.get(key).map(|running| running.joins) == joins {
                all.remove(key);
                return;
            }
        }
    }
}
