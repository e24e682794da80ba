//! Decides whether a blocked workload's reservation binds others.
//!
//! ```text
//!  idle --blocked--> armed --no earlier workload ends within the timeout--> yielded
//!    ^                 |  ^                                                    |
//!    +---admitted------+  +-----------an earlier workload ends-----------------+
//! ```
//!
//! It must yield because a running workload may be waiting for one that the reservation holds back. The timeout doubles each
//! time that a yield lets a workload pass, so it eventually exceeds the run time of the workloads in the way.

use api::time::{self, Instant};

/// A workload reserves against later ones in its own queue once it has waited this long.
pub(crate) const RESERVE_AFTER_SECONDS: i64 = 60;
pub(crate) const QUEUE_TIMEOUT_SECONDS: i64 = 60;
/// Shorter, because a reservation in a cohort begins at once.
pub(crate) const COHORT_TIMEOUT_SECONDS: i64 = 10;
const DOUBLINGS_MAX: u32 = 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Reservation {
    active: Option<Active>,
    doublings: u32,
}

#[derive(Clone, Debug)]
struct Active {
    /// Workloads with a lower serial number were admitted before the reservation was armed or yielded.
    serial: u64,
    progress_at: Instant,
    has_progressed: bool,
    has_yielded: bool,
    /// A workload was admitted during the present yield.
    was_passed: bool,
    has_doubled: bool,
}

impl Reservation {
    /// The workload is blocked. Returns until when it binds others; `None` if it has yielded.
    pub fn binds(&mut self, now: Instant, next_serial: u64, timeout_seconds: i64) -> Option<Instant> {
        let armed = |has_doubled| Active {
            serial: next_serial,
            progress_at: now,
            has_progressed: false,
            has_yielded: false,
            was_passed: false,
            has_doubled,
        };
        let active = self.active.get_or_insert_with(|| armed(false));
        if std::mem::take(&mut active.has_progressed) {
            active.progress_at = now;
            if active.has_yielded {
                self.doublings = (self.doublings + u32::from(active.was_passed)).min(DOUBLINGS_MAX);
                *active = armed(active.has_doubled || active.was_passed);
            }
        }
        let until = time::later(active.progress_at, timeout_seconds << self.doublings);
        if !active.has_yielded && now >= until {
            (active.has_yielded, active.serial) = (true, next_serial);
        }
        (!active.has_yielded).then_some(until)
    }

    /// The workload with this serial number has returned quota.
    pub fn note_release(&mut self, serial: u64) {
        if let Some(active) = &mut self.active {
            active.has_progressed |= serial < active.serial;
        }
    }

    /// Another workload was admitted.
    pub fn note_admission(&mut self) {
        if let Some(active) = &mut self.active {
            active.was_passed |= active.has_yielded;
        }
    }

    /// The workload was admitted, or no longer reserves.
    pub fn end(&mut self) {
        if self.active.take().is_some_and(|active| !active.has_doubled) {
            self.doublings = self.doublings.saturating_sub(1);
        }
    }
}
