//! What the server says of itself: `GET /version`, which kubectl asks too, over the same connection.

use http::{Method, Request};
use http_body_util::BodyExt;
use proto::raftsman_v1::{ProgressRequest, ProgressResponse};
use serde::Deserialize;
use tonic::body::Body;
use tonic::client::GrpcService;

use crate::client::Client;
use crate::error::Error;
use crate::servers::Server;

/// The part of `/version` that tells one build from another.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerVersion {
    /// `v1.36.0+raftsman.0.1.0`.
    pub git_version: String,
}

impl Client {
    /// The cluster version in effect: which fields may be stored, and which features all servers have.
    pub async fn cluster_version(&self) -> Result<u32, Error> {
        let path = http::uri::PathAndQuery::from_static("/raftsman.v1.WatchService/Progress");
        let response: ProgressResponse = self.read(path, ProgressRequest::default()).await?;
        Ok(response.cluster_version.max(1))
    }

    /// The version of the server in use, and that server's URL.
    pub async fn version(&self) -> Result<(ServerVersion, String), Error> {
        self.on_reachable(Client::version_of).await
    }

    async fn version_of(server: Server) -> Result<(ServerVersion, String), Error> {
        let failed = |status: tonic::Status| Error::from_grpc(&server.url, status);
        let mut request = Request::new(Body::empty());
        *request.method_mut() = Method::GET;
        *request.uri_mut() = http::Uri::from_static("/version");
        let mut line = server.line.clone();
        let transport = |error| failed(tonic::Status::from_error(error));
        std::future::poll_fn(|context| GrpcService::<Body>::poll_ready(&mut line, context)).await.map_err(transport)?;
        let answer = line.call(request).await.map_err(transport)?;
        let status = answer.status();
        let body = answer.into_body().collect().await.map_err(failed)?.to_bytes();
        let version = serde_json::from_slice(&body).map_err(|error| {
            failed(tonic::Status::unknown(format!(
                "/version returned {status} without valid version information: {error}"
            )))
        })?;
        Ok((version, server.url.to_string()))
    }
}
