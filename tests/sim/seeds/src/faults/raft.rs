//! Requests to the store with which faults find the leader and provoke elections, compactions and snapshots.

use std::time::Duration;

use futures::future::join_all;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, MoveLeaderRequest};
use tests::patience::seconds;
use tests::sim;
use tests::store_client::{StoreClient, block_on};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;

const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// The store purges its log only in batches of this many entries.
const PURGE_BATCH: u64 = 1024;

fn connect(cluster: &Cluster, index: usize) -> StoreClient {
    let server = cluster.server(index);
    StoreClient::new(&server.store_url, &server.identity())
}

/// The leader of the highest term, after waiting up to `wait` for a new one.
pub fn leader(cluster: &Cluster, wait: Duration) -> Option<usize> {
    block_on(async {
        let clients: Vec<_> = cluster.members().into_iter().map(|index| (index, connect(cluster, index))).collect();
        let (deadline, mut first) = (sim::now() + wait, None);
        loop {
            let claims = clients.iter().map(|(index, client)| async move {
                let status = timeout(POLL_INTERVAL, client.status()).await.ok()?.ok()?;
                (status.header?.member_id == status.leader).then_some((status.raft_term, *index))
            });
            let newest = join_all(claims).await.into_iter().flatten().max();
            if newest > *first.get_or_insert(newest) || sim::now() >= deadline {
                return newest.map(|(_, index)| index);
            }
            sleep(POLL_INTERVAL).await;
        }
    })
}

pub fn transfer_leadership(cluster: &Cluster, to: usize) -> Option<()> {
    let from = leader(cluster, Duration::ZERO).filter(|from| *from != to && cluster.members().contains(&to))?;
    block_on(async {
        let target_id = timeout(seconds(1), connect(cluster, to).status()).await.ok()?.ok()?.header?.member_id;
        let mut client = connect(cluster, from).maintenance();
        timeout(seconds(2), client.move_leader(MoveLeaderRequest { target_id })).await.ok()?.ok()
    })?;
    cluster.record("leader transfer", &[to], "");
    Some(())
}

pub fn compact(cluster: &Cluster, revision: impl Fn() -> i64) -> Option<()> {
    let (via, revision) = (leader(cluster, Duration::ZERO)?, revision());
    let request = CompactionRequest { revision, physical: false };
    block_on(async { timeout(seconds(2), connect(cluster, via).kv().compact(request)).await.ok()?.ok() })?;
    cluster.record("compaction", &[via], &format!("to revision {revision}"));
    Some(())
}

/// Appends entries that change nothing, until the leader has purged those that its log has now.
pub fn outrun_log(cluster: &Cluster) {
    let (mut left, deadline) = (PURGE_BATCH + 2 * cluster.settings.snapshot_count, sim::now() + seconds(10));
    while left > 0 && sim::now() < deadline {
        let Some(via) = leader(cluster, seconds(1) / 2) else { continue };
        block_on(async {
            let client = connect(cluster, via);
            let append = |_| async {
                let request = DeleteRangeRequest { key: "absent".into(), ..Default::default() };
                matches!(timeout(seconds(1), client.kv().delete_range(request)).await, Ok(Ok(_)))
            };
            while left > 0 && !join_all((0..64).map(append)).await.contains(&false) {
                left = left.saturating_sub(64);
            }
            sleep(seconds(1) / 2).await;
        });
    }
}
