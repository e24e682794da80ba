//! The peer port.

use std::sync::Arc;

use proto::raftsman_store_v1::group_server::GroupServer;
use proto::raftsman_store_v1::leader_server::LeaderServer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::service::interceptor::InterceptedService;
use transport::listener::{self, Encryption};
use transport::tls::ServerTls;

use super::leader::LeaderService;
use crate::members::GroupService;
use crate::raft::{MESSAGE_BYTES_MAX, is_peer};
use crate::services::Context;

/// The port, served.
pub struct PeerPort(JoinHandle<()>);

impl PeerPort {
    /// Serves the others. Raft's calls are refused until the member is opened.
    pub fn start(context: &Arc<Context>, listener: TcpListener, tls: Option<ServerTls>) -> Self {
        let leader = LeaderServer::new(LeaderService(context.clone())).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut routes = tonic::service::Routes::builder();
        routes
            .add_service(context.node.service())
            .add_service(InterceptedService::new(leader, context.node.identity().guard()))
            .add_service(GroupServer::new(GroupService(context.clone())));
        let router = routes.routes().into_axum_router();
        let encryption = tls.map(|config| Encryption { config, admits: is_peer });
        Self(threads::spawn(listener::serve(listener, encryption, router, std::future::pending())))
    }

    /// Ends the port. Streams of others end with it.
    pub async fn stop(self) {
        self.0.abort();
        // Aborted on purpose; a panic was logged by the runtime.
        drop(self.0.await);
    }
}
