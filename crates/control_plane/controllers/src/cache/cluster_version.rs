//! Follows the cluster version, because controllers must not write fields above it.
//!
//! They must not ignore fields either. An informer can deliver an object of a new version before the next poll, so the driver
//! has the version confirmed as of the object's revision. That stops once the version is this release's own.

use std::time::Duration;

use api::proto::CLUSTER_VERSION;
use client::Client;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const POLL_EVERY: Duration = Duration::from_secs(1);

pub struct ClusterVersion {
    /// 0 until a server has responded.
    version: watch::Receiver<u32>,
    /// No object up to this revision was written at a higher version.
    confirmed: watch::Receiver<i64>,
    /// The highest revision that a caller has waited for.
    wanted: watch::Sender<i64>,
}

impl ClusterVersion {
    /// Polls until the version is this release's own. It never goes down.
    pub fn follow(client: &Client, shutdown: &CancellationToken) -> ClusterVersion {
        let client = client.clone();
        let read = move || {
            let client = client.clone();
            async move {
                let version = client.cluster_version().await;
                version.inspect_err(|error| tracing::debug!(%error, "cannot read the cluster version; retrying")).ok()
            }
        };
        Self::poll(read, POLL_EVERY, shutdown)
    }

    /// `read` must be linearizable: its result then holds for every revision that was seen before the call.
    fn poll<F>(
        mut read: impl FnMut() -> F + Send + 'static,
        every: Duration,
        shutdown: &CancellationToken,
    ) -> ClusterVersion
    where
        F: Future<Output = Option<u32>> + Send,
    {
        let (set_version, version) = watch::channel(0);
        let (set_confirmed, confirmed) = watch::channel(0);
        let (wanted, mut requests) = watch::channel(1);
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
            loop {
                let revision = *requests.borrow_and_update();
                let Some(version) = read().await else {
                    // Reconciles and a new leader may be waiting.
                    tokio::time::sleep(every / 10).await;
                    continue;
                };
                raise(&set_version, version);
                if version >= CLUSTER_VERSION {
                    return raise(&set_confirmed, i64::MAX);
                }
                raise(&set_confirmed, revision);
                if let Ok(Err(_dropped)) = tokio::time::timeout(every, requests.changed()).await {
                    return;
                }
            }
        }));
        ClusterVersion { version, confirmed, wanted }
    }

    pub fn get(&self) -> u32 {
        *self.version.borrow()
    }

    /// The revision up to which a later [`Self::get`] is not outdated.
    pub fn confirmed(&self) -> i64 {
        *self.confirmed.borrow()
    }

    /// Waits until the version is confirmed as of `revision`, which must be committed, or for the shutdown.
    pub async fn confirm(&self, revision: i64) {
        raise(&self.wanted, revision);
        self.confirmed.clone().wait_for(|confirmed| *confirmed >= revision).await.map(drop).unwrap_or_default();
    }

    pub fn on_rise(&self, handler: impl Fn() + Send + 'static) {
        let mut version = self.version.clone();
        tokio::spawn(async move {
            while version.changed().await.is_ok() {
                handler();
            }
        });
    }
}

fn raise<T: Copy + Ord>(channel: &watch::Sender<T>, to: T) {
    channel.send_if_modified(|value| std::mem::replace(value, to.max(*value)) < to);
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    /// The receiver gets each read, to respond to it.
    fn polled(every: Duration) -> (ClusterVersion, mpsc::UnboundedReceiver<oneshot::Sender<u32>>) {
        let (reads, received) = mpsc::unbounded_channel();
        let read = move || {
            let (respond, response) = oneshot::channel();
            reads.send(respond).unwrap();
            response.map(Result::ok)
        };
        (ClusterVersion::poll(read, every, &CancellationToken::new()), received)
    }

    #[tokio::test]
    async fn only_a_read_that_began_after_a_revision_was_seen_confirms_it() {
        let (version, mut reads) = polled(Duration::MAX);
        let earlier = reads.recv().await.unwrap();
        assert_eq!(version.confirm(7).now_or_never(), None);
        earlier.send(CLUSTER_VERSION - 1).unwrap();
        let later =
            tokio::time::timeout(Duration::from_secs(60), reads.recv()).await.expect("a read on request").unwrap();
        assert_eq!((version.get(), version.confirmed()), (CLUSTER_VERSION - 1, 1));

        later.send(CLUSTER_VERSION - 1).unwrap();
        version.confirm(7).await;
        assert_eq!(version.confirmed(), 7);
    }

    #[tokio::test]
    async fn a_failed_read_confirms_nothing_and_the_highest_version_confirms_everything() {
        let (version, mut reads) = polled(Duration::ZERO);
        drop(reads.recv().await);
        let retry = reads.recv().await.unwrap();
        assert_eq!((version.get(), version.confirmed()), (0, 0));

        retry.send(CLUSTER_VERSION).unwrap();
        assert!(reads.recv().await.is_none(), "polling ends");
        assert_eq!((version.get(), version.confirmed()), (CLUSTER_VERSION, i64::MAX));
    }
}
