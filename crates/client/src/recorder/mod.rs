//! The event recorder: tells people, through Event objects, what a component did and why.
//!
//! An event may get lost; it never holds up the work that it tells of. So events are written after that work, in batches of
//! their own, and are dropped where too many wait. [`correlate`] decides which of them are written: the same event again becomes
//! a count, and an object that causes too many is heard less.

mod correlate;

use std::sync::Arc;
use std::time::Duration;

use api::time::to_time;
use chrono::Utc;
use proto::core_v1::{Event, EventSource, ObjectReference};
use proto::meta_v1::ObjectMeta;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::commit::{Fence, Group, GroupResult, Write};
use correlate::{Correlator, Verdict};

/// Bytes of an event's message.
const MESSAGE_MAX: usize = 1024;

/// Events that wait to be written; more are dropped.
const WAITING_MAX: usize = 30_000;
/// How long events are gathered before they are written.
const GATHER: Duration = Duration::from_secs(1);
/// If so many come in that time, they are gathered on: a burst of work is not to be slowed by its own events.
const BURST: usize = 500;
/// They are gathered for at most so many times [`GATHER`].
const BURST_MAX: usize = 5;
/// So many are written at once. More would need much memory.
const AT_ONCE: usize = 1000;
/// New events of one namespace that are written in one group.
const GROUP_EVENTS_MAX: usize = 50;
/// Where events about objects without a namespace lie.
const DEFAULT_NAMESPACE: &str = "default";

/// What happened to which object.
#[derive(Clone, Debug, PartialEq)]
pub struct EventDraft {
    pub object: ObjectReference,
    /// Something that a user should look at.
    pub warning: bool,
    /// One CamelCase word for machines: `SuccessfulCreate`.
    pub reason: String,
    /// A sentence for people.
    pub message: String,
}

impl EventDraft {
    pub fn normal(object: ObjectReference, reason: impl Into<String>, message: impl Into<String>) -> Self {
        EventDraft { object, warning: false, reason: reason.into(), message: message.into() }
    }

    pub fn warning(object: ObjectReference, reason: impl Into<String>, message: impl Into<String>) -> Self {
        EventDraft { object, warning: true, reason: reason.into(), message: message.into() }
    }
}

/// A cloneable handle; the events are written by a task of its own.
#[derive(Clone)]
pub struct Recorder {
    sender: mpsc::Sender<EventDraft>,
}

impl Recorder {
    /// `component` is who tells (`job-controller`), `host` where it runs. A component that needs a claim to work gives `fence`:
    /// its events are written only while it has the claim.
    pub fn start(
        client: Client,
        component: &str,
        host: &str,
        fence: Option<watch::Receiver<Option<Fence>>>,
        shutdown: CancellationToken,
    ) -> Recorder {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let writer = Writer {
            client,
            source: EventSource { component: component.to_owned(), host: host.to_owned() },
            fence,
            correlator: Correlator::default(),
        };
        tokio::spawn(writer.run(receiver, shutdown));
        Recorder { sender }
    }

    /// Hands an event over. Never waits: when too many wait already, this one is dropped.
    pub fn record(&self, event: EventDraft) {
        if let Err(error) = self.sender.try_send(event) {
            tracing::debug!(%error, "dropped an event");
        }
    }
}

struct Writer {
    client: Client,
    source: EventSource,
    fence: Option<watch::Receiver<Option<Fence>>>,
    correlator: Correlator,
}

impl Writer {
    async fn run(mut self, mut receiver: mpsc::Receiver<EventDraft>, shutdown: CancellationToken) {
        let mut drafts = Vec::new();
        loop {
            let stopping = tokio::select! {
                received = receiver.recv_many(&mut drafts, AT_ONCE) => received == 0,
                () = shutdown.cancelled() => true,
            };
            if !stopping {
                gather(&receiver, &shutdown).await;
            }
            for _ in 0..(drafts.len() + receiver.len()).div_ceil(AT_ONCE) {
                while drafts.len() < AT_ONCE
                    && let Ok(draft) = receiver.try_recv()
                {
                    drafts.push(draft);
                }
                self.write(std::mem::take(&mut drafts)).await;
            }
            if stopping {
                return;
            }
        }
    }

    async fn write(&mut self, drafts: Vec<EventDraft>) {
        let fence = self.fence.as_ref().map(|fence| fence.borrow().clone());
        // Another process has the claim, and tells.
        if drafts.is_empty() || fence == Some(None) {
            return;
        }
        let now = Utc::now();
        self.correlator.prune(now);
        let (mut new, mut repeated): (Vec<Event>, Vec<Event>) = (Vec::new(), Vec::new());
        for draft in drafts {
            match self.correlator.judge(&draft, now) {
                Verdict::New(name) => new.push(self.event(draft, name, 1, now, now)),
                Verdict::Repeated { name, count, first } => {
                    let event = self.event(draft, name, count, first, now);
                    // Of several repetitions in one batch the last has the whole count.
                    repeated.retain(|other| meta(other).name != meta(&event).name);
                    match new.iter_mut().find(|other| meta(other).name == meta(&event).name) {
                        Some(unwritten) => *unwritten = event,
                        None => repeated.push(event),
                    }
                }
                Verdict::Drop => {}
            }
        }
        let groups = groups(new, repeated, &fence.flatten());
        self.commit(groups).await;
    }

    /// Writes the groups. A group with a rejected event is sent again, one event per group, so that only that event is lost.
    async fn commit(&mut self, mut groups: Vec<Group>) {
        while !groups.is_empty() {
            let results = match self.client.commit(groups.clone()).await {
                Ok(results) => results,
                Err(error) => return tracing::warn!(%error, "cannot write events"),
            };
            let mut lost = Vec::new();
            for (group, result) in std::mem::take(&mut groups).into_iter().zip(results) {
                let GroupResult::Refused { status, .. } = &result else {
                    if !matches!(result, GroupResult::Committed { .. }) {
                        lost.extend(group.writes);
                    }
                    continue;
                };
                // A namespace that is being deleted rejects all of its events (403, 404): splitting would not help.
                let is_invalid = matches!(status.code, 400 | 413 | 422);
                if group.writes.len() > 1 && (is_invalid || status.reason == "AlreadyExists") {
                    let alone = |write| Group { writes: vec![write], fence: group.fence.clone(), ..Default::default() };
                    groups.extend(group.writes.into_iter().map(alone));
                    continue;
                }
                match is_invalid {
                    true => tracing::warn!(error = status.message, "an event was rejected"),
                    false => tracing::debug!(error = status.message, "events were not written"),
                }
                lost.extend(group.writes);
            }
            if !lost.is_empty() {
                // If an event has expired in the meantime, its next occurrence creates a new one.
                let names: Vec<Arc<str>> = lost.iter().map(|write| write.target().1.into()).collect();
                self.correlator.forget(&names);
            }
        }
    }

    fn event(
        &self,
        draft: EventDraft,
        name: Arc<str>,
        count: i32,
        first: chrono::DateTime<Utc>,
        last: chrono::DateTime<Utc>,
    ) -> Event {
        let namespace = match draft.object.namespace.as_str() {
            "" => DEFAULT_NAMESPACE.to_owned(),
            namespace => namespace.to_owned(),
        };
        Event {
            metadata: Some(ObjectMeta { name: name.to_string(), namespace, ..Default::default() }),
            involved_object: Some(draft.object),
            reason: draft.reason,
            message: shortened(draft.message),
            r#type: if draft.warning { "Warning" } else { "Normal" }.to_owned(),
            reporting_component: self.source.component.clone(),
            reporting_instance: self.source.host.clone(),
            source: Some(self.source.clone()),
            first_timestamp: Some(to_time(first)),
            last_timestamp: Some(to_time(last)),
            count,
            ..Default::default()
        }
    }
}

/// Waits until what comes at nearly the same time is there. It is written together.
async fn gather(events: &mpsc::Receiver<EventDraft>, shutdown: &CancellationToken) {
    for _ in 0..BURST_MAX {
        let waiting = events.len();
        let stops = shutdown.run_until_cancelled(tokio::time::sleep(GATHER)).await.is_none();
        if stops || events.len() < waiting + BURST || events.len() > WAITING_MAX / 2 {
            return;
        }
    }
}

/// Longer messages are cut: the API server takes no large events from agents.
fn shortened(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MESSAGE_MAX));
    message
}

fn meta(event: &Event) -> &ObjectMeta {
    event.metadata.as_ref().expect("made with metadata")
}

/// New events go together, but each namespace by itself: one that is being deleted refuses its events, and its alone. A repeated
/// event has a group of its own, for it may have expired, and then only its write fails.
fn groups(new: Vec<Event>, repeated: Vec<Event>, fence: &Option<Fence>) -> Vec<Group> {
    let mut by_namespace: std::collections::BTreeMap<String, Vec<Event>> = std::collections::BTreeMap::new();
    for event in new {
        by_namespace.entry(meta(&event).namespace.clone()).or_default().push(event);
    }
    let mut groups = Vec::new();
    for events in by_namespace.into_values() {
        let mut events = events.into_iter().peekable();
        while events.peek().is_some() {
            let writes = events.by_ref().take(GROUP_EVENTS_MAX).map(Write::create).collect();
            groups.push(Group { writes, fence: fence.clone(), ..Default::default() });
        }
    }
    for event in repeated {
        groups.push(Group { writes: vec![Write::update(event)], fence: fence.clone(), ..Default::default() });
    }
    groups
}
