//! Tells the servers that an attempt has failed right after resuming. `fallback.rs` chooses the next start from their count.

use proto::core_v1::Pod;
use proto::raftsman_v1::SkipCheckpointRequest;

use super::ledger::Blame;
use super::node::{Files, RETRY, collection};

impl Files {
    /// Returns whether an older checkpoint is left to try. It waits out an outage, as the Pod's report would.
    pub(super) async fn blame_checkpoint(&self, pod: &Pod, blame: Blame) -> bool {
        let Ok(collection) = collection(pod) else { return false };
        let Blame { id, failures, has_older } = blame;
        let request =
            SkipCheckpointRequest { source: Some(collection.source()), namespace: collection.namespace, id, failures };
        let mut backoff = RETRY;
        while !self.supports_copies().await {
            if !self.is_outage().await {
                return false;
            }
            tokio::time::sleep(backoff.fail()).await;
        }
        loop {
            match self.client.skip_checkpoint(request.clone()).await {
                Ok(_) => return has_older,
                Err(error) if client::files::is_temporary(&error) => tokio::time::sleep(backoff.fail()).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot make a task go back to an older checkpoint");
                    return false;
                }
            }
        }
    }
}
