//! Decides when a client abandons a server, which ends its calls and streams there.
//!
//! One failure proves little: an election fails a write on a healthy server, and a slow link delays a ping. So after a failure
//! the client probes all servers at once. It abandons a server only if that stays without a response while another has one.

use std::sync::Weak;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use proto::raftsman_v1::ProgressRequest;
use proto::raftsman_v1::watch_service_client::WatchServiceClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::servers::{Server, Servers};

/// If no server responds within this, all are kept.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How much later than the fastest server another may respond, at the least.
const MARGIN: Duration = Duration::from_secs(1);
/// The delay before a server's second probe.
const HEDGE_AFTER: Duration = Duration::from_millis(300);
/// Between two rounds of probes.
const PAUSE: Duration = Duration::from_millis(500);

/// Probes after each signal of `failures`, until the client is dropped.
pub(crate) async fn run(servers: Weak<Servers>, mut failures: watch::Receiver<()>) {
    let mut is_repeat = false;
    while failures.changed().await.is_ok() {
        let Some((all, current, config)) = servers.upgrade().map(|it| (it.all(), it.current(), it.config())) else {
            return;
        };
        let before: Vec<u64> = all.iter().map(Server::responses).collect();
        let (any_responded, config) = (CancellationToken::new(), &config);
        let probes = all.iter().zip(&before).map(|(server, &before)| {
            let has_traffic = before > 0 || server.is(&current);
            let on_new_connection = async move {
                let is_in_doubt = has_traffic && server.responses() == before;
                is_in_doubt && probe(server.for_monitoring(config).as_ref().unwrap_or(server)).await
            };
            hedged(move || probe(server), on_new_connection, &any_responded).map(move |()| server)
        });
        let probes = probes.collect();
        let working = responding(probes, is_repeat).await;
        is_repeat = working.is_none();
        if is_repeat {
            failures.mark_changed();
        }
        let working = working.unwrap_or_default();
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

/// The results of the probes that complete in time, the fastest first. A slow link widens the margin.
///
/// `None` asks for one more round. A late first response may be the end of an outage, whose length must not widen the margin.
async fn responding<F: Future>(mut probes: FuturesUnordered<F>, is_repeat: bool) -> Option<Vec<F::Output>> {
    let begun = Instant::now();
    let Ok(Some(fastest)) = timeout(PROBE_TIMEOUT, probes.next()).await else { return Some(Vec::new()) };
    if begun.elapsed() > MARGIN && !is_repeat {
        return None;
    }
    let (mut results, deadline) = (vec![fastest], Instant::now() + MARGIN + 2 * begun.elapsed());
    while let Ok(Some(next)) = timeout_at(deadline, probes.next()).await {
        results.push(next);
    }
    Some(results)
}

/// Completes when a probe of one server succeeds. A failure takes the whole margin, in which a server that is shutting down can
/// finish its calls.
///
/// A probe may be waiting behind the client's own traffic, so another is sent over a new connection, but only once a different
/// server has responded. If all servers are slow, the TLS handshakes of thousands of nodes would keep them overloaded.
async fn hedged<F: Future<Output = bool>>(
    probe: impl Fn() -> F,
    on_new_connection: impl Future<Output = bool>,
    any_responded: &CancellationToken,
) {
    let twice = async {
        let retry = sleep(HEDGE_AFTER);
        probe().await || retry.then(|()| probe()).await
    };
    let hedge = async {
        any_responded.cancelled().await;
        sleep(HEDGE_AFTER).await;
        on_new_connection.await
    };
    let works = tokio::select! {
        biased;
        works = twice => works,
        true = hedge => true,
    };
    if !works {
        std::future::pending::<()>().await;
    }
    any_responded.cancel();
}

/// Whether the server has a quorum. Every release needs one for this call, and allows it to every user.
async fn probe(server: &Server) -> bool {
    let mut request = tonic::Request::new(ProgressRequest::default());
    server.authorize(&mut request);
    let response = WatchServiceClient::new(server.line.clone()).progress(request).await;
    let response = response.map_err(|status| Error::from_grpc(&server.url, status));
    !response.is_err_and(|error| error.is_unreachable() || error.is_servers_fault())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_slow_server_gets_a_new_connection_only_after_another_has_responded() {
        let any_responded = CancellationToken::new();
        let mut slow = std::pin::pin!(hedged(pending, ready(true), &any_responded));
        assert!(timeout(2 * HEDGE_AFTER, &mut slow).await.is_err());
        hedged(|| ready(true), pending(), &any_responded).await;
        slow.await;
    }

    #[tokio::test]
    async fn a_failed_probe_is_repeated_once_on_the_same_connection() {
        let (any_responded, sent) = (CancellationToken::new(), Cell::new(0));
        hedged(|| ready(sent.replace(sent.get() + 1) > 0), pending(), &any_responded).await;
        assert_eq!(sent.get(), 2);
        assert!(timeout(2 * HEDGE_AFTER, hedged(|| ready(false), ready(true), &any_responded)).await.is_err());
    }
}
