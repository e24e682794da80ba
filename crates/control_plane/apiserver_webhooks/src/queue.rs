//! The backlog of one receiver: what to send next, when to retry, and what to give up. Pure.
//!
//! Each event has its own back-off, so one that always fails delays no other. Retries may use only half of the concurrent
//! requests, and slow down while every attempt fails, so they neither starve new events nor flood a receiver that is down.
//! The namespace with the most events is served last and loses events first, so its flood does not silence other tenants.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::time::{self, Instant};
use chrono::TimeDelta;
use pacing::Backoff;
use serde::{Deserialize, Serialize};

use super::order::Order;
use super::send::Failure;
use crate::webhook_event::{Event, EventType};

const EVENTS_MAX: usize = 5_000;
const BYTES_MAX: usize = 4 << 20;
const AGE_MAX: TimeDelta = TimeDelta::hours(24);
const IN_FLIGHT_MAX: usize = 8;
/// An event is dropped when the receiver has rejected it this often.
const REJECTIONS_MAX: u32 = 3;
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// After this many failures in a row, the receiver counts as down, and gets one retry per [`PROBE_INTERVAL`].
const DOWN_AFTER: u32 = 8;
const PROBE_INTERVAL: TimeDelta = TimeDelta::seconds(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropReason {
    Overflow,
    Expired,
    Rejected,
}

impl DropReason {
    pub const ALL: [DropReason; 3] = [DropReason::Overflow, DropReason::Expired, DropReason::Rejected];

    pub fn as_str(self) -> &'static str {
        match self {
            DropReason::Overflow => "overflow",
            DropReason::Expired => "expired",
            DropReason::Rejected => "rejected",
        }
    }
}

/// What `webhook list` shows. It is stored, so it survives a change of leader. Times are seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    pub backlog: i64,
    pub oldest: Option<i64>,
    pub delivered: i64,
    pub last_delivery: Option<i64>,
    pub last_error: String,
    pub last_error_time: Option<i64>,
    pub dropped: BTreeMap<String, i64>,
    /// The revision of the webhook whose URL has responded with 410 Gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gone_at: Option<i64>,
}

impl Status {
    /// Whether a webhook with this revision gets no requests. Any update of it therefore resumes them.
    pub fn is_stopped(&self, revision: i64) -> bool {
        self.gone_at == Some(revision)
    }
}

/// An event in the outbox.
#[derive(Debug)]
pub(super) struct Stored {
    pub key: String,
    pub event: Event,
    /// The size of its key and value.
    pub bytes: usize,
}

struct Pending {
    stored: Arc<Stored>,
    created: Instant,
    backoff: Backoff,
    is_retry: bool,
    /// The revision of the webhook at the last attempt.
    sent_at_revision: i64,
    rejections: u32,
    due: Instant,
    in_flight: bool,
}

impl Pending {
    fn namespace(&self) -> &str {
        &self.stored.event.data.namespace
    }
}

/// An event that has left the queue: delivered or superseded, unless there is a reason for dropping it.
pub(super) type Settled = (Arc<Stored>, Option<DropReason>);

#[derive(Default)]
pub(super) struct Queue {
    /// Oldest first.
    pending: VecDeque<Pending>,
    /// The number of pending events of each namespace that has some.
    namespaces: BTreeMap<String, usize>,
    bytes: usize,
    in_flight: usize,
    consecutive_failures: u32,
    /// Set by Retry-After.
    paused_until: Option<Instant>,
    last_retry: Option<Instant>,
    /// The revision of the webhook.
    revision: i64,
    status: Status,
    settled: Vec<Settled>,
    order: Order,
}

impl Queue {
    pub fn new(status: Status) -> Queue {
        Queue { status, ..Queue::default() }
    }

    pub fn status(&self) -> Status {
        let oldest = self.pending.front().map(|pending| pending.created.timestamp());
        Status { backlog: self.pending.len() as i64, oldest, ..self.status.clone() }
    }

    /// Appends an event. If the backlog is full, the oldest ones of the namespace with the most make room, successes first.
    pub fn push(&mut self, stored: Arc<Stored>, now: Instant) {
        let created = time::parse_rfc3339(&stored.event.timestamp).unwrap_or(now);
        self.bytes += stored.bytes;
        *self.namespaces.entry(stored.event.data.namespace.clone()).or_default() += 1;
        self.pending.push_back(Pending {
            stored,
            created,
            backoff: BACKOFF,
            is_retry: false,
            sent_at_revision: 0,
            rejections: 0,
            due: now,
            in_flight: false,
        });
        while self.pending.len() > EVENTS_MAX || self.bytes > BYTES_MAX {
            let largest = self.namespaces.iter().max_by_key(|(_, count)| **count).map(|(name, _)| name.as_str());
            let oldest = self.pending.iter().position(|pending| Some(pending.namespace()) == largest);
            let is_success = |pending: &Pending| {
                pending.stored.event.r#type == EventType::Succeeded && Some(pending.namespace()) == largest
            };
            let oldest = self.pending.iter().position(is_success).or(oldest);
            self.settle(oldest.unwrap_or(0), Some(DropReason::Overflow));
        }
    }

    /// The events to send now. Each must be reported to [`Queue::finish`].
    pub fn start(&mut self, now: Instant) -> Vec<Arc<Stored>> {
        while self.pending.front().is_some_and(|oldest| !oldest.in_flight && now - oldest.created > AGE_MAX) {
            self.settle(0, Some(DropReason::Expired));
        }
        if self.is_stopped() || self.paused_until.is_some_and(|until| now < until) {
            return Vec::new();
        }
        let events: Vec<&Event> = self.pending.iter().map(|pending| &pending.stored.event).collect();
        for index in self.order.superseded(&events, now) {
            // A request cannot be recalled, so the failure waits for its response.
            if !self.pending[index].in_flight {
                self.settle(index, None);
            }
        }
        let mut started = Vec::new();
        for index in self.choose(now) {
            let pending = &mut self.pending[index];
            (pending.in_flight, pending.sent_at_revision) = (true, self.revision);
            if pending.is_retry {
                self.last_retry = Some(now);
            }
            self.in_flight += 1;
            started.push(pending.stored.clone());
        }
        started
    }

    /// The indexes of new events, and then of the retries that have been due for longest.
    fn choose(&self, now: Instant) -> Vec<usize> {
        let free = IN_FLIGHT_MAX - self.in_flight;
        let (mut chosen, mut retries, mut must_wait) = (Vec::new(), Vec::new(), self.order.gate());
        for (index, pending) in self.pending.iter().enumerate() {
            if chosen.len() == free && self.namespaces.len() == 1 {
                return chosen;
            }
            if !must_wait(&pending.stored.event) && !pending.in_flight && pending.due <= now {
                if pending.is_retry { retries.push(index) } else { chosen.push(index) }
            }
        }
        let backlog = |index: usize| self.namespaces.get(self.pending[index].namespace());
        chosen.sort_by_cached_key(|index| backlog(*index));
        chosen.truncate(free);
        let is_down = self.consecutive_failures >= DOWN_AFTER;
        let mut room = (IN_FLIGHT_MAX / 2).saturating_sub(self.in_flight + chosen.len());
        if is_down {
            room = room.min(usize::from(self.last_retry.is_none_or(|last| now - last >= PROBE_INTERVAL)));
        }
        // Probes rotate through all events, in case some always fail.
        retries.sort_by_cached_key(|index| (backlog(*index).filter(|_| !is_down), self.pending[*index].due));
        chosen.extend(retries.into_iter().take(room));
        chosen
    }

    /// `random` is from 0 to 1, and shortens the back-off by up to half.
    pub fn finish(&mut self, key: &str, result: Result<(), Failure>, now: Instant, random: f64) {
        self.in_flight -= 1;
        // The event may have overflowed in the meantime.
        let index = self.pending.iter().position(|pending| pending.stored.key == key);
        let Err(failure) = result else {
            if std::mem::take(&mut self.consecutive_failures) >= DOWN_AFTER {
                self.retry_now(now);
            }
            self.status.delivered += 1;
            self.status.last_delivery = Some(now.timestamp());
            return index.into_iter().for_each(|index| self.settle(index, None));
        };
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        (self.status.last_error, self.status.last_error_time) = (failure.message, Some(now.timestamp()));
        self.paused_until = self.paused_until.max(failure.retry_after.map(|delay| now + delay));
        let Some(index) = index else { return };
        let pending = &mut self.pending[index];
        pending.in_flight = false;
        (pending.due, pending.is_retry) = (now + pending.backoff.fail_with_jitter(random), true);
        // The response to a request from before an update may come from another URL.
        if failure.gone && pending.sent_at_revision == self.revision {
            self.status.gone_at = Some(self.revision);
        }
        pending.rejections += u32::from(failure.rejected);
        if pending.rejections == REJECTIONS_MAX {
            self.settle(index, Some(DropReason::Rejected));
        }
    }

    /// Ends all back-offs, because the receiver works again or its settings have changed.
    pub fn retry_now(&mut self, now: Instant) {
        self.consecutive_failures = 0;
        self.pending.iter_mut().for_each(|pending| pending.due = now);
    }

    /// Follows a new revision of the webhook, which may have another URL.
    pub fn configure(&mut self, revision: i64, now: Instant) {
        self.revision = revision;
        self.unpause();
        self.retry_now(now);
    }

    pub fn is_stopped(&self) -> bool {
        self.status.is_stopped(self.revision)
    }

    /// Forgets a Retry-After, which may have come from another URL.
    pub fn unpause(&mut self) {
        self.paused_until = None;
    }

    /// The events that have left the queue since the last call.
    pub fn take_settled(&mut self) -> Vec<Settled> {
        std::mem::take(&mut self.settled)
    }

    /// The events of [`Queue::take_settled`] have left the store.
    pub fn mark_written(&mut self) {
        if self.settled.is_empty() {
            self.order.mark_written();
        }
    }

    fn settle(&mut self, index: usize, dropped: Option<DropReason>) {
        let Some(pending) = self.pending.remove(index) else { return };
        self.bytes -= pending.stored.bytes;
        match self.namespaces.get_mut(pending.namespace()) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.namespaces.remove(pending.namespace()),
        }
        if let Some(reason) = dropped {
            *self.status.dropped.entry(reason.as_str().to_owned()).or_default() += 1;
        }
        self.order.settled(&pending.stored.event);
        self.settled.push((pending.stored, dropped));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::webhook_event::Details;
    use crate::webhook_event::fixtures::at;

    fn stored(key: &str, r#type: EventType, job: &str, bytes: usize) -> Arc<Stored> {
        let event = Event::new(r#type, &[key], at(0), Details { job: job.into(), ..Details::default() });
        Arc::new(Stored { key: key.into(), event, bytes })
    }

    fn filled(count: usize, bytes: usize) -> Queue {
        let mut queue = Queue::default();
        (0..count).for_each(|key| queue.push(stored(&key.to_string(), EventType::Failed, "a", bytes), at(0)));
        queue
    }

    /// Sends all that is due at this second, and returns the keys in order.
    fn round(queue: &mut Queue, second: i64, respond: impl Fn(&str) -> Result<(), Failure>) -> Vec<String> {
        let mut sent = Vec::new();
        loop {
            let started = queue.start(at(second));
            if started.is_empty() {
                return sent;
            }
            started.iter().for_each(|it| queue.finish(&it.key, respond(&it.key), at(second), 0.0));
            sent.extend(started.iter().map(|it| it.key.clone()));
        }
    }

    fn dropped(queue: &Queue) -> Vec<(String, i64)> {
        queue.status().dropped.into_iter().collect()
    }

    #[test]
    fn the_backlog_is_bounded_in_count_bytes_and_age() {
        let mut queue = filled(EVENTS_MAX + 3, 1);
        assert_eq!((queue.status().backlog, dropped(&queue)), (EVENTS_MAX as i64, vec![("overflow".into(), 3)]));
        assert_eq!(queue.take_settled()[0].0.key, "0", "the oldest goes first");
        let mut queue = filled(6, BYTES_MAX / 4);
        assert!(queue.start(at(86_401)).is_empty());
        assert_eq!(dropped(&queue), [("expired".into(), 4), ("overflow".into(), 2)]);
    }

    #[test]
    fn a_flood_neither_evicts_nor_delays_another_namespace() {
        let quiet = |key: &str| {
            let data = Details { namespace: "quiet".into(), ..Details::default() };
            Arc::new(Stored { key: key.into(), event: Event::new(EventType::Failed, &[key], at(0), data), bytes: 1 })
        };
        let mut queue = Queue::default();
        queue.push(quiet("before"), at(0));
        (0..30).for_each(|key| queue.push(stored(&key.to_string(), EventType::Failed, "a", BYTES_MAX / 20), at(0)));
        queue.push(quiet("after"), at(0));
        assert_eq!(round(&mut queue, 0, |_| Ok(()))[..3], ["before", "after", "10"]);
    }

    #[test]
    fn successes_do_not_evict_a_failure() {
        let mut queue = filled(1, 1);
        (1..=3).for_each(|key| queue.push(stored(&key.to_string(), EventType::Succeeded, "b", BYTES_MAX / 2), at(0)));
        assert_eq!(round(&mut queue, 0, |_| Ok(())), ["0", "3"]);
    }

    #[test]
    fn jitter_spreads_the_retries_of_events_that_failed_together() {
        let mut queue = filled(2, 1);
        for (started, random) in queue.start(at(0)).iter().zip([0.0, 1.0]) {
            queue.finish(&started.key, Err(Failure::new("down")), at(0), random);
        }
        let due = |millis| at(0) + TimeDelta::milliseconds(millis);
        assert_eq!([499, 500, 999, 1_000].map(|millis| queue.start(due(millis)).len()), [0, 1, 0, 1]);
    }

    #[test]
    fn gone_stops_delivery_also_for_the_next_leader_until_an_update() {
        let gone = || Err(Failure { gone: true, ..Failure::default() });
        let mut queue = filled(1, 1);
        queue.configure(7, at(0));
        assert_eq!([0, 100].map(|second| round(&mut queue, second, |_| gone()).len()), [1, 0]);

        let mut queue = Queue::new(queue.status());
        queue.configure(7, at(100));
        queue.push(stored("0", EventType::Failed, "a", 1), at(100));
        assert!(queue.is_stopped() && queue.start(at(200)).is_empty());
        queue.configure(8, at(200));
        assert_eq!(queue.start(at(200)).len(), 1);
        queue.configure(9, at(201));
        queue.finish("0", gone(), at(202), 0.0);
        assert_eq!(round(&mut queue, 300, |_| Ok(())), ["0"], "that response came from the previous URL");
    }

    #[test]
    fn a_rejected_event_is_dropped_and_delays_no_other() {
        let respond =
            |key: &str| if key == "0" { Err(Failure { rejected: true, ..Failure::default() }) } else { Ok(()) };
        let mut queue = filled(20, 1);
        assert_eq!(round(&mut queue, 0, respond).len(), 20);
        assert_eq!([1, 2, 3, 99].map(|second| round(&mut queue, second, respond).len()), [1, 0, 1, 0]);
        assert_eq!((queue.status().delivered, dropped(&queue)), (19, vec![("rejected".into(), 1)]));
    }

    #[test]
    fn retries_that_hang_leave_room_for_new_events() {
        let mut queue = filled(7, 1);
        round(&mut queue, 0, |_| Err(Failure::new("timeout")));
        assert_eq!(queue.start(at(5)).len(), IN_FLIGHT_MAX / 2);
        queue.push(stored("new", EventType::Failed, "b", 1), at(6));
        assert_eq!(round(&mut queue, 6, |_| Ok(())), ["new"]);
    }

    #[test]
    fn a_receiver_that_is_down_is_probed_and_then_gets_everything() {
        let mut queue = filled(100, 1);
        let attempts: usize =
            (0..60).map(|second| round(&mut queue, second, |_| Err(Failure::new("down"))).len()).sum();
        assert_eq!(attempts, 100 + 30);
        assert_eq!(round(&mut queue, 61, |_| Ok(())).len(), 100);
        assert_eq!((queue.status().backlog, dropped(&queue)), (0, vec![]));
    }

    #[test]
    fn retry_after_pauses_the_receiver_and_a_recovery_waits_for_its_failure() {
        let mut queue = filled(1, 1);
        queue.push(stored("recovery", EventType::Recovered, "a", 1), at(0));
        let busy = Failure { retry_after: Some(Duration::from_secs(20)), ..Failure::default() };
        assert_eq!(round(&mut queue, 0, |_| Err(busy.clone())), ["0"]);
        assert!(round(&mut queue, 19, |_| Ok(())).is_empty());
        assert_eq!(round(&mut queue, 20, |_| Ok(())), ["0", "recovery"]);
    }

    /// The failure `0`, its recovery, and another failure.
    fn flapping() -> Queue {
        let mut queue = filled(1, 1);
        queue.push(stored("recovery", EventType::Recovered, "a", 1), at(0));
        queue.push(stored("again", EventType::Failed, "a", 1), at(0));
        queue
    }

    fn save(queue: &mut Queue) {
        queue.take_settled();
        queue.mark_written();
    }

    #[test]
    fn a_failure_follows_a_recovery_once_no_other_leader_can_repeat_that() {
        let mut queue = flapping();
        assert_eq!(round(&mut queue, 0, |_| Ok(())), ["0", "recovery"]);
        assert!(queue.start(at(9)).is_empty());
        save(&mut queue);
        assert_eq!(round(&mut queue, 9, |_| Ok(())), ["again"]);

        let mut unsaved = flapping();
        round(&mut unsaved, 0, |_| Ok(()));
        assert_eq!(round(&mut unsaved, 10, |_| Ok(())), ["again"], "the store takes no writes");
    }

    #[test]
    fn a_failure_supersedes_a_recovery_instead_of_waiting_for_retries() {
        for broken in ["0", "recovery"] {
            let respond = |key: &str| if key == broken { Err(Failure::new("down")) } else { Ok(()) };
            let mut queue = flapping();
            for second in [0, 3] {
                round(&mut queue, second, respond);
                save(&mut queue);
            }
            assert_eq!(round(&mut queue, 3, respond)[0], "again");
            assert!(round(&mut queue, 99, |_| Ok(())).iter().all(|key| key == "0"));
            assert_eq!((queue.status().backlog, dropped(&queue)), (0, vec![]));
        }
    }

    #[test]
    fn a_failure_does_not_overtake_a_recovery_that_is_being_sent() {
        let mut queue = flapping();
        queue.start(at(0));
        queue.finish("0", Ok(()), at(0), 0.0);
        assert_eq!(queue.start(at(0))[0].key, "recovery");
        for second in [10, 20] {
            assert!(queue.start(at(second)).is_empty());
            save(&mut queue);
        }
    }
}
