//! Decides when a client abandons a server, which ends its calls and streams there.
//!
//! One failure proves little: an election fails a write on a healthy server, and a slow link delays a ping. So after a failure
//! the client probes all servers at once. It abandons a server only if that stays without a response while another has one.

use std::sync::Weak;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::raftsman_v1::ProgressRequest;
use proto::raftsman_v1::watch_service_client::WatchServiceClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::Config;
use crate::error::Error;
use crate::servers::{Server, Servers};

/// If no server responds within this, all are kept.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How much later than the fastest server another may respond, at the least.
const MARGIN: Duration = Duration::from_secs(1);
/// A probe may be waiting behind the client's own traffic, so after this long another is sent over a new connection.
const HEDGE_AFTER: Duration = Duration::from_millis(300);
/// Between two rounds of probes.
const PAUSE: Duration = Duration::from_millis(500);

/// Probes after each signal of `failures`, until the client is dropped.
pub(crate) async fn run(servers: Weak<Servers>, mut failures: watch::Receiver<()>) {
    while failures.changed().await.is_ok() {
        let Some((all, config)) = servers.upgrade().map(|servers| (servers.all(), servers.config())) else { return };
        let before: Vec<u64> = all.iter().map(Server::responses).collect();
        let working = responding(all.iter().map(|server| hedged_probe(server, &config)).collect()).await;
        if let Some((servers, fastest)) = servers.upgrade().zip(working.first()) {
            for (server, before) in all.iter().zip(before) {
                if server.responses() == before && !working.iter().any(|works| works.is(server)) {
                    servers.abandon(server, fastest);
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// The results of the probes that complete in time, the fastest first. A slow link or an election widens the margin.
async fn responding<F: Future>(mut probes: FuturesUnordered<F>) -> Vec<F::Output> {
    let begun = Instant::now();
    let Ok(Some(fastest)) = timeout(PROBE_TIMEOUT, probes.next()).await else { return Vec::new() };
    let (mut results, deadline) = (vec![fastest], Instant::now() + MARGIN + 2 * begun.elapsed());
    while let Ok(Some(next)) = timeout_at(deadline, probes.next()).await {
        results.push(next);
    }
    results
}

async fn hedged_probe(server: &Server, config: &Config) -> Server {
    let second = async {
        sleep(HEDGE_AFTER).await;
        probe(server.for_monitoring(config).as_ref().unwrap_or(server)).await;
    };
    tokio::select! {
        () = probe(server) => server.clone(),
        () = second => server.clone(),
    }
}

/// Completes if the server has a quorum. Every release needs one for this call, and allows it to every user. A failure takes
/// the whole margin, in which a server that is shutting down can finish its calls.
async fn probe(server: &Server) {
    let mut request = tonic::Request::new(ProgressRequest::default());
    server.authorize(&mut request);
    let response = WatchServiceClient::new(server.line.clone()).progress(request).await;
    match response.map_err(|status| Error::from_grpc(&server.url, status)) {
        Err(error) if error.is_unreachable() || error.is_servers_fault() => std::future::pending().await,
        _ => {}
    }
}
