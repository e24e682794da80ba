//! A client that sends REST requests as fast as it can, and ignores `Retry-After`.

use std::cell::Cell;

use axum::body::Body;
use client::{Client, Config};
use exit_code::Failure;
use futures::StreamExt;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, StatusCode};
use tokio_util::sync::CancellationToken;
use tonic::codegen::Service;

/// Requests in flight on one connection.
const PER_CONNECTION: u16 = 50;

/// What is sent. The objects are the ConfigMaps `flood-0`, `flood-1` and so on.
#[derive(Clone, Copy)]
pub enum Request {
    Get,
    List,
    Patch { objects: u32, bytes: usize },
}

pub struct Flood {
    pub config: Config,
    pub namespace: String,
    pub request: Request,
    pub concurrency: u16,
}

#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub served: u64,
    /// With 429.
    pub rejected: u64,
}

impl Flood {
    /// Blocks until `stop`.
    pub fn run(&self, stop: &CancellationToken) -> Result<Counts, Failure> {
        let (counts, sent) = (Cell::new(Counts::default()), Cell::new(0));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?;
        runtime.block_on(async {
            let clients = (0..self.concurrency.div_ceil(PER_CONNECTION)).map(|_| Client::connect(&self.config));
            let clients = clients.collect::<Result<Vec<Client>, _>>()?;
            let senders = clients.iter().cycle().take(self.concurrency.into());
            let flooding = futures::future::try_join_all(senders.map(|client| self.repeat(client, &sent, &counts)));
            stop.run_until_cancelled(flooding).await.transpose()
        })?;
        Ok(counts.get())
    }

    /// Returns only on an error.
    async fn repeat(&self, client: &Client, sent: &Cell<u32>, counts: &Cell<Counts>) -> Result<(), Failure> {
        loop {
            let status = self.send(client, sent.replace(sent.get().wrapping_add(1))).await?;
            let Counts { served, rejected } = counts.get();
            counts.set(match status {
                StatusCode::OK | StatusCode::CONFLICT => Counts { served: served + 1, rejected },
                StatusCode::TOO_MANY_REQUESTS => Counts { served, rejected: rejected + 1 },
                status => return Err(Failure::Failed(format!("a request of the flood failed with {status}"))),
            });
        }
    }

    async fn send(&self, client: &Client, number: u32) -> Result<StatusCode, Failure> {
        let (method, name, body) = match self.request {
            Request::Get => (Method::GET, "/flood-0".to_owned(), Body::empty()),
            Request::List => (Method::GET, String::new(), Body::empty()),
            Request::Patch { objects, bytes } => {
                let patch = format!(r#"{{"data":{{"data":"{number}{}"}}}}"#, "x".repeat(bytes));
                (Method::PATCH, format!("/flood-{}", number % objects), Body::from(patch))
            }
        };
        let client::Identity::Token(token) = &self.config.identity else { unreachable!("the flooder has a token") };
        let request = http::Request::builder()
            .method(method)
            .uri(format!("/api/v1/namespaces/{}/configmaps{name}", self.namespace))
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .header(CONTENT_TYPE, "application/merge-patch+json")
            .body(tonic::body::Body::new(body));
        // The gRPC connection is HTTP/2, and carries REST as well.
        let mut line = client.server().line.clone();
        std::future::poll_fn(|context| line.poll_ready(context)).await.map_err(Failure::failed)?;
        let response = line.call(request.map_err(Failure::failed)?).await.map_err(Failure::failed)?;
        let status = response.status();
        Body::new(response.into_body()).into_data_stream().count().await;
        Ok(status)
    }
}
