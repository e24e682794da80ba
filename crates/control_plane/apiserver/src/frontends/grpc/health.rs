//! `grpc.health.v1.Health`: SERVING exactly when `/readyz` passes.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::watch::stopping;
use crate::registry::Registry;
use crate::services::health::is_ready;

/// How often a watch checks again.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Service {
    registry: Arc<Registry>,
    services: Arc<[String]>,
    /// The last result and its time. Anybody may open many watches, so they share the work.
    last: Arc<Mutex<Option<(Instant, ServingStatus)>>>,
}

impl Service {
    pub(super) fn new(registry: Arc<Registry>, services: Vec<String>) -> Self {
        Service { registry, services: services.into(), last: Arc::default() }
    }

    /// The empty name means the whole server. All services have the same status.
    fn knows(&self, request: &HealthCheckRequest) -> bool {
        request.service.is_empty() || self.services.contains(&request.service)
    }

    async fn status(&self) -> ServingStatus {
        if is_ready(&self.registry).await { ServingStatus::Serving } else { ServingStatus::NotServing }
    }

    /// Waits until the status is not `sent`.
    async fn change(&self, sent: Option<ServingStatus>) -> ServingStatus {
        loop {
            let mut last = self.last.lock().await;
            let status = match *last {
                Some((at, status)) if at.elapsed() < INTERVAL => status,
                _ => {
                    let status = self.status().await;
                    *last = Some((Instant::now(), status));
                    status
                }
            };
            drop(last);
            if Some(status) != sent {
                return status;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

#[tonic::async_trait]
impl Health for Service {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        if !self.knows(request.get_ref()) {
            return Err(Status::not_found("unknown service; use an empty name to check the whole server"));
        }
        Ok(Response::new(response(self.status().await)))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let statuses = if self.knows(request.get_ref()) {
            let changes = futures::stream::unfold((self.clone(), None), |(service, sent)| async move {
                let status = service.change(sent).await;
                Some((status, (service, Some(status))))
            });
            changes.boxed()
        } else {
            futures::stream::iter([ServingStatus::ServiceUnknown]).chain(futures::stream::pending()).boxed()
        };
        let statuses = statuses.take_until(self.registry.caches.draining.clone().cancelled_owned());
        let end = futures::stream::iter([Ok(response(ServingStatus::NotServing)), Err(stopping())]);
        Ok(Response::new(statuses.map(|status| Ok(response(status))).chain(end).boxed()))
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}
