//! Collects what the product logs: its preemption decisions, its errors and panics, and lines for the timeline.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::host;
use crate::state::Uid;

const PREEMPTION_TARGET: &str = "controllers::queue::preemption";

/// Quota, and for a promise also nodes, for some Pods of a workload.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Allotment {
    pub workload: Uid,
    pub count: i64,
    pub nodes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Ground {
    InQueue,
    Reclaim,
    FairShare,
    PodPriority,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Victim {
    pub ground: Ground,
    /// `None` for unqueued Pods.
    pub workload: Option<Uid>,
    pub is_whole: bool,
    pub pods: Vec<Uid>,
}

/// The engine's record of a decision that preempts.
#[derive(Clone, Debug, Default)]
pub struct Preemption {
    pub at: Duration,
    /// The engine has seen all Jobs and Pods up to this revision.
    pub revision: i64,
    /// Those that the engine has not seen stored.
    pub grants: Vec<Allotment>,
    pub promises: Vec<Allotment>,
    pub preemptor: Allotment,
    pub victims: Vec<Victim>,
}

#[derive(Default)]
pub struct Events {
    pub preemptions: Vec<Preemption>,
    pub errors: Vec<(Duration, String)>,
    pub lines: Vec<(Duration, String)>,
}

/// It enables the same events with and without a timeline, because evaluating their fields may read a clock.
struct Collector {
    events: Arc<Mutex<Events>>,
    keeps_lines: bool,
}

/// Installs the process's subscriber and panic hook.
pub fn collect(keeps_lines: bool) -> Arc<Mutex<Events>> {
    let events = Arc::<Mutex<Events>>::default();
    let collector = Collector { events: events.clone(), keeps_lines };
    tracing::subscriber::set_global_default(collector).expect("a process has one run");
    let of_panics = events.clone();
    std::panic::set_hook(Box::new(move |panic| {
        eprintln!("{panic}");
        of_panics.lock().errors.push((host::elapsed(), panic.to_string()));
    }));
    events
}

type Fields = BTreeMap<&'static str, String>;

fn parse<T: DeserializeOwned>(fields: &Fields, name: &str) -> T {
    serde_json::from_str(&fields[name]).expect("the field is JSON")
}

fn preemption(at: Duration, fields: &Fields) -> Preemption {
    Preemption {
        at,
        revision: i64::min(parse(fields, "jobs_revision"), parse(fields, "pods_revision")),
        grants: parse(fields, "grants"),
        promises: parse(fields, "promises"),
        preemptor: parse(fields, "preemptor"),
        victims: parse(fields, "victims"),
    }
}

fn is_checked(metadata: &Metadata<'_>) -> bool {
    *metadata.level() == Level::ERROR || metadata.target() == PREEMPTION_TARGET
}

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_line = *metadata.level() <= Level::INFO || metadata.target().starts_with("controllers::queue");
        metadata.is_event() && (is_checked(metadata) || is_line)
    }

    fn event(&self, event: &Event<'_>) {
        if !self.keeps_lines && !is_checked(event.metadata()) {
            return;
        }
        let mut fields = Fields::new();
        event.record(&mut |field: &tracing::field::Field, value: &dyn Debug| {
            fields.insert(field.name(), format!("{value:?}"));
        });
        let at = host::elapsed();
        let metadata = event.metadata();
        let decision = (metadata.target() == PREEMPTION_TARGET).then(|| preemption(at, &fields));
        let message = fields.remove("message").unwrap_or_default();
        let rest = String::from_iter(fields.iter().map(|(name, value)| format!(" {name}={value}")));
        let line = format!("{} {}: {message}{rest}", metadata.level(), metadata.target());
        let mut events = self.events.lock();
        events.preemptions.extend(decision);
        if *metadata.level() == Level::ERROR {
            events.errors.push((at, line.clone()));
        }
        events.lines.push((at, line));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
