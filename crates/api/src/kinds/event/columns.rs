//! Events: LAST SEEN TYPE REASON OBJECT MESSAGE.

use proto::core_v1::Event;
use serde_json::{Value, json};

use crate::columns::{Column, NAME, ago, column, name, wide};
use crate::meta::Object;
use crate::time::{self, Instant};

pub const COLUMNS: &[Column] = &[
    column("Last Seen", "string", "Time since the event last occurred."),
    column("Type", "string", "Normal or Warning."),
    column("Reason", "string", "Machine-readable reason for the event."),
    column("Object", "string", "The object that the event is about."),
    wide("Subobject", "The part of the object that the event is about, such as a container."),
    wide("Source", "The component that reported the event."),
    column("Message", "string", "Human-readable description of the event."),
    wide("First Seen", "Time since the event first occurred."),
    wide("Count", "Number of times the event has occurred."),
    Column { priority: 1, ..NAME },
];

pub fn cells(event: &Event, now: Instant) -> Vec<Value> {
    let involved = event.involved_object.clone().unwrap_or_default();
    let kind = involved.kind.to_lowercase();
    let object = match involved.name.as_str() {
        "" => kind,
        name => format!("{kind}/{name}"),
    };
    let started =
        time::opt(&event.first_timestamp).or_else(|| event.event_time.as_ref().and_then(time::from_micro_time));
    let repeated = event.series.as_ref();
    let last = repeated
        .and_then(|series| series.last_observed_time.as_ref())
        .and_then(time::from_micro_time)
        .or_else(|| time::opt(&event.last_timestamp))
        .or(started);
    let count = match repeated {
        Some(series) => series.count,
        None if event.count == 0 => 1,
        None => event.count,
    };
    vec![
        json!(ago(last, now)),
        json!(event.r#type),
        json!(event.reason),
        json!(object),
        json!(involved.field_path),
        json!(source(event)),
        json!(event.message.trim()),
        json!(ago(started, now)),
        json!(count.to_string()),
        name(event.meta()),
    ]
}

fn source(event: &Event) -> String {
    let source = event.source.clone().unwrap_or_default();
    let (component, instance) = match source.component.as_str() {
        "" => (event.reporting_component.clone(), event.reporting_instance.clone()),
        _ => (source.component, source.host),
    };
    match instance.is_empty() {
        true => component,
        false => format!("{component}, {instance}"),
    }
}
