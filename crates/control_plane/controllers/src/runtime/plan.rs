//! What a controller decided: the driver carries it out and has nothing left to decide.

use std::time::Duration;

use chrono::{DateTime, Utc};
pub use client::{EventDraft, Precondition, Write};

/// What to do about one key, in one atomic group, and when to look again.
///
/// If a Plan writes anything, it writes the key's own object (the Job, the CronJob) too, under the resourceVersion that it saw.
/// So when nobody knows whether a Plan was committed, a second one can't do the same things twice: it conflicts. A Plan has at
/// most [`client::commit::GROUP_OPS_ETCD`] writes and preconditions, unless its controller knows that more are taken. One that has
/// more to do plans the first of it, and asks to look again at once.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub writes: Vec<Write>,
    /// Conditions on objects that the Plan doesn't write.
    pub preconditions: Vec<Precondition>,
    /// The group is made ready now, and committed at this time, which is a few seconds ahead.
    pub not_before: Option<DateTime<Utc>>,
    /// The writes only inform users, so the driver may drop them under load and reconcile the key again later.
    pub deferrable: bool,
    /// Told when, and only when, the group has been committed.
    pub events: Vec<EventDraft>,
    /// Look again after this time even if nothing changes; zero: as soon as the informers know what was committed.
    pub requeue_after: Option<Duration>,
    /// One line on why it acts or waits, for logs and tests.
    pub why: String,
}

impl Plan {
    /// A Plan that does nothing.
    pub fn nothing(why: impl Into<String>) -> Plan {
        Plan { why: why.into(), ..Default::default() }
    }

    /// Looks again after `delay` at the latest.
    pub fn look_again(&mut self, delay: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(delay, |earlier| earlier.min(delay)));
    }
}
