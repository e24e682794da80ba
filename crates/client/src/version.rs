//! What the server says of itself: `GET /version`, which kubectl asks too, over the same connection.

use api::kind::Kind;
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
        Ok(response.cluster_version)
    }

    /// Fails if the cluster is older than the previous release. A server ignores the fields that it does not know, and reports
    /// success, so this precedes a request that would then do something else.
    pub async fn require_baseline(&self) -> Result<(), Error> {
        if self.cluster_version().await? >= proto::BASELINE_CLUSTER_VERSION {
            return Ok(());
        }
        Err(Error::Limit(format!(
            "the cluster version is below {}; upgrade every server to {} or later, without --max-cluster-version",
            proto::BASELINE_CLUSTER_VERSION,
            proto::BASELINE_RELEASE
        )))
    }

    /// Like [`Client::require_baseline`], but without a request if every release knows all fields of `object`.
    pub async fn require_baseline_for<K: Kind>(&self, object: &K) -> Result<(), Error> {
        let root = format!("{}/{}", K::INFO.api_version(), K::INFO.kind);
        let schema = proto::schema::messages().iter().find(|message| message.root == root);
        match api::version::too_new(schema.expect("every kind has a schema"), &object.encode_to_vec(), 1) {
            Some(_) => self.require_baseline().await,
            None => Ok(()),
        }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use futures::FutureExt;
    use http_body_util::Full;
    use prost::Message;
    use proto::batch_v1::{Job, JobSpec};
    use transport::Line;

    use super::*;
    use crate::Config;

    fn client_at(cluster_version: u32) -> Client {
        let line = Line::Here(Arc::new(move |_| {
            let message = ProgressResponse { revision: 1, cluster_version }.encode_to_vec();
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let trailers = http::HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), 0.into())]);
            let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
            let body = Body::new(body.with_trailers(std::future::ready(Some(Ok(trailers)))));
            let response = http::Response::builder().header("content-type", "application/grpc").body(body).unwrap();
            Some(std::future::ready(response).boxed())
        }));
        Client::connect(&Config { servers: vec!["http://here".into()], line: Some(line), ..Config::default() }).unwrap()
    }

    #[tokio::test]
    async fn a_field_that_a_server_could_drop_needs_the_baseline() {
        let spec = JobSpec { avoid_failed_nodes: Some(false), ..JobSpec::default() };
        let job = Job { spec: Some(spec), ..Job::default() };
        let outdated = client_at(proto::BASELINE_CLUSTER_VERSION - 1);
        let error = outdated.require_baseline_for(&job).await.unwrap_err();
        assert!(error.to_string().contains(proto::BASELINE_RELEASE), "{error}");
        outdated.require_baseline_for(&Job::default()).await.unwrap();
        client_at(proto::BASELINE_CLUSTER_VERSION).require_baseline_for(&job).await.unwrap();
    }
}
