//! Priority levels. Each has its own seats, so that a flood in one does not make another wait.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use api::status::StatusError;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::account::Account;
use super::seats::{Claim, Seats, Size};
use crate::frontends::intake::throttled;

/// How long a request may wait for a seat.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Seconds.
const BUCKETS: [f64; 9] = [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 5.0, 10.0];

/// Why a request gets 429.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reason {
    QueueFull,
    TimeOut,
    Watches,
    Sessions,
    Logs,
    BodyBytes,
    ResponseBytes,
    Events,
}

/// The values of the label `reason`, in the order of [`Reason`]. The first two are Kubernetes'.
const REASONS: [&str; 8] =
    ["queue-full", "time-out", "watches", "sessions", "logs", "body-bytes", "response-bytes", "events"];

type ByLevel = [(&'static str, &'static str); 1];

/// The metrics of all levels, under the names of Kubernetes' API Priority and Fairness.
pub(super) struct Metrics {
    limit: Family<ByLevel, Gauge>,
    taken: Family<ByLevel, Gauge>,
    waiting: Family<ByLevel, Gauge>,
    dispatched: Family<ByLevel, Counter>,
    waited: Family<ByLevel, Histogram, fn() -> Histogram>,
    rejected: Family<[(&'static str, &'static str); 2], Counter>,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics {
            limit: Family::default(),
            taken: Family::default(),
            waiting: Family::default(),
            dispatched: Family::default(),
            waited: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            rejected: Family::default(),
        };
        let help = "Number of seats of each priority level";
        registry.register("apiserver_flowcontrol_nominal_limit_seats", help, metrics.limit.clone());
        let help = "Number of seats that running requests hold";
        registry.register("apiserver_flowcontrol_current_executing_seats", help, metrics.taken.clone());
        let help = "Number of requests that wait for a seat";
        registry.register("apiserver_flowcontrol_current_inqueue_requests", help, metrics.waiting.clone());
        let help = "Requests that got a seat";
        registry.register("apiserver_flowcontrol_dispatched_requests", help, metrics.dispatched.clone());
        let help = "Time that requests waited for a seat";
        registry.register("apiserver_flowcontrol_request_wait_duration_seconds", help, metrics.waited.clone());
        let help = "Requests rejected with 429 by a per-caller limit, by reason";
        registry.register("apiserver_flowcontrol_rejected_requests", help, metrics.rejected.clone());
        metrics
    }
}

pub(super) struct Level {
    seats: Seats,
    dispatched: Counter,
    waited: Histogram,
    rejected: [Counter; REASONS.len()],
}

impl Level {
    /// One caller gets at most half of the seats, and may have `queue` requests waiting.
    pub fn new(name: &'static str, seats: usize, queue: usize, metrics: &Metrics) -> Level {
        let level = [("priority_level", name)];
        metrics.limit.get_or_create(&level).set(seats as i64);
        let (taken, waiting) = (metrics.taken.get_or_create_owned(&level), metrics.waiting.get_or_create_owned(&level));
        Level {
            seats: Seats::new(Size { seats, share: seats / 2, queue }, taken, waiting),
            dispatched: metrics.dispatched.get_or_create_owned(&level),
            waited: metrics.waited.get_or_create_owned(&level),
            rejected: REASONS.map(|reason| metrics.rejected.get_or_create_owned(&[level[0], ("reason", reason)])),
        }
    }

    /// Waits for the caller's turn, and runs `meanwhile` if that takes time.
    ///
    /// # Errors
    /// 429 if the caller's queue is full, or its turn does not come in time.
    pub async fn seat(
        &self,
        account: &Account,
        meanwhile: impl Future<Output = Infallible>,
    ) -> Result<Claim<'_>, StatusError> {
        let reject = |reason| self.reject(reason, "Too many requests, please try again later.".to_owned());
        let mut claim = self.seats.claim(&account.key, &account.width).ok_or_else(|| reject(Reason::QueueFull))?;
        let mut waited = Duration::ZERO;
        if !claim.is_granted() {
            let since = Instant::now();
            tokio::select! {
                biased;
                () = claim.granted() => waited = since.elapsed(),
                _ = tokio::time::timeout(WAIT_MAX, meanwhile) => return Err(reject(Reason::TimeOut)),
            }
        }
        self.dispatched.inc();
        self.waited.observe(waited.as_secs_f64());
        Ok(claim)
    }

    pub fn reject(&self, reason: Reason, message: String) -> StatusError {
        self.rejected(reason).inc();
        throttled(message)
    }

    pub fn rejected(&self, reason: Reason) -> &Counter {
        &self.rejected[reason as usize]
    }
}
