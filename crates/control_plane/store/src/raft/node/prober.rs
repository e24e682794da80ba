//! Sends the probes that [`Eligibility`](crate::raft::eligibility::Eligibility) asks for.

use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use proto::raftsman_store_v1::ProbeRequest;
use proto::raftsman_store_v1::peer_client::PeerClient;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;

use super::Reach;
use crate::raft::eligibility::{Due, Observed, Outcome, Probe, ROUND};
use crate::raft::network::Lane;
use crate::raft::quorum::QuorumLoss;
use crate::raft::types::Peer;

/// Larger than a jumbo frame, and smaller than TCP's initial congestion window.
static PADDING: [u8; 10_000] = [0; 10_000];
/// The timeout of a ping, in rounds.
const PING_ROUNDS: u32 = 4;
/// The timeout of a check. It lies between a link's timeouts for connecting and for its keepalive, so that a check fails if
/// it gets no connection, and times out if its connection stalls.
const CHECK_ROUNDS: u32 = 7;

pub async fn run(reach: Arc<Reach>) {
    let mut probes = JoinSet::new();
    let mut logged = None;
    loop {
        let membership = reach.raft.metrics().borrow_watched().membership_config.clone();
        let loss = reach.quorum.borrow().loss();
        let leads = reach.leadership_now().leader == Some(reach.id);
        let observed = Observed {
            voters: membership.voter_ids().collect(),
            is_running: *reach.may_lead.lock(),
            is_disk_hung: loss == Some(QuorumLoss::DiskHung),
            has_quorum: loss.is_none(),
            is_stalled_leader: leads && loss == Some(QuorumLoss::ReplicationStalled),
        };
        let all_due = reach.eligibility.lock().round(observed);
        for due in all_due {
            let peer = membership.membership().get_node(&due.peer).cloned().unwrap_or_default();
            probes.spawn(probe(reach.clone(), due, peer));
        }
        while probes.try_join_next().is_some() {}

        let fault = reach.eligibility.lock().fault();
        if std::mem::replace(&mut logged, fault) != fault {
            match fault {
                Some(fault) => tracing::warn!("this member must not lead: {fault}"),
                None => tracing::info!("this member may lead again"),
            }
        }
        tokio::select! {
            () = sleep(reach.network.links.timing.scale(ROUND)) => {}
            // A restarted member must learn of its fault before its first election.
            () = reach.opened.notified() => {}
        }
    }
}

async fn probe(reach: Arc<Reach>, due: Due, peer: Peer) {
    let links = &reach.network.links;
    let round = links.timing.scale(ROUND);
    let report = reach.eligibility.lock().report_to(due.peer);
    let mut request = Request::new(ProbeRequest { report: Some(report), padding: Bytes::new() });
    reach.network.identity.address(due.peer, request.metadata_mut());
    let (channel, limit) = match due.probe {
        Probe::Ping => (links.channel(due.peer, &peer, Lane::Heartbeat), PING_ROUNDS),
        Probe::Check => {
            request.get_mut().padding = Bytes::from_static(&PADDING);
            (links.connect(peer.peer_urls), CHECK_ROUNDS + due.allowance)
        }
    };
    let begun = Instant::now();
    let response = timeout(round * limit, PeerClient::new(channel).probe(request)).await;
    let rounds = begun.elapsed().div_duration_f64(round);
    let outcome = match response {
        Ok(Ok(response)) => Outcome::Response { report: response.into_inner(), rounds },
        Ok(Err(status)) if rounds < CHECK_ROUNDS.into() => {
            tracing::trace!("cannot probe member {:x}: {}", due.peer, connection_error::root(&status));
            Outcome::Failed
        }
        Ok(Err(_)) | Err(_) => Outcome::TimedOut,
    };
    reach.eligibility.lock().finish(due, outcome);
    reach.update_candidacy();
}
