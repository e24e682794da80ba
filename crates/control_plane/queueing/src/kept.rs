//! The state machine for capacity that is kept for work which does not run yet. The engine uses it for quota, and the scheduler
//! for nodes, whether or not the work is queued.
//!
//! ```text
//!                        no progress within the timeout
//!  blocked --> Reserved --------------------------------> Yielded
//!     |           |  ^-------- awaited work ends -----------'
//!     |           +----- it fits -----.
//!     v           v                   v
//!  preempts -> Promised --it fits--> Granted --its Pods are bound--> in use
//!                                     ^                                |
//!                                     '--- Vacated <--- a Pod ends ----'
//! ```
//!
//! A reservation must yield, because running work may be waiting for work that it holds back. Its owner still starts in the
//! end: either its [`Timeout`] outgrows the run time of the work in its way, or its start is known and moves only once.
//! The executors of a driver in its way need no yield: see [`Awaited`].

use std::sync::Arc;
use std::time::Duration;

use api::time::{self, Instant};

use crate::awaited::{Awaited, Running};

const TIMEOUT_GROWTH: u32 = 4;
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// With a known start, the timeout is at least the remaining wait divided by this: long tasks end far apart.
const KNOWN_WAIT_DIVISOR: u32 = 16;

/// Ordered by how firmly the capacity belongs to its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The owner has quota, and its Pods are not bound yet.
    Granted,
    /// The owner's Pods have ended, and it may replace them.
    Vacated,
    /// The owner has preempted, or is a gang that is being bound. Its victims still use the capacity.
    Promised,
    /// The owner waits for other work to end. Later work may use the capacity if it ends before the expected start.
    Reserved,
    /// The reservation has stalled.
    Yielded,
}

/// The work whose executors may delay a reservation. This must not follow the start or each yield: a driver that is backfilled
/// into one delay would cause the next.
#[derive(Clone, Copy, Debug, Default)]
struct Drivers {
    /// Work that was running when the reservation began.
    below_serial: u64,
    /// Also work that ends by the first known start, or by the one that the owner's first yield has set.
    ending_by: Option<Instant>,
}

/// Kept capacity. `Room` describes it: amounts of quota, nodes, or both.
#[derive(Clone, Debug)]
pub struct Kept<Room> {
    pub room: Room,
    /// When the owner starts at the latest, if time limits or grace periods determine that.
    pub start: Option<Instant>,
    pub awaited: Arc<Awaited>,
    drivers: Drivers,
    phase: Phase,
    /// When it last made progress.
    since: Instant,
    /// It waits for the work with a lower serial number. The end of backfilled work is no progress.
    serial: u64,
    has_progressed: bool,
    has_yielded: bool,
}

impl<Room> Kept<Room> {
    fn new(phase: Phase, room: Room, now: Instant) -> Self {
        let (start, awaited, drivers) = Default::default();
        Kept { room, start, awaited, drivers, phase, since: now, serial: 0, has_progressed: false, has_yielded: false }
    }

    pub fn reserve(room: Room, next_serial: u64, now: Instant) -> Self {
        let drivers = Drivers { below_serial: next_serial, ending_by: None };
        Kept { serial: next_serial, drivers, ..Kept::new(Phase::Reserved, room, now) }
    }

    /// It is the owner's turn, but there is nothing that it can reserve.
    pub fn yielded(room: Room, now: Instant) -> Self {
        Kept::new(Phase::Yielded, room, now)
    }

    pub fn promise(room: Room, start: Option<Instant>, now: Instant) -> Self {
        Kept { start, ..Kept::new(Phase::Promised, room, now) }
    }

    pub fn vacate(room: Room, now: Instant) -> Self {
        Kept::new(Phase::Vacated, room, now)
    }

    /// Its Pods are expected on their nodes by `until`.
    #[must_use]
    pub fn grant(self, until: Instant) -> Self {
        Kept { phase: Phase::Granted, start: Some(until), ..self }
    }

    /// A grant ends when its Pods are bound or overdue.
    pub fn awaits_bind(&self, unbound: i32, now: Instant) -> bool {
        unbound > 0 && Some(now) < self.start
    }

    /// The same state for other capacity, such as the quota that goes with reserved nodes.
    pub fn with<Other>(&self, room: Other) -> Kept<Other> {
        let Kept { start, drivers, phase, since, serial, has_progressed, has_yielded, .. } = *self;
        let awaited = self.awaited.clone();
        Kept { room, start, awaited, drivers, phase, since, serial, has_progressed, has_yielded }
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn since(&self) -> Instant {
        self.since
    }

    pub fn serial(&self) -> u64 {
        self.serial
    }

    /// Whether others must respect it.
    pub fn binds(&self) -> bool {
        self.phase != Phase::Yielded || self.start.is_some()
    }

    /// Whether work may use what a reservation keeps: it ends in time, or the awaited work may be waiting for it.
    pub(crate) fn lets_pass(
        &self,
        time_limit: Option<i64>,
        id: Option<&str>,
        creator: Option<&str>,
        now: Instant,
    ) -> bool {
        let seconds = self.awaited.deadline(id, self.start).map(|end| (end - now).num_seconds());
        self.awaited.exempts(creator) || time_limit.is_some_and(|limit| Some(limit) <= seconds)
    }

    /// Whether it has made no progress for this long, or the clock has been set back.
    pub fn is_idle_for(&self, seconds: i64, now: Instant) -> bool {
        !(0..seconds).contains(&(now - self.since).num_seconds())
    }

    /// The work with this serial number has ended. It counts at the next review.
    pub fn note_end(&mut self, serial: u64) {
        self.has_progressed |= serial < self.serial;
    }

    /// Like the end of awaited work.
    pub(crate) fn note_progress(&mut self) {
        self.has_progressed = true;
    }

    /// Restarts its timer. After a yield, it also waits for the work that it has let pass.
    pub fn renew(&mut self, next_serial: u64, now: Instant) {
        (self.since, self.has_progressed) = (now, false);
        if self.phase == Phase::Yielded {
            (self.phase, self.serial) = (Phase::Reserved, next_serial);
        }
    }

    /// Sets a reservation's start, and notes the work that ends by then.
    pub fn expect_start<'a>(&mut self, start: Option<Instant>, running: impl Iterator<Item = Running<'a>>) {
        (self.start, self.drivers.ending_by) = (start, self.drivers.ending_by.or(start));
        let mut awaited = Awaited { end: start, ..Awaited::default() };
        for work in running.take_while(|_| start.is_some()).filter(|it| Some(it.end) <= start) {
            awaited.workloads.extend(work.workload.cloned());
            let may_delay = work.serial < self.drivers.below_serial || Some(work.end) <= self.drivers.ending_by;
            awaited.accounts.extend(work.account.filter(|_| may_delay).cloned());
        }
        self.awaited = Arc::new(awaited);
    }

    /// Applies the stall rule to a reservation whose `start` is current. Returns when it yields, unless it has.
    ///
    /// With a known start it yields only to work that ends by `latest`. The owner's first yield sets that to twice its
    /// remaining wait.
    pub fn review(
        &mut self,
        timeout: Duration,
        latest: &mut Option<Instant>,
        next_serial: u64,
        now: Instant,
    ) -> Option<Instant> {
        if self.has_progressed || self.since > now {
            self.renew(next_serial, now);
        }
        if self.phase == Phase::Reserved {
            let wait = self.start.and_then(|start| (start - self.since).to_std().ok()).unwrap_or_default();
            let least = wait / KNOWN_WAIT_DIVISOR * if self.has_yielded { TIMEOUT_GROWTH } else { 1 };
            let due = self.since + timeout.max(least).min(TIMEOUT_MAX);
            if now < due {
                return Some(due);
            }
            (self.phase, self.serial, self.has_yielded) = (Phase::Yielded, next_serial, true);
        }
        if let Some(start) = self.start {
            let doubled = time::later(start, (start - now).num_seconds().max(0));
            self.start = Some(start.max(*latest.get_or_insert(doubled)));
            self.drivers.ending_by = *latest;
        }
        None
    }
}

/// How long the reservations of one owner hold without progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timeout {
    grown: Duration,
    has_grown: bool,
}

impl Timeout {
    pub fn at_least(self, initial: Duration) -> Duration {
        self.grown.max(initial)
    }

    /// A yield after `expired` has cost the owner its turn.
    pub fn grow(&mut self, expired: Duration) {
        *self = Timeout { grown: self.grown.max(expired.min(TIMEOUT_MAX) * TIMEOUT_GROWTH), has_grown: true };
    }

    /// The reserving workload has started. The timeout shrinks if it was long enough for that.
    pub(crate) fn relax(&mut self) {
        if !std::mem::take(&mut self.has_grown) {
            self.grown /= TIMEOUT_GROWTH;
        }
    }
}
