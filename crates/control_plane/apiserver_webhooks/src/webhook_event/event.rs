//! An event, and its entry in the outbox.

use api::advice::Command;
use api::cause::{self, CauseJson};
use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::Verdict;
use api::{cron_local_time, cron_run, retry};
use apiserver_core::storage::commit::Change;
use proto::batch_v1::{CronJob, Job, JobVerdict};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The prefix of undelivered events. It is outside `/registry/`, so no watch cache holds them.
pub const OUTBOX: &str = "/raftsman.io/webhooks/outbox/";
/// Bytes of an event's message.
const TEXT_MAX: usize = 1000;
/// Bytes of its next step: as many as `job why` gives, so that no command is cut.
const STEP_MAX: usize = 1500;
const REASON_MAX: usize = 128;
/// Blocked Jobs that an event names, and likewise CronJobs.
pub(super) const NAMES_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventType {
    Failed,
    Recovered,
    Late,
    Missed,
    Stuck,
    Succeeded,
    Test,
}

impl EventType {
    /// The default types of a webhook.
    pub const ALERTS: [EventType; 5] =
        [EventType::Failed, EventType::Recovered, EventType::Late, EventType::Missed, EventType::Stuck];

    pub fn as_str(self) -> &'static str {
        match self {
            EventType::Failed => "failed",
            EventType::Recovered => "recovered",
            EventType::Late => "late",
            EventType::Missed => "missed",
            EventType::Stuck => "stuck",
            EventType::Succeeded => "succeeded",
            EventType::Test => "test",
        }
    }
}

/// Its JSON is the payload of the format `json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub id: String,
    pub r#type: EventType,
    /// RFC 3339.
    pub timestamp: String,
    pub data: Details,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Details {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub job: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub job_uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub retry_of: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cron_job: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cron_job_uid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduled_time: Option<String>,
    /// The same as the program sees it, with the offset of the CronJob's time zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduled_local_time: Option<String>,
    /// It is a manual run with changes, or the retry of one, and does not affect the CronJob's health.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub changed: bool,
    /// The number of missed times, of which `scheduled_time` is the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_scheduled_time: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub verdict: String,
    pub reason: String,
    pub message: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<CauseJson>,
    /// The upstream run that keeps this Job from running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_cause: Option<Root>,
    /// The first few of the other Jobs that the same cause keeps from running.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked_jobs: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_count: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked_cron_jobs: Vec<String>,
    /// Of a recovery: the failures were all those of upstream runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_blocked: bool,
    /// With `was_blocked`: the latest scheduled time that succeeded before those failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_success_time: Option<String>,
    /// When that run ended, unless it followed a failed backfill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_success_finish_time: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_step: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// The link to the console. It is added for each receiver, and never stored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub url: String,
}

/// A root cause in an event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Root {
    pub verdict: String,
    pub job: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub job_uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cron_job: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduled_time: Option<String>,
    pub reason: String,
    pub message: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<CauseJson>,
}

impl From<&JobVerdict> for Root {
    /// A client that may write a Job's status can put anything there, so all texts are cut.
    fn from(root: &JobVerdict) -> Root {
        let word = |text: &str| api::text::line(text, REASON_MAX);
        Root {
            verdict: word(&root.verdict),
            job: word(&root.job),
            job_uid: word(&root.uid),
            cron_job: word(&root.cron_job),
            scheduled_time: time::opt(&root.scheduled_time).map(time::rfc3339),
            reason: word(&root.reason),
            message: api::text::line(&root.message, TEXT_MAX),
            causes: CauseJson::all(&cause::bounded(&root.causes, api::verdict::CAUSES_MAX)),
        }
    }
}

/// The names of what a root cause keeps from running.
#[derive(Debug, Default)]
pub struct Blocked {
    pub jobs: Vec<String>,
    pub cron_jobs: Vec<String>,
}

impl Details {
    pub fn blocking(self, Blocked { mut jobs, cron_jobs }: Blocked) -> Details {
        let blocked_count = Some(jobs.len()).filter(|count| *count > 0);
        jobs.truncate(NAMES_MAX);
        Details { blocked_jobs: jobs, blocked_count, blocked_cron_jobs: cron_jobs, ..self }
    }

    pub fn of_cron_job(cron_job: &CronJob) -> Details {
        let (namespace, name) = (cron_job.namespace(), cron_job.name());
        Details {
            namespace: namespace.to_owned(),
            cron_job: name.to_owned(),
            cron_job_uid: cron_job.uid().to_owned(),
            command: Command::on("raftsman cron history", name, namespace).line().to_owned(),
            ..Details::default()
        }
    }

    /// For a scheduled time without a Job.
    pub fn of_time(cron_job: &CronJob, at: Option<Instant>) -> Details {
        Details {
            scheduled_time: at.map(time::rfc3339),
            scheduled_local_time: at.map(|at| cron_local_time::in_zone_of(cron_job, at)),
            ..Details::of_cron_job(cron_job)
        }
    }

    pub fn of_job(job: &Job, cron_job: Option<&CronJob>, now: Instant) -> Details {
        let (namespace, name, original) = (job.namespace(), job.name(), retry::known_as(job));
        let was_changed = |cron_job| super::runs(cron_job).iter().any(|run| run.changed && run.name == original);
        Details {
            namespace: namespace.to_owned(),
            job: name.to_owned(),
            job_uid: job.uid().to_owned(),
            verdict: Verdict::of(job, now).word().to_owned(),
            retry_of: if original == name { String::new() } else { api::text::line(original, REASON_MAX) },
            scheduled_time: cron_job.and(cron_run::scheduled_time(job)).map(time::rfc3339),
            scheduled_local_time: cron_job.and(cron_local_time::text(job)),
            changed: cron_job.is_some_and(|cron_job| cron_run::is_trial(job) || was_changed(cron_job)),
            command: Command::on("raftsman job why", name, namespace).flag("--uid", job.uid()).line().to_owned(),
            ..cron_job.map(Details::of_cron_job).unwrap_or_default()
        }
    }

    /// Adds the Job's cause and next step.
    pub fn explained(self, (why, causes): (api::why::Why, Vec<cause::Cause>)) -> Details {
        let causes = CauseJson::all(&cause::bounded(&causes, api::verdict::CAUSES_MAX));
        Details { reason: why.reason, message: why.line, causes, next_step: why.next_step, ..self }
    }

    /// Identifies the CronJob, or else the Job with its retries.
    pub fn subject(&self) -> (&str, &str) {
        let name = [&self.cron_job_uid, &self.retry_of].into_iter().find(|name| !name.is_empty());
        (&self.namespace, name.unwrap_or(&self.job))
    }
}

/// A hash of the parts that identify a fact, so that every server gives that fact the same id.
pub fn id(parts: &[&str]) -> String {
    format!("msg_{}", hex::encode(&Sha256::digest(parts.join("\n"))[..16]))
}

impl Event {
    /// `fact` identifies what happened among the events of this type. Texts are cut, and made printable.
    pub fn new(r#type: EventType, fact: &[&str], now: Instant, mut data: Details) -> Event {
        data.reason = api::text::line(&data.reason, REASON_MAX);
        data.message = api::text::line(&data.message, TEXT_MAX);
        data.next_step = api::text::line(&data.next_step, STEP_MAX);
        Event { id: id(&[r#type.as_str(), &fact.join("\n")]), r#type, timestamp: time::rfc3339(now), data }
    }

    /// The outbox key. Two objects in one Commit can report the same fact, and a transaction must not write a key twice, so
    /// the key also depends on the `source`.
    pub fn key(&self, source: &str) -> String {
        format!("{OUTBOX}{}", id(&[&self.id, source]))
    }
}

/// The value of an outbox key. One entry serves all receivers, and is deleted when none is left.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry<E = Event> {
    /// The UIDs of the webhooks that have not received it yet.
    pub receivers: Vec<String>,
    pub event: E,
}

impl Entry<&Event> {
    pub fn put(&self, key: &str) -> Change {
        let value = serde_json::to_vec(self).expect("an event has no maps");
        Change::Put { key: key.to_owned(), value: value.into(), lease: 0 }
    }
}
