//! Follows the cluster version, because controllers must not write fields above it.

use std::time::Duration;

use api::proto::CLUSTER_VERSION;
use client::Client;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const POLL_EVERY: Duration = Duration::from_secs(1);

/// 0 until a server has responded.
pub struct ClusterVersion(watch::Receiver<u32>);

impl ClusterVersion {
    /// Polls until the version is this release's own. It never goes down.
    pub fn follow(client: &Client, shutdown: &CancellationToken) -> ClusterVersion {
        let (sender, receiver) = watch::channel(0);
        let client = client.clone();
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
            loop {
                match client.cluster_version().await {
                    Ok(version) if version > *sender.borrow() => sender.send_modify(|known| *known = version),
                    Ok(_) => {}
                    Err(error) => tracing::debug!(%error, "cannot read the cluster version; retrying"),
                }
                if *sender.borrow() >= CLUSTER_VERSION {
                    return;
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        }));
        ClusterVersion(receiver)
    }

    pub fn get(&self) -> u32 {
        *self.0.borrow()
    }

    pub fn on_rise(&self, handler: impl Fn() + Send + 'static) {
        let mut version = self.0.clone();
        tokio::spawn(async move {
            while version.changed().await.is_ok() {
                handler();
            }
        });
    }

    /// Waits for the first response, or for the shutdown.
    pub async fn known(&self) {
        self.0.clone().wait_for(|version| *version > 0).await.map(drop).unwrap_or_default();
    }
}
