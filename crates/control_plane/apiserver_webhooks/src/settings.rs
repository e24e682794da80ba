//! Validation of what an admin sets. Pure. No error repeats a URL or a secret.

use api::cron_lateness::SECONDS_MAX;
use api::field::{Error, Errors, Omitted, Path};
use api::names;
use api::selector::LabelSelector;
use proto::raftsman_v1 as pb;
use reqwest::Url;

use super::{credentials, send};
use crate::webhook_event::{EventType, Format, Settings};

const URL_MAX: usize = 2048;
const CONSOLE_URL_MAX: usize = 256;
const SELECTOR_MAX: usize = 1024;
const CA_MAX: usize = 32 << 10;
const NAMESPACES_MAX: usize = 64;
const SUBSCRIBABLE: [EventType; 6] = [
    EventType::Failed,
    EventType::Recovered,
    EventType::Late,
    EventType::Missed,
    EventType::Stuck,
    EventType::Succeeded,
];

/// The name may be a URL that was given in the wrong place, so it is not shown.
pub(super) fn validate_name(name: &str, errors: &mut Errors) {
    errors.extend(names::dns_label(name).iter().map(|detail| Error::invalid(&Path::new("name"), Omitted, detail)));
}

pub(super) fn validate_url(text: &str, errors: &mut Errors) {
    let at = Path::new("url");
    if text.len() > URL_MAX {
        errors.push(Error::too_long(&at, URL_MAX));
    } else if parse_url(text).is_none() {
        errors.push(Error::invalid(&at, Omitted, "must be one http:// or https:// URL, without whitespace"));
    }
}

/// An empty secret is valid, and asks for a generated one.
pub(super) fn validate_secret(secret: &str, errors: &mut Errors) {
    if !secret.is_empty() && credentials::key(secret).is_none() {
        let detail = "must be whsec_ followed by 24 to 64 bytes in base64";
        errors.push(Error::invalid(&Path::new("secret"), Omitted, detail));
    }
}

fn parse_url(text: &str) -> Option<Url> {
    // The parser would silently drop line breaks, and accept `http:host`.
    let is_clean = text.contains("://") && !text.contains(|it: char| it.is_whitespace() || it.is_control());
    Url::parse(text).ok().filter(|url| is_clean && matches!(url.scheme(), "http" | "https") && url.has_host())
}

/// Copies the fields that `changes` sets into `settings`, which must be discarded if that adds errors.
pub(super) fn apply(settings: &mut Settings, changes: &pb::WebhookSettings, errors: &mut Errors) {
    if let Some(name) = &changes.format {
        match Format::ALL.into_iter().find(|format| format.as_str() == name) {
            Some(format) => settings.format = format,
            None => errors.push(Error::not_supported(&Path::new("format"), name, &Format::ALL.map(Format::as_str))),
        }
    }
    if let Some(events) = &changes.events {
        settings.events = event_types(&events.items, errors);
    }
    if let Some(namespaces) = &changes.namespaces {
        validate_namespaces(&namespaces.items, errors);
        settings.namespaces.clone_from(&namespaces.items);
    }
    if let Some(selector) = &changes.selector {
        if selector.len() > SELECTOR_MAX {
            errors.push(Error::too_long(&Path::new("selector"), SELECTOR_MAX));
        } else if let Err(detail) = LabelSelector::parse(selector) {
            errors.push(Error::invalid(&Path::new("selector"), selector, &detail));
        }
        settings.selector.clone_from(selector);
    }
    for (name, change, seconds) in [
        ("start_within_seconds", changes.start_within_seconds, &mut settings.start_within_seconds),
        ("finish_within_seconds", changes.finish_within_seconds, &mut settings.finish_within_seconds),
    ] {
        *seconds = change.unwrap_or(*seconds);
        if !(0..=SECONDS_MAX).contains(&*seconds) {
            errors.push(Error::invalid(&Path::new(name), *seconds, "must be between 0 and 30 days"));
        }
    }
    if let Some(text) = &changes.console_url {
        settings.console_url = console_url(text, errors);
    }
    if let Some(ca) = &changes.ca {
        if ca.len() > CA_MAX {
            errors.push(Error::too_long(&Path::new("ca"), CA_MAX));
        } else if !ca.is_empty() && (send::parse_ca(ca).is_none() || ca.contains("PRIVATE KEY")) {
            errors.push(Error::invalid(&Path::new("ca"), Omitted, "must be PEM certificates, without a private key"));
        }
        settings.ca.clone_from(ca);
    }
}

fn event_types(names: &[String], errors: &mut Errors) -> Vec<EventType> {
    let (at, supported) = (Path::new("events"), SUBSCRIBABLE.map(EventType::as_str));
    if names.is_empty() {
        errors.push(Error::required(&at, &format!("name at least one of {}", supported.join(", "))));
    }
    let unknown = names.iter().find(|name| !supported.contains(&name.as_str()));
    errors.extend(unknown.map(|name| Error::not_supported(&at, name, &supported)));
    SUBSCRIBABLE.into_iter().filter(|event| names.iter().any(|name| name == event.as_str())).collect()
}

fn validate_namespaces(namespaces: &[String], errors: &mut Errors) {
    let at = Path::new("namespaces");
    if namespaces.len() > NAMESPACES_MAX {
        errors.push(Error::too_many(&at, namespaces.len(), NAMESPACES_MAX));
    }
    for (index, name) in namespaces.iter().enumerate().take(NAMESPACES_MAX) {
        errors.extend(names::dns_label(name).iter().map(|detail| Error::invalid(&at.index(index), name, detail)));
    }
}

/// The base of links, without a trailing `/` or `/ui`.
fn console_url(text: &str, errors: &mut Errors) -> String {
    let at = Path::new("console_url");
    let url = parse_url(text).map(String::from).filter(|url| !url.contains(['@', '?', '#', '|', '&']));
    if url.as_ref().map_or(text.len(), String::len) > CONSOLE_URL_MAX {
        errors.push(Error::too_long(&at, CONSOLE_URL_MAX));
    } else if url.is_none() && !text.is_empty() {
        let detail = "must be an address such as https://batch.example.com:6443, without a user, query or fragment";
        errors.push(Error::invalid(&at, Omitted, detail));
    }
    let url = url.unwrap_or_default();
    let base = url.trim_end_matches('/');
    base.strip_suffix("/ui").filter(|rest| !rest.ends_with('/')).unwrap_or(base).to_owned()
}

pub(super) fn message(settings: Settings) -> pb::WebhookSettings {
    let events = settings.events.iter().map(|event| event.as_str().to_owned()).collect();
    pb::WebhookSettings {
        format: Some(settings.format.as_str().to_owned()),
        events: Some(pb::WebhookNames { items: events }),
        namespaces: Some(pb::WebhookNames { items: settings.namespaces }),
        selector: Some(settings.selector),
        start_within_seconds: Some(settings.start_within_seconds),
        finish_within_seconds: Some(settings.finish_within_seconds),
        console_url: Some(settings.console_url),
        ca: Some(settings.ca),
    }
}
