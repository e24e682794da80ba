//! The loop of every background task that brings the store to a desired state.
//!
//! ```ignore
//! let mut reconciler = Reconciler::new("update the widgets", RETRY).on_change(cache.subscribe());
//! loop {
//!     reconciler.pass(update_widgets(registry)).await;
//! }
//! ```
//!
//! Every API server runs these tasks without a leader, so a pass must be idempotent and its writes conditional.

use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use futures::stream::{BoxStream, SelectAll};
use futures::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::WatchStream;
use tracing::Instrument;

/// The minimum time between two passes that changes have caused.
const PACE: Duration = Duration::from_millis(50);
/// The time between two warnings about the same error.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Decides when the next pass is due, and reports failures.
pub struct Reconciler {
    /// Completes "cannot ...".
    action: &'static str,
    retry: Duration,
    changes: SelectAll<BoxStream<'static, ()>>,
    resync: Option<Duration>,
    is_quiet: bool,
    /// The last warning since a pass succeeded.
    warned: Option<(String, Instant)>,
}

impl Reconciler {
    /// A failed pass is due again after `retry`.
    pub fn new(action: &'static str, retry: Duration) -> Self {
        Reconciler { action, retry, changes: SelectAll::new(), resync: None, is_quiet: false, warned: None }
    }

    /// A pass is due `interval` after the previous one, whatever its outcome.
    pub fn periodic(action: &'static str, interval: Duration) -> Self {
        Reconciler::new(action, interval).resync(interval)
    }

    /// A pass is due when `changes` signals, also if that was during the previous pass.
    pub fn on_change<T: Clone + Send + Sync + 'static>(mut self, changes: watch::Receiver<T>) -> Self {
        self.changes.push(WatchStream::from_changes(changes).map(drop).boxed());
        self
    }

    /// A pass is due after `interval` without a change.
    pub fn resync(self, interval: Duration) -> Self {
        Reconciler { resync: Some(interval), ..self }
    }

    /// Logs failures at debug level, for tasks that are expected to fail while the store has no quorum.
    pub fn quiet(self) -> Self {
        Reconciler { is_quiet: true, ..self }
    }

    /// Runs `pass`, and returns when the next one is due. Returns whether it succeeded.
    pub fn pass<T, E: Display>(&mut self, pass: impl Future<Output = Result<T, E>>) -> impl Future<Output = bool> {
        let pass = Box::pin(pass);
        async {
            let has_succeeded = self.run(pass).await.is_some();
            if has_succeeded {
                self.next_due().await;
            }
            has_succeeded
        }
    }

    /// Runs `pass` and returns its value at once. If it fails, returns `None` when the retry is due.
    pub fn attempt<T, E: Display>(
        &mut self,
        pass: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Option<T>> {
        self.run(Box::pin(pass))
    }

    /// `pass` is boxed, because each async function that takes a future doubles its size, and the stack would overflow.
    async fn run<T, E: Display>(&mut self, pass: Pin<Box<impl Future<Output = Result<T, E>>>>) -> Option<T> {
        // This pass sees the changes so far. Without `unconstrained`, an exhausted task budget would hide some.
        while let Some(Some(())) = tokio::task::coop::unconstrained(self.changes.next()).now_or_never() {}
        let span = tracing::debug_span!("reconcile", action = self.action);
        match pass.instrument(span).await.map_err(|error| error.to_string()) {
            Ok(value) => {
                self.warned = None;
                return Some(value);
            }
            Err(error) => self.report(error),
        }
        sleep(self.retry).await;
        None
    }

    /// Repeats `pass` until it succeeds.
    pub async fn until_done<T, E: Display, F: Future<Output = Result<T, E>>>(mut self, pass: impl Fn() -> F) -> T {
        loop {
            if let Some(value) = self.attempt(pass()).await {
                return value;
            }
        }
    }

    /// Returns when the next pass is due after one that succeeded.
    pub async fn next_due(&mut self) {
        let (earliest, resync) = (Instant::now() + PACE, self.resync.unwrap_or(Duration::MAX));
        tokio::select! {
            Some(()) = self.changes.next() => sleep_until(earliest).await,
            () = sleep(resync) => {}
        }
    }

    fn report(&mut self, error: String) {
        let is_repeated =
            self.warned.as_ref().is_some_and(|(last, at)| *last == error && at.elapsed() < WARNING_INTERVAL);
        if self.is_quiet || is_repeated {
            tracing::debug!(%error, "cannot {}; retrying", self.action);
        } else {
            tracing::warn!(%error, "cannot {}; retrying", self.action);
            self.warned = Some((error, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    const NEVER: Duration = Duration::from_secs(3600);

    fn succeed() -> impl Future<Output = Result<(), &'static str>> {
        ready(Ok(()))
    }

    #[tokio::test]
    async fn a_change_during_a_pass_causes_another_pass() {
        let changes = watch::Sender::new(0);
        let mut reconciler = Reconciler::new("test", NEVER).on_change(changes.subscribe());
        let pass = reconciler.pass(async {
            changes.send_replace(1);
            succeed().await
        });
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), pass).await, Ok(true));
    }

    #[tokio::test]
    async fn changes_before_a_pass_and_closed_sources_cause_no_further_pass() {
        let (first, second) = (watch::Sender::new(0), watch::Sender::new(0));
        let mut reconciler = Reconciler::new("test", NEVER).on_change(first.subscribe()).on_change(second.subscribe());
        first.send_replace(1);
        second.send_replace(1);
        drop(second);
        // Timers fire in order, so a busy machine cannot change this outcome.
        assert!(tokio::time::timeout(PACE * 4, reconciler.pass(succeed())).await.is_err());
    }

    #[tokio::test]
    async fn a_failed_pass_is_retried_without_a_change() {
        let passes = Cell::new(0);
        let pass = || {
            passes.set(passes.get() + 1);
            ready(if passes.get() < 3 { Err("no quorum") } else { Ok(passes.get()) })
        };
        assert_eq!(Reconciler::new("test", Duration::ZERO).until_done(pass).await, 3);
        assert!(!Reconciler::new("test", Duration::ZERO).pass(ready(Err::<(), _>("no quorum"))).await);
    }
}
