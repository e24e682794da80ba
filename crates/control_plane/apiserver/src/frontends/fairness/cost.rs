//! How many seats a request takes.
//!
//! Its URL does not tell: a list may have 5 objects or 50,000, and a small patch may change a large object. So the CPU time of
//! each request is measured, and the caller's next request takes seats in proportion.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use threads::cpu_time;

/// The CPU time that one seat stands for.
const SEAT: Duration = Duration::from_micros(500);
/// From this width on, a request runs outside the runtime's worker threads, where it would delay other requests and Raft.
/// A new caller starts with it.
pub(super) const EXPENSIVE: usize = 4;
/// Limits how long one very expensive request slows its caller down.
const WIDTH_MAX: usize = 256;

/// The width follows a rise at once and a fall gradually, so that cheap requests in between do not hide expensive ones.
fn next_width(width: usize, spent: Duration) -> usize {
    let measured = usize::try_from(spent.as_micros() / SEAT.as_micros()).unwrap_or(WIDTH_MAX);
    measured.max(width * 3 / 4).clamp(1, WIDTH_MAX)
}

/// Updates the width when the request ends, also if its client has left.
struct Meter<'a> {
    width: &'a AtomicUsize,
    spent: Duration,
}

impl Drop for Meter<'_> {
    fn drop(&mut self) {
        self.width.store(next_width(self.width.load(Ordering::Relaxed), self.spent), Ordering::Relaxed);
    }
}

/// Runs a request, and updates its caller's `width`.
pub(super) async fn metered<T>(width: &AtomicUsize, request: impl Future<Output = T>) -> T {
    let (mut request, mut meter) = (pin!(request), Meter { width, spent: Duration::ZERO });
    let meter = &mut meter;
    poll_fn(|context| {
        let mut poll = || {
            let before = cpu_time();
            let polled = request.as_mut().poll(context);
            meter.spent += cpu_time().saturating_sub(before);
            polled
        };
        // Read at each poll, so that the first expensive request of a burst already moves the others.
        let leaves_worker = width.load(Ordering::Relaxed) >= EXPENSIVE;
        if leaves_worker { threads::in_place(poll) } else { poll() }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_width_rises_at_once_and_falls_gradually() {
        assert_eq!(next_width(1, SEAT * 20), 20);
        assert_eq!(next_width(1, Duration::MAX), WIDTH_MAX);
        let falling = std::iter::successors(Some(8), |width| Some(next_width(*width, Duration::ZERO)));
        assert_eq!(falling.take(7).collect::<Vec<_>>(), [8, 6, 4, 3, 2, 1, 1]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn computing_is_charged_and_waiting_is_not() {
        let width = AtomicUsize::new(1);
        metered(&width, tokio::time::sleep(SEAT * 200)).await;
        assert!(width.load(Ordering::Relaxed) < 100);
        let computing = async {
            let until = cpu_time() + SEAT * 100;
            while cpu_time() < until {}
        };
        metered(&width, computing).await;
        assert!(width.load(Ordering::Relaxed) >= 100);
    }
}
