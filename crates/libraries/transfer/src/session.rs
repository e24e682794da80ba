//! What uploads and downloads share: the connection, the bound on calls in flight, retries and progress.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::Client;
use client::files::{Files, is_temporary};
use pacing::Backoff;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::error::Error;
use crate::last_cause::LastCause;

/// The chunks that one transfer works on at once.
pub(crate) const PARALLEL: usize = 4;
/// The chunks in flight for all clones of a [`Transfer`].
const IN_FLIGHT_MAX: usize = 8;
pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// A transfer fails at once when it has been this often around the servers, and has found only full disks.
const FULL_ROUNDS: usize = 2;

pub type OnProgress = Arc<dyn Fn(Progress) + Send + Sync>;

/// Counts the uncompressed bytes that one transfer has to move. `total` grows if chunks must be sent again.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    pub done: u64,
    pub total: u64,
    /// Why the transfer is failing, while it tries again.
    pub retrying: Option<String>,
}

/// Clones share one connection, which is not the client's.
#[derive(Clone)]
pub struct Transfer {
    pub(crate) client: Client,
    pub(crate) files: Files,
    pub(crate) in_flight: Arc<Semaphore>,
    pub(crate) stall_timeout: Duration,
    on_progress: OnProgress,
}

impl Transfer {
    /// A call is repeated, with failover, until it has kept failing for `stall_timeout`. A slow call is not a stall.
    pub fn new(client: &Client, stall_timeout: Duration) -> Transfer {
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        Transfer {
            client: client.clone(),
            files: client.files(),
            in_flight,
            stall_timeout,
            on_progress: Arc::new(|_| {}),
        }
    }

    pub fn with_progress(&self, on_progress: OnProgress) -> Transfer {
        Transfer { on_progress, ..self.clone() }
    }

    pub(crate) fn start(&self) -> Session {
        Session {
            transfer: self.clone(),
            done: AtomicU64::new(0),
            total: AtomicU64::new(0),
            is_retrying: AtomicBool::new(false),
            last_cause: Mutex::default(),
        }
    }
}

/// One upload or download.
pub(crate) struct Session {
    pub transfer: Transfer,
    done: AtomicU64,
    total: AtomicU64,
    is_retrying: AtomicBool,
    last_cause: Mutex<LastCause>,
}

impl Session {
    pub fn done(&self) -> u64 {
        self.done.load(Relaxed)
    }

    pub fn set_remaining(&self, bytes: u64) {
        self.total.store(self.done() + bytes, Relaxed);
        self.report();
    }

    pub fn advance(&self, bytes: u64) {
        self.done.fetch_add(bytes, Relaxed);
        self.is_retrying.store(false, Relaxed);
        self.report();
    }

    /// The cause is shown until the transfer advances.
    pub fn note_failure(&self, error: &client::Error) {
        tracing::debug!(%error, "retrying a file transfer");
        self.last_cause().note(error, Instant::now());
        self.is_retrying.store(true, Relaxed);
        self.report();
    }

    pub fn stalled(&self) -> Error {
        Error::Stalled { timeout: self.transfer.stall_timeout, cause: self.last_cause().text() }
    }

    fn last_cause(&self) -> MutexGuard<'_, LastCause> {
        self.last_cause.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report(&self) {
        let retrying = self.is_retrying.load(Relaxed).then(|| self.last_cause().text());
        (self.transfer.on_progress)(Progress { done: self.done(), total: self.total.load(Relaxed), retrying });
    }

    pub async fn retry<T, E: Into<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, Error> {
        let (timeout, mut backoff) = (self.transfer.stall_timeout, BACKOFF);
        let mut failing: Option<(Instant, u64)> = None;
        let mut full_disks = 0;
        loop {
            let error = match call().await.map_err(Into::into) {
                Err(Error::Api(error)) if is_temporary(&error) && !timeout.is_zero() => error,
                result => return result,
            };
            full_disks = if error.has_cause(api::files::FULL) { full_disks + 1 } else { 0 };
            if full_disks > FULL_ROUNDS * self.transfer.client.each_server().len() {
                return Err(error.into());
            }
            self.note_failure(&error);
            // Another chunk that gets through restarts the clock.
            failing = failing.filter(|(_, done)| *done == self.done());
            if failing.get_or_insert((Instant::now(), self.done())).0.elapsed() >= timeout {
                return Err(self.stalled());
            }
            tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
        }
    }
}

/// Runs disk or CPU work off the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match threads::blocking(work).await {
        Ok(value) => value,
        Err(error) => unwind(error).await,
    }
}

/// Passes on a task's panic. Otherwise the runtime is shutting down, and will drop the caller too.
pub(crate) async fn unwind<T>(error: tokio::task::JoinError) -> T {
    if error.is_panic() {
        std::panic::resume_unwind(error.into_panic());
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use proto::meta_v1::Status;

    use super::*;

    /// The result and the number of calls, if the first `failures` calls return this HTTP status.
    async fn outcome(code: i32, failures: u64, stall_timeout: Duration) -> (Result<(), Error>, u64) {
        let config = client::Config { servers: vec!["http://never-called.invalid".into()], ..Default::default() };
        let (session, calls) =
            (Transfer::new(&Client::connect(&config).unwrap(), stall_timeout).start(), AtomicU64::new(0));
        let error = || client::Error::Api { status: Box::new(Status { code, ..Status::default() }) };
        let result =
            session.retry(|| async { if calls.fetch_add(1, Relaxed) < failures { Err(error()) } else { Ok(()) } });
        (result.await, calls.load(Relaxed))
    }

    #[tokio::test]
    async fn only_temporary_errors_are_retried_and_only_until_the_timeout() {
        assert!(matches!(outcome(503, 2, Duration::MAX).await, (Ok(()), 3)));
        assert!(matches!(outcome(429, 1, Duration::MAX).await, (Ok(()), 2)));
        assert!(matches!(outcome(403, 1, Duration::MAX).await, (Err(Error::Api(_)), 1)));
        assert!(matches!(outcome(503, u64::MAX, Duration::from_millis(10)).await, (Err(Error::Stalled { .. }), _)));
    }
}
