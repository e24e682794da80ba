//! A webhook as it is stored.

use std::collections::BTreeMap;

use api::selector::LabelSelector;
use serde::{Deserialize, Serialize};

use super::event::EventType;

/// The prefix of the webhooks' keys, which the watch cache holds.
pub const CONFIG: &str = "/registry/raftsman.io/webhooks/";

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Webhook {
    pub name: String,
    /// Events name their receivers by this, so a new webhook does not inherit the backlog of a removed one.
    pub uid: String,
    /// In seconds since 1970.
    pub created: i64,
    pub created_by: String,
    pub settings: Settings,
    /// The URL, the secrets and the custom headers, in base64.
    pub credentials: String,
    /// The names of those headers, which are not secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub header_names: Vec<String>,
    /// Whether `credentials` is sealed with the cluster key.
    pub sealed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    pub format: Format,
    pub events: Vec<EventType>,
    /// Empty means all.
    pub namespaces: Vec<String>,
    pub selector: String,
    pub start_within_seconds: i64,
    pub finish_within_seconds: i64,
    pub console_url: String,
    pub ca: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Json,
    Slack,
}

impl Format {
    pub const ALL: [Format; 2] = [Format::Json, Format::Slack];

    pub fn as_str(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::Slack => "slack",
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            format: Format::Json,
            events: EventType::ALERTS.to_vec(),
            namespaces: Vec::new(),
            selector: String::new(),
            start_within_seconds: 300,
            finish_within_seconds: 0,
            console_url: String::new(),
            ca: String::new(),
        }
    }
}

impl Settings {
    pub fn wants(&self, event: EventType, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        self.events.contains(&event)
            && (self.namespaces.is_empty() || self.namespaces.iter().any(|name| name == namespace))
            && LabelSelector::parse(&self.selector).is_ok_and(|selector| selector.matches(labels))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn webhooks_stay_where_the_releases_stored_them() {
        assert_eq!(super::CONFIG, "/registry/raftsman.io/webhooks/");
    }
}
