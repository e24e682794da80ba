//! Learns of the API servers that the configuration does not name, from `ClusterService`.
//!
//! The same stream monitors the server in use: when it breaks, the client probes the servers.

use std::sync::{OnceLock, Weak};
use std::time::Duration;

use pacing::Congestion;
use proto::raftsman_v1::ServersRequest;
use proto::raftsman_v1::cluster_service_client::ClusterServiceClient;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::servers::{Server, Servers};

const RETRY: Duration = Duration::from_secs(1);
/// The pause after a server has refused the call.
const RETRY_REFUSED: Duration = Duration::from_secs(30);
/// How often the stream checks that it is on the right connection. Most commands end sooner, and so need no second one.
const MOVE_CHECK: Duration = Duration::from_secs(1);

/// Follows the list on the server in use until the client is dropped. `answered` is cancelled after the first answer.
pub(crate) async fn run(servers: Weak<Servers>, answered: CancellationToken) {
    let wanted = |monitor_from: Instant| {
        let may_monitor = answered.is_cancelled() && Instant::now() >= monitor_from;
        servers.upgrade().map(|all| (all.current(), may_monitor && all.count() > 1))
    };
    let (mut monitor_from, mut congestion) = (Instant::now(), Congestion::default());
    while let Some((server, is_monitored)) = wanted(monitor_from) {
        let config = servers.upgrade().filter(|_| is_monitored).map(|servers| servers.config());
        let server = config.and_then(|config| server.for_monitoring(&config).ok()).unwrap_or(server);
        let moved = async {
            while wanted(monitor_from).is_some_and(|(current, monitor)| current.is(&server) && monitor == is_monitored)
            {
                tokio::time::sleep(MOVE_CHECK).await;
            }
        };
        let (begun, opened) = (Instant::now(), OnceLock::new());
        let on_list = || {
            opened.get_or_init(Instant::now);
            answered.cancel();
        };
        let ended = tokio::select! {
            ended = follow(&servers, &server, on_list) => Some(ended),
            () = server.superseded() => None,
            () = moved => None,
        };
        if is_monitored {
            // An overloaded server breaks every monitoring connection. During the pause, the stream uses the main one.
            monitor_from = begun + congestion.pause(*opened.get_or_init(Instant::now) - begun, rand::random());
        }
        let Some(ended) = ended else { continue };
        // A server without a quorum refuses the stream.
        if let Some(servers) = servers.upgrade().filter(|_| !answered.is_cancelled())
            && ended.as_ref().is_err_and(|status| status.code() == Code::Unavailable)
        {
            tokio::time::timeout(RETRY, ask(&servers, &server)).await.ok();
        }
        answered.cancel();
        if let Some(servers) = servers.upgrade().filter(|servers| servers.count() > 1) {
            servers.failures.send_replace(());
        }
        let pause = match ended.as_ref().map_err(Status::code) {
            Err(Code::Unimplemented | Code::PermissionDenied | Code::NotFound) => RETRY_REFUSED,
            _ => RETRY,
        };
        tokio::time::sleep(pause.mul_f64(0.5 + rand::random::<f64>())).await;
    }
}

async fn follow(servers: &Weak<Servers>, server: &Server, on_list: impl Fn()) -> Result<(), Status> {
    let mut request = tonic::Request::new(ServersRequest {});
    server.authorize(&mut request);
    let mut lists = ClusterServiceClient::new(server.line.clone()).watch_servers(request).await?.into_inner();
    while let Some((list, servers)) = lists.message().await?.zip(servers.upgrade()) {
        // A server that has just started may know of none.
        if !list.servers.is_empty() {
            servers.learn(list.servers.into_iter().map(|server| server.url).collect());
        }
        on_list();
    }
    Ok(())
}

/// Adds the servers that `server` last knew. It needs no quorum for that.
pub(crate) async fn ask(servers: &Servers, server: &Server) {
    let mut request = tonic::Request::new(ServersRequest {});
    server.authorize(&mut request);
    if let Ok(list) = ClusterServiceClient::new(server.line.clone()).servers(request).await {
        servers.add(list.into_inner().servers.into_iter().map(|server| server.url));
    }
}
