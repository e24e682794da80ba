//! Recognizes a server that speaks HTTP but not Raftsman's gRPC API, such as Kubernetes.

use std::task::{Context, Poll};

use http::header::CONTENT_TYPE;
use http::{Request, Response};
use tonic::body::Body;
use tonic::codegen::Service;
use transport::Line;

use crate::error::Error;

#[derive(Debug, thiserror::Error)]
#[error("it returned HTTP {0} to a gRPC request")]
struct NotGrpc(u16);

/// Fails on a plain HTTP response, whose status tonic would report only in its text.
pub(crate) struct GrpcOnly(pub Line);

impl Service<Request<Body>> for GrpcOnly {
    type Response = Response<Body>;
    type Error = <Line as Service<Request<Body>>>::Error;
    type Future = <Line as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move {
            let response = response.await?;
            let headers = response.headers();
            let is_grpc = headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
            match response.status().as_u16() {
                _ if is_grpc || headers.contains_key("grpc-status") => Ok(response),
                // A 429 or a 5xx can come from a load balancer in front of Raftsman.
                code @ (200 | 401 | 403..=406 | 415 | 431) => Err(NotGrpc(code).into()),
                _ => Ok(response),
            }
        })
    }
}

/// The error for a plain HTTP rejection of a gRPC request, if `status` is one.
pub(crate) fn recognize(server: &str, status: &tonic::Status) -> Option<Error> {
    let response = connection_error::find::<NotGrpc>(status)?;
    if response.0 == 431 {
        return Some(Error::Limit(format!(
            "{server} rejects the size of the request headers; raise the limit of the proxy in front of it, or, {}",
            api::header_limit::REMEDY
        )));
    }
    Some(Error::Config(format!(
        "{server} is not a Raftsman API server: {response}; if it is a Kubernetes cluster, select another cluster with \
         --kubeconfig or --context"
    )))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Client, Config};

    async fn error_for(code: u16, content_type: &'static str) -> Error {
        let response = move || Response::builder().status(code).header(CONTENT_TYPE, content_type).body(Body::empty());
        let line = Line::Here(Arc::new(move |_| Some(Box::pin(async move { response().unwrap() }))));
        let config = Config { servers: vec!["http://a:1".into()], line: Some(line), ..Config::default() };
        Client::connect(&config).unwrap().servers().await.unwrap_err()
    }

    #[tokio::test]
    async fn a_plain_http_rejection_is_told_from_a_load_balancers_error() {
        for code in [200, 401, 404] {
            let error = error_for(code, "application/json").await;
            let expected =
                format!("http://a:1 is not a Raftsman API server: it returned HTTP {code} to a gRPC request;");
            assert!(error.to_string().starts_with(&expected), "{error}");
        }
        assert!(matches!(error_for(431, "text/plain").await, Error::Limit(text) if text.contains("request headers")));
        assert!(error_for(502, "text/html").await.is_unreachable());
        assert!(error_for(200, "application/grpc+proto").await.is_unreachable());
    }
}
