//! The line to a server: over the network, or straight to its functions where it runs in this process.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::http::{Request, Response};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::Channel;

use crate::reload::Reloading;

/// A server that has not begun to answer within this has a fault.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// A request extension that changes how long a server in this process has to respond.
#[derive(Clone, Copy)]
pub struct ResponseTimeout(pub Duration);

/// How calls reach a server. Clients of gRPC services take it in place of a [`Channel`].
#[derive(Clone)]
pub enum Line {
    Network(Channel),
    /// A channel that is replaced when its certificate files change. Open streams stay on their connection.
    Reloading(Reloading<Channel>),
    /// Nothing is encrypted or cut into frames, and no system call is made.
    Here(Here),
}

/// What a server in this process does with a request. None: it has ended.
pub type Here = Arc<dyn Fn(Request<Body>) -> Option<Answer> + Send + Sync>;
pub type Answer = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

impl Line {
    /// Leads to `router` for as long as that is kept. Whoever has the line is let in.
    pub fn here(router: &Arc<Router>) -> Line {
        let router = Arc::downgrade(router);
        Line::Here(Arc::new(move |request| {
            let mut router = Router::clone(&*router.upgrade()?);
            Some(Box::pin(async move {
                let response = router.call(request).await.unwrap_or_else(|never| match never {});
                response.map(Body::new)
            }))
        }))
    }
}

impl Service<Request<Body>> for Line {
    type Response = Response<Body>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match self {
            Line::Network(channel) => channel.poll_ready(context).map_err(Into::into),
            Line::Reloading(_) | Line::Here(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let limit = request.extensions().get::<ResponseTimeout>().map_or(ANSWER_WITHIN, |timeout| timeout.0);
        let answer = match self {
            Line::Network(channel) => {
                let answer = channel.call(request);
                return Box::pin(async { Ok(answer.await?) });
            }
            Line::Reloading(channel) => {
                let mut channel = channel.current();
                return Box::pin(async move {
                    std::future::poll_fn(|context| channel.poll_ready(context)).await?;
                    Ok(channel.call(request).await?)
                });
            }
            Line::Here(server) => server(request),
        };
        let Some(answer) = answer else {
            // As of a port where nobody listens: the request was certainly not taken.
            return Box::pin(async { Err(tonic::ConnectError("the server has shut down".into()).into()) });
        };
        // As behind a connection: the work goes on while the caller does something else, and ends when he has gone.
        let answer = AbortOnDropHandle::new(tokio::spawn(answer));
        Box::pin(async move { Ok(tokio::time::timeout(limit, answer).await??) })
    }
}

impl std::fmt::Debug for Line {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Line::Network(_) | Line::Reloading(_) => "Network",
            Line::Here(_) => "Here",
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::any;
    use tokio::sync::oneshot;
    use tokio::task::JoinError;

    use super::*;

    #[tokio::test]
    async fn a_server_that_has_ended_is_told_from_one_that_fails() {
        let fail = async || -> () { panic!("a fault") };
        let router = Arc::new(Router::new().route("/", any(async || "here")).route("/fail", any(fail)));
        let mut line = Line::here(&router);
        let mut ask = async |path: &str| line.call(Request::get(path).body(Body::empty()).expect("a request")).await;
        assert!(ask("/").await.is_ok());
        assert!(ask("/fail").await.expect_err("a fault").is::<JoinError>());
        drop(router);
        assert!(ask("/").await.expect_err("nobody is there").is::<tonic::ConnectError>());
    }

    #[tokio::test]
    async fn the_work_ends_when_its_caller_has_gone() {
        let (held, dropped) = oneshot::channel::<()>();
        let held = Arc::new(std::sync::Mutex::new(Some(held)));
        let wait = async move || {
            let _held = held.lock().expect("no panic").take();
            std::future::pending::<()>().await
        };
        let router = Arc::new(Router::new().route("/", any(wait)));
        let call = Line::here(&router).call(Request::new(Body::empty()));
        assert!(tokio::time::timeout(Duration::from_millis(50), call).await.is_err());
        assert!(dropped.await.is_err());
    }
}
