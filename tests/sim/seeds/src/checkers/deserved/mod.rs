//! Each webhook gets the alerts that the [`Night`] deserves, and no others.
//!
//! Where a race decides, each check allows both outcomes: an event is missing only if all of them deserve it, and false only
//! if none does.

mod failures;
mod lateness;
mod recoveries;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

pub use lateness::{REPORTED_WITHIN, is_about, never_starts};

use super::alerts::outbox_event;
use super::night::{Moment, Night, Run};
use crate::object::{Object, unix_time};
use crate::record::{Event, Findings, Record};

const WEBHOOKS: &str = "/registry/raftsman.io/webhooks/";

/// An event that a webhook was sent, once or several times.
struct Alert<'a> {
    body: &'a Value,
    /// When it was first put into the outbox.
    written: Moment,
    at: Duration,
    /// The position of its first accepted delivery in the journal.
    accepted: Option<usize>,
}

impl Alert<'_> {
    fn is(&self, kind: &str) -> bool {
        self.body["type"] == kind
    }

    fn data(&self) -> &Value {
        &self.body["data"]
    }
}

/// A webhook with all that it was sent.
struct Inbox<'a> {
    name: String,
    settings: Value,
    added: Moment,
    alerts: Vec<Alert<'a>>,
    ended: Duration,
}

impl<'a> Inbox<'a> {
    /// The workloads' selectors have the form `KEY=VALUE`, and their CronJobs have no labels of their own.
    fn selects(&self, job: &Value) -> bool {
        self.settings
            .text("selector")
            .split_once('=')
            .is_none_or(|(key, value)| job.at("metadata.labels")[key] == value)
    }

    /// Whether the end of this run must have been checked against the webhook.
    fn watches(&self, run: &Run, kind: &str, findings: &mut Findings) -> bool {
        self.settings.list("events").iter().any(|it| it == kind)
            && self.selects(run.job)
            && !findings.exempts(run.last_open <= self.added.revision, "Job last written before the webhook")
    }

    fn all(&self, kind: &'static str) -> impl Iterator<Item = &Alert<'a>> {
        self.alerts.iter().filter(move |alert| alert.is(kind))
    }

    fn about(&self, kind: &'static str, run: &Run) -> Option<&Alert<'a>> {
        self.all(kind).find(|alert| alert.data()["jobUid"] == run.job.uid() && alert.accepted.is_some())
    }

    fn require_sent(&self, findings: &mut Findings, holds: bool, job: &Value, what: &str) {
        let key = format!("/registry/jobs/{}/{}", job.namespace(), job.name());
        findings.require(holds, self.ended, &key, || format!("webhook {} is missing {what}", self.name));
    }

    fn require_true(&self, findings: &mut Findings, holds: bool, alert: &Alert, problem: &str) {
        let key = format!("/registry/jobs/{}/{}", alert.data().text("namespace"), alert.data().text("job"));
        findings.require(holds, alert.at, &key, || {
            format!("false event for webhook {}: {problem}: {}", self.name, alert.body)
        });
    }
}

pub fn check(record: &Record, findings: &mut Findings) {
    let Some(night) = Night::of(record, findings) else { return };
    let healed = record.journal.iter().rfind(|entry| entry.event == Event::Healed).map(|entry| unix_time(entry.at));
    for inbox in inboxes(record, findings) {
        failures::check(&night, &inbox, findings);
        recoveries::check(&night, &inbox, findings);
        lateness::check(&night, &inbox, healed.unwrap_or_default(), findings);
    }
}

fn inboxes<'a>(record: &'a Record, findings: &mut Findings) -> Vec<Inbox<'a>> {
    let (branch, mut inboxes, mut written) = (&record.branches[0], Vec::new(), BTreeMap::new());
    for (revision, change) in branch.changes().filter(|(_, change)| change.before.is_none()) {
        let (Some(stored), moment) =
            (&change.after, Moment { revision: revision.number, second: unix_time(revision.at) })
        else {
            continue;
        };
        if let Some(event) = outbox_event(&change.key, stored) {
            written.entry(event.text("id").to_owned()).or_insert((moment, revision.at));
        } else if let Some(name) = change.key.strip_prefix(WEBHOOKS) {
            let settings = serde_json::from_slice::<Value>(&stored.bytes).expect("it is JSON")["settings"].take();
            inboxes.push(Inbox {
                name: name.to_owned(),
                settings,
                added: moment,
                alerts: Vec::new(),
                ended: branch.ended,
            });
        }
    }
    for (position, entry) in record.journal.iter().enumerate() {
        let Event::Delivery { webhook, body, accepted } = &entry.event else { continue };
        let Some(inbox) = inboxes.iter_mut().find(|inbox| inbox.name == *webhook) else { continue };
        // It may have been written after the last revision that was observed.
        let Some(&(written, at)) = written.get(body.text("id")) else {
            findings.exempt("unobserved revision");
            continue;
        };
        let accepted = accepted.then_some(position);
        match inbox.alerts.iter_mut().find(|alert| alert.body["id"] == body["id"]) {
            Some(known) => known.accepted = known.accepted.or(accepted),
            None => inbox.alerts.push(Alert { body, written, at, accepted }),
        }
    }
    inboxes
}
