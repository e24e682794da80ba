//! Events, which go by themselves after an hour.

mod columns;
pub mod view;

use proto::core_v1::{Event, EventList};
use serde_json::Value;

use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo, Objects, Right};
use crate::meta::Object;
use crate::names;
use crate::time::Instant;
use crate::validate::complain;

/// The names of events.k8s.io/v1 Event: a [`view`] on what is stored as core/v1 Event.
pub static EVENT_V1: KindInfo = KindInfo { group: "events.k8s.io", fields: view::FIELDS, ..EVENT };

const EVENT: KindInfo = KindInfo {
    kind: "Event",
    resource: "events",
    short_names: &["ev"],
    fields: &[
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source",
        "type",
    ],
    columns: columns::COLUMNS,
    agents: &[
        Right { subresource: "", verbs: &["create"], objects: Objects::All },
        Right { subresource: "", verbs: &["update", "patch"], objects: Objects::OfNode },
    ],
    create_on_update: true,
    ..KindInfo::CORE
};

impl Kind for Event {
    const INFO: &'static KindInfo = &EVENT;
    type List = EventList;
    const EXPIRES: bool = true;

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        if old.is_some() {
            return;
        }
        let involved = self.involved_object.as_ref().map_or("", |object| &object.namespace);
        let modern = self.event_time.as_ref().and_then(crate::time::from_micro_time).is_some();
        // An Event of an object without namespace lies in `default`; newer writers may use `kube-system` too.
        let fits = match (involved.is_empty(), modern) {
            (true, false) => self.namespace() == "default",
            (true, true) => matches!(self.namespace(), "default" | "kube-system"),
            (false, false) => self.namespace() == involved,
            (false, true) => true,
        };
        if !fits {
            let detail = "does not match event.namespace";
            errors.push(Error::invalid(&Path::new("involvedObject.namespace"), involved, detail));
        }
        if modern {
            reported(self, errors);
        }
    }

    fn field(&self, name: &str) -> String {
        let object = |field: &str| {
            self.involved_object.as_ref().map(|object| match field {
                "kind" => &object.kind,
                "namespace" => &object.namespace,
                "name" => &object.name,
                "uid" => &object.uid,
                "apiVersion" => &object.api_version,
                "resourceVersion" => &object.resource_version,
                _ => &object.field_path,
            })
        };
        let component = || self.source.as_ref().map(|source| &source.component).filter(|name| !name.is_empty());
        let value = match name.strip_prefix("involvedObject.") {
            Some(field) => object(field),
            None => match name {
                "reason" => Some(&self.reason),
                "type" => Some(&self.r#type),
                "source" => component().or(Some(&self.reporting_component)),
                _ => Some(&self.reporting_component),
            },
        };
        value.cloned().unwrap_or_default()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        columns::cells(self, now)
    }
}

/// An Event with an `eventTime` says who reports what, within limits.
fn reported(event: &Event, errors: &mut Errors) {
    let reporter = Path::new("reportingComponent");
    if event.reporting_component.is_empty() {
        errors.push(Error::required(&reporter, ""));
    }
    complain(names::label_key(&event.reporting_component), &event.reporting_component, &reporter, errors);
    let texts = [
        (&event.reporting_instance, "reportingInstance", 128, true),
        (&event.action, "action", 128, true),
        (&event.reason, "reason", 128, true),
        (&event.message, "message", 1024, false),
    ];
    for (text, name, max, needed) in texts {
        let at = Path::new(name);
        if needed && text.is_empty() {
            errors.push(Error::required(&at, ""));
        }
        if text.len() > max {
            errors.push(Error::invalid(&at, "", &format!("can have at most {max} characters")));
        }
    }
}
