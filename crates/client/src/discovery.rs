//! Learns of the API servers that the configuration does not name, from `ClusterService`.

use std::sync::Weak;
use std::time::Duration;

use proto::raftsman_v1::ServersRequest;
use proto::raftsman_v1::cluster_service_client::ClusterServiceClient;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::servers::{Server, Servers};

const RETRY: Duration = Duration::from_secs(1);
/// The pause after a server has refused the call, as those of release 0.1 do.
const RETRY_REFUSED: Duration = Duration::from_secs(30);

/// Follows the list on the server in use until the client is dropped. `answered` is cancelled after the first answer.
pub(crate) async fn run(servers: Weak<Servers>, answered: CancellationToken) {
    while let Some(server) = servers.upgrade().map(|servers| servers.current()) {
        let ended = tokio::select! {
            ended = follow(&servers, &server, &answered) => ended,
            () = server.superseded() => continue,
        };
        answered.cancel();
        let pause = match ended.as_ref().map_err(Status::code) {
            Err(Code::Unimplemented | Code::PermissionDenied | Code::NotFound) => RETRY_REFUSED,
            _ => RETRY,
        };
        tokio::time::sleep(pause.mul_f64(0.5 + rand::random::<f64>())).await;
    }
}

async fn follow(servers: &Weak<Servers>, server: &Server, answered: &CancellationToken) -> Result<(), Status> {
    let mut request = tonic::Request::new(ServersRequest {});
    server.authorize(&mut request);
    let mut lists = ClusterServiceClient::new(server.line.clone()).watch_servers(request).await?.into_inner();
    while let Some((list, servers)) = lists.message().await?.zip(servers.upgrade()) {
        // A server that has just started may know of none.
        if !list.servers.is_empty() {
            servers.learn(list.servers.into_iter().map(|server| server.url).collect());
        }
        answered.cancel();
    }
    Ok(())
}
