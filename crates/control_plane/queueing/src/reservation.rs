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

use crate::amount::Name;

/// A workload reserves against later ones in its own queue once it has waited this long.
pub(crate) const RESERVE_AFTER_SECONDS: i64 = 60;
pub(crate) const QUEUE_TIMEOUT_SECONDS: i64 = 60;
/// Shorter, because a reservation in a cohort begins at once.
pub(crate) const COHORT_TIMEOUT_SECONDS: i64 = 10;
const DOUBLINGS_MAX: u32 = 20;

/// How long the reservations of one queue hold without progress. It belongs to the queue, also in a cohort: otherwise the
/// small workloads of other queues would keep shortening it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timeout {
    doublings: u32,
    /// It has doubled for the queue's present first workload.
    has_doubled: bool,
}

impl Timeout {
    pub fn seconds(self, first: i64) -> i64 {
        first << self.doublings
    }

    pub fn double(&mut self) {
        *self = Timeout { doublings: (self.doublings + 1).min(DOUBLINGS_MAX), has_doubled: true };
    }

    /// The reserving workload was admitted.
    pub fn relax(&mut self) {
        *self = Timeout { doublings: self.doublings.saturating_sub(u32::from(!self.has_doubled)), has_doubled: false };
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Reservation(Option<Active>);

#[derive(Clone, Debug)]
struct Active {
    /// Workloads with a lower serial number were admitted before the reservation was armed or yielded.
    serial: u64,
    progress_at: Instant,
    has_progressed: bool,
    has_yielded: bool,
    /// The queue that has yielded, until a workload passes.
    yielding: Option<Name>,
}

impl Reservation {
    /// The first workload of `queue` is blocked. Returns until when it binds others; `None` if it has yielded.
    pub fn binds(&mut self, queue: &Name, now: Instant, next_serial: u64, timeout_seconds: i64) -> Option<Instant> {
        self.0.take_if(|active| active.has_yielded && active.has_progressed);
        let active = self.0.get_or_insert(Active {
            serial: next_serial,
            progress_at: now,
            has_progressed: false,
            has_yielded: false,
            yielding: None,
        });
        if std::mem::take(&mut active.has_progressed) {
            active.progress_at = now;
        }
        let until = time::later(active.progress_at, timeout_seconds);
        if !active.has_yielded && now >= until {
            (active.has_yielded, active.serial, active.yielding) = (true, next_serial, Some(queue.clone()));
        }
        (!active.has_yielded).then_some(until)
    }

    /// The workload with this serial number has returned quota.
    pub fn note_release(&mut self, serial: u64) {
        if let Some(active) = &mut self.0 {
            active.has_progressed |= serial < active.serial;
        }
    }

    /// Another workload was admitted. If it is the first to pass during a yield, returns the queue whose timeout must double.
    pub fn note_admission(&mut self) -> Option<Name> {
        self.0.as_mut()?.yielding.take()
    }

    /// The workload was admitted, or no longer reserves. Returns whether it had reserved.
    pub fn end(&mut self) -> bool {
        self.0.take().is_some()
    }
}
