//! Idle connections. Each takes one of a limited number of places, and keep-alive pings alone must not hold it for ever.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::Response;
use http_body::Body as _;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A connection without an open request is closed after this.
const IDLE: Duration = Duration::from_secs(90);

/// Tells when a connection has been without requests for too long.
pub struct Activity {
    /// When the last request ended. Each open request has a reference.
    last: Arc<Mutex<Instant>>,
    limit: Duration,
}

struct Open(Arc<Mutex<Instant>>);

impl Drop for Open {
    fn drop(&mut self) {
        *self.0.lock() = Instant::now();
    }
}

impl Default for Activity {
    fn default() -> Activity {
        Activity { last: Arc::new(Mutex::new(Instant::now())), limit: IDLE }
    }
}

impl Activity {
    /// Counts the connection as active until the body of the response has ended.
    pub async fn during(&self, handler: impl Future<Output = Response<Body>>) -> Response<Body> {
        let open = Open(self.last.clone());
        let response = handler.await;
        if response.body().is_end_stream() {
            return response;
        }
        response.map(|body| {
            Body::new(body.map_err(move |error| {
                let _until_the_end = &open;
                error
            }))
        })
    }

    /// Returns when the connection is idle.
    pub async fn idle(&self) {
        loop {
            let is_active = Arc::strong_count(&self.last) > 1;
            let since = if is_active { Duration::ZERO } else { self.last.lock().elapsed() };
            match self.limit.checked_sub(since) {
                Some(left) => tokio::time::sleep(left).await,
                None => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_is_idle_only_after_its_last_response_has_ended() {
        let activity = Activity { limit: Duration::from_millis(10), ..Activity::default() };
        let response = activity.during(async { Response::new(Body::from("unread")) }).await;
        assert!(tokio::time::timeout(Duration::from_millis(100), activity.idle()).await.is_err());
        drop(response);
        tokio::time::timeout(Duration::from_secs(60), activity.idle()).await.expect("idle");
    }
}
