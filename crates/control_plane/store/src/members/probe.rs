//! Every member asks every other member for its version and the state of its disk, once a second.
//!
//! The results are not in the Raft log, because a member of an older release would drop fields that it does not know,
//! and because a member with a full disk may be unable to write.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use proto::raftsman_store_v1::MemberHealth;
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::raft::Membership;
use crate::services::Context;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// So many slow round trips in a row are the network's fault, not a busy moment's.
const SLOW_PROBES: u32 = 10;

/// The connection to one peer.
struct Prober {
    channel: Channel,
    slow: u32,
}

/// Probes the peers for as long as it is polled.
pub async fn run(context: &Context) {
    let mut probers: HashMap<(u64, Vec<String>), Prober> = HashMap::new();
    loop {
        let mut peers = context.node.members();
        peers.retain(|peer| peer.id != context.node.id());
        let key = |peer: &Membership| (peer.id, peer.peer_urls.clone());
        probers.retain(|known, _| peers.iter().any(|peer| key(peer) == *known));
        for peer in &peers {
            let connect = || Prober { channel: context.introduction.links.connect(peer.peer_urls.clone()), slow: 0 };
            probers.entry(key(peer)).or_insert_with(connect);
        }
        let probes = probers.iter_mut().map(|((id, _), prober)| prober.probe(context, *id));
        let reports = join_all(probes).await.into_iter().flatten().collect();
        context.peers.set(reports);
        // A member that has just started learns its membership within moments.
        let starting = context.node.members().is_empty();
        tokio::time::sleep(if starting { INTERVAL / 10 } else { INTERVAL }).await;
    }
}

impl Prober {
    async fn probe(&mut self, context: &Context, id: u64) -> Option<(u64, MemberHealth)> {
        let (timing, cluster_id) = (context.node.timing(), context.node.identity().cluster());
        let begun = Instant::now();
        let request = context.introduction.ask_at(self.channel.clone(), context.node.id(), cluster_id);
        let response = tokio::time::timeout(timing.scale(TIMEOUT), request).await.ok().and_then(Result::ok);
        let Some(response) = response.filter(|peer| (peer.member_id, peer.cluster_id) == (id, cluster_id)) else {
            context.metrics.peers.failed(id);
            return None;
        };
        let round_trip = begun.elapsed();
        context.metrics.peers.responded(id, round_trip);
        self.slow = if round_trip > timing.heartbeat() { self.slow.saturating_add(1) } else { 0 };
        if self.slow == SLOW_PROBES {
            tracing::warn!(
                "a round trip to member {} takes {round_trip:.0?}, longer than the heartbeat interval of {:?}, which can \
                 cause elections; raise --heartbeat-interval on every member",
                response.name,
                timing.heartbeat()
            );
        }
        Some((id, response.health.unwrap_or_default()))
    }
}
