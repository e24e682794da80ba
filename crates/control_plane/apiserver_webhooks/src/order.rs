//! Keeps the `failed` and `recovered` events of one Job or CronJob from overtaking each other. Pure.
//!
//! ```text
//!  failed 1 <--waits for-- recovered <--waits at most WAIT_MAX for, then supersedes-- failed 2
//! ```
//!
//! A recovery that arrives late would close the incident of the later failure. It is no longer true by then, so it is discarded
//! rather than retried. The failure is sent only once the recovery has left the store too, or a new leader would send it again.

use std::collections::{HashMap, HashSet};

use api::time::Instant;
use chrono::TimeDelta;

use crate::webhook_event::{Event, EventType};

/// Long enough for a working receiver to get all events in their order.
const WAIT_MAX: TimeDelta = TimeDelta::seconds(3);
/// A store that takes no writes, such as a full one, must not silence a failure. It is longer than the leader's lease.
const UNSAVED_MAX: TimeDelta = TimeDelta::seconds(10);

#[derive(Default)]
pub(super) struct Order {
    /// Since when a failure has waited for each recovery, by the recovery's id.
    awaited: HashMap<String, Instant>,
    /// The recoveries that have left the queue, but may still be in the store, and since when.
    unsaved: Vec<(Event, Option<Instant>)>,
}

impl Order {
    /// The positions of the recoveries to discard, last first. `events` are the backlog, oldest first.
    pub fn superseded(&mut self, events: &[&Event], now: Instant) -> Vec<usize> {
        self.unsaved.retain_mut(|(_, since)| (now - *since.get_or_insert(now)).abs() < UNSAVED_MAX);
        let (mut failing, mut found) = (HashSet::new(), Vec::new());
        let first = events.iter().position(|event| event.r#type == EventType::Recovered).unwrap_or(events.len());
        for (index, event) in events.iter().enumerate().skip(first).rev() {
            if event.r#type == EventType::Failed {
                failing.insert(event.data.subject());
            } else if event.r#type == EventType::Recovered && failing.contains(&event.data.subject()) {
                let since = *self.awaited.entry(event.id.clone()).or_insert(now);
                found.extend(((now - since).abs() >= WAIT_MAX).then_some(index));
            }
        }
        found
    }

    /// Returns a function that is called for each event of the backlog, oldest first, and says whether it must wait.
    pub fn gate<'a>(&'a self) -> impl FnMut(&'a Event) -> bool {
        let mut failed = HashSet::new();
        let mut recovered: HashSet<_> = self.unsaved.iter().map(|(event, _)| event.data.subject()).collect();
        move |event| {
            let (same, opposite) = match event.r#type {
                EventType::Failed => (&mut failed, &recovered),
                EventType::Recovered => (&mut recovered, &failed),
                _ => return false,
            };
            same.insert(event.data.subject());
            opposite.contains(&event.data.subject())
        }
    }

    /// The event has left the queue.
    pub fn settled(&mut self, event: &Event) {
        if event.r#type == EventType::Recovered {
            self.awaited.remove(&event.id);
            self.unsaved.push((event.clone(), None));
        }
    }

    /// All events that have left the queue have also left the store.
    pub fn mark_written(&mut self) {
        self.unsaved.clear();
    }
}
