//! The watch of the node's Pods. After a lost connection it resumes from its last revision, on any server.
//!
//! The Pods are listed again if:
//! - the server ends the watch with an error, such as 410 after a restart or a restore;
//! - the Lease has lapsed, because the control plane may have failed Pods meanwhile;
//! - a container was frozen, and the Lease has been renewed since;
//! - the Lease is not as this agent wrote it, because a store that was rolled back without a restore reuses revisions.

use std::collections::HashSet;
use std::time::Instant;

use client::Error;
use client::watch::WatchOptions;
use proto::core_v1::Pod;

use super::reconnect::Reconnect;
use super::{Pods, finished_and_deleted};

#[derive(Default)]
struct Position {
    /// All events up to this revision have been applied. `None`: the next watch begins with a list.
    revision: Option<i64>,
    outage: Option<Reconnect>,
}

impl Pods {
    /// Follows the API until it is cancelled.
    pub async fn run(mut self) {
        let (renewals, mut position) = (self.shared.renewals.clone(), Position::default());
        // What a node that is new, or was away for long, lists before the first renewal would have to be listed again.
        renewals.another_tenure(0).await;
        loop {
            let Err(error) = self.follow(&mut position).await else { continue };
            if !error.is_servers_fault() && !error.is_no_quorum() {
                position.revision = None;
            }
            if error.is_expired() {
                continue;
            }
            let now = Instant::now();
            if self.warnings.allows(now) {
                tracing::warn!(%error, "cannot watch this node's Pods; retrying");
            }
            let delay = position.outage.get_or_insert_with(|| Reconnect::new(now)).delay(now, rand::random());
            // A renewal shows that a server is back.
            tokio::time::timeout(delay, renewals.next_renewal()).await.ok();
        }
    }

    async fn follow(&mut self, position: &mut Position) -> Result<(), Error> {
        let renewals = self.shared.renewals.clone();
        let standing = renewals.standing();
        // Without a record of finished Pods, a replayed event would run one again.
        position.revision.take_if(|_| self.ignores_finished() || standing.needs_list(&self.standing));
        if position.revision.is_none() {
            self.standing = standing;
            self.listed = Some(HashSet::new());
            self.shared.allocation.set_listed(false);
        }
        let resource_version = position.revision.map(|revision| revision.to_string()).unwrap_or_default();
        let options = WatchOptions { field_selector: self.selector(), resource_version, ..WatchOptions::default() };
        let client = self.client.clone();
        let mut watch = client.watch::<Pod>(options).await?;
        position.outage = None;
        let listed_at = self.standing;
        let mut needs_sweep = self.ignores_finished();
        let mut sweep = std::pin::pin!(finished_and_deleted(&client, self.node_selector()));
        loop {
            tokio::select! {
                batch = watch.next() => {
                    let Some(batch) = batch? else { return Ok(()) };
                    let revision = batch.revision;
                    self.take(batch).await;
                    position.revision = self.listed.is_none().then_some(revision);
                }
                Some(finished) = self.workers.join_next(), if !self.workers.is_empty() => self.finished(finished),
                pods = &mut sweep, if needs_sweep && self.listed.is_none() => {
                    needs_sweep = false;
                    pods?.iter().for_each(|pod| self.finish_unselected(pod));
                }
                () = renewals.list_needed(&listed_at) => return Ok(()),
            }
        }
    }
}
