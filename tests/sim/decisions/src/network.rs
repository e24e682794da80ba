//! The connection of one component to the API server, with seeded delays and faults.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use transport::Line;
use transport::line::Here;

/// The share of writes whose response a lossy connection drops.
const LOSS_RATE: f64 = 0.3;

/// The calls that a fault can single out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Traffic {
    JobWatch,
    PodWatch,
    ResourceQuotaWatch,
    Writes,
}

impl Traffic {
    fn of(path: &str) -> Option<Traffic> {
        match path.strip_prefix("/raftsman.v1.")? {
            "JobService/Watch" => Some(Traffic::JobWatch),
            "PodService/Watch" => Some(Traffic::PodWatch),
            "ResourceQuotaService/Watch" => Some(Traffic::ResourceQuotaWatch),
            method => method.ends_with("/Commit").then_some(Traffic::Writes),
        }
    }
}

#[derive(Clone, Copy, Default)]
pub struct Conditions {
    /// New calls fail, and open streams deliver nothing.
    pub is_cut: bool,
    /// Writes are carried out, but some of their responses are lost.
    pub loses_responses: bool,
    /// The longest delay of this traffic, in place of the usual latency.
    pub slow: Option<(Traffic, Duration)>,
}

/// Clones are the same connection.
#[derive(Clone)]
pub struct Connection {
    server: Here,
    /// The longest usual delay of a message.
    latency: Duration,
    conditions: watch::Sender<Conditions>,
    rng: Arc<Mutex<StdRng>>,
}

impl Connection {
    pub fn new(server: Here, latency: Duration, seed: u64) -> Connection {
        let rng = Arc::new(Mutex::new(StdRng::seed_from_u64(seed)));
        Connection { server, latency, conditions: watch::Sender::default(), rng }
    }

    pub fn change(&self, change: impl FnOnce(&mut Conditions)) {
        self.conditions.send_modify(change);
    }

    pub fn config(&self) -> client::Config {
        let connection = self.clone();
        let line = Line::Here(Arc::new(move |request| {
            let is_open = !connection.conditions.borrow().is_cut;
            is_open.then(|| Box::pin(connection.clone().call(request)) as _)
        }));
        // The line replaces the network, so nothing connects to this URL.
        client::Config { servers: vec!["http://127.0.0.1:1".to_owned()], line: Some(line), ..Default::default() }
    }

    fn delay(&self, traffic: Option<Traffic>) -> Duration {
        let slow = self.conditions.borrow().slow.filter(|(slow, _)| Some(*slow) == traffic);
        let longest = slow.map_or(self.latency, |(_, delay)| delay);
        longest.mul_f64(self.rng.lock().random())
    }

    async fn call(self, request: Request<Body>) -> Response<Body> {
        let traffic = Traffic::of(request.uri().path());
        let is_watch = request.uri().path().ends_with("/Watch");
        sleep(self.delay(traffic)).await;
        let response = (self.server)(request).expect("the API server runs until the end").await;
        if is_watch {
            return response.map(|body| self.delay_frames(body, traffic));
        }
        sleep(self.delay(traffic)).await;
        let conditions = *self.conditions.borrow();
        let may_be_lost = conditions.loses_responses && traffic == Some(Traffic::Writes);
        if conditions.is_cut || (may_be_lost && self.rng.lock().random_bool(LOSS_RATE)) {
            return Status::unavailable("the response was lost").into_http();
        }
        response
    }

    /// Delays each frame from the time at which it was sent, and keeps their order.
    fn delay_frames(self, mut body: Body, traffic: Option<Traffic>) -> Body {
        let (sender, receiver) = mpsc::unbounded_channel();
        let conditions = self.conditions.subscribe();
        let reader = AbortOnDropHandle::new(threads::spawn(async move {
            while let Some(frame) = body.frame().await
                && sender.send((Instant::now() + self.delay(traffic), frame)).is_ok()
            {}
            // The conditions must outlive the frames that are still queued.
            self
        }));
        let frames = futures::stream::unfold((receiver, conditions, reader), async |mut state| {
            let (receiver, conditions, _) = &mut state;
            let (due, frame) = receiver.recv().await?;
            sleep_until(due).await;
            conditions.wait_for(|conditions| !conditions.is_cut).await.ok()?;
            Some((frame, state))
        });
        Body::new(StreamBody::new(frames))
    }
}
