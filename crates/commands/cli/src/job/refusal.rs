//! Why the API rejects a Job's Pods, for example under Pod Security. Only the Job's events say so.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;

use api::job_state::JobState;
use api::meta::Object;
use api::time::{self, Instant};
use client::{Client, ListOptions};
use proto::batch_v1::Job;
use proto::core_v1::Event;
use tokio::sync::watch;

use crate::workload::delivery::report;

const POLL_EVERY: Duration = Duration::from_secs(2);

/// A Job that should have Pods and has none.
#[derive(Clone, Debug)]
pub struct Stalled {
    /// How messages name it.
    label: String,
    namespace: String,
    uid: String,
    /// The end of its back-off. It created a Pod after any earlier rejection.
    since: Option<Instant>,
}

impl Stalled {
    pub fn of(job: &Job, label: &str) -> Option<Stalled> {
        let status = job.status.as_ref();
        let is_stalled = JobState::of(job) == JobState::Running && status.is_none_or(|status| status.active == 0);
        is_stalled.then(|| Stalled {
            label: label.to_owned(),
            namespace: job.namespace().to_owned(),
            uid: job.uid().to_owned(),
            since: status.and_then(|status| time::from_micro_time(&status.back_off?.until?)),
        })
    }

    /// The API's latest reason, if it rejects the Job's Pods.
    pub async fn cause(&self, client: &Client) -> Option<String> {
        self.cause_in(&rejections(client, &self.namespace).await)
    }

    fn cause_in(&self, rejections: &HashMap<String, Event>) -> Option<String> {
        let seconds = |time: Option<Instant>| time.map(|time| time.timestamp());
        let event = rejections
            .get(&self.uid)
            .filter(|event| seconds(time::opt(&event.last_timestamp)) >= seconds(self.since))?;
        Some(event.message.trim_start_matches("Error creating: ").to_owned())
    }
}

/// The latest event about a rejected Pod of each Job, by UID. An empty namespace means all.
async fn rejections(client: &Client, namespace: &str) -> HashMap<String, Event> {
    let options = ListOptions { field_selector: "reason=FailedCreate".into(), ..ListOptions::namespace(namespace) };
    // This only explains a wait, so the caller need not be allowed to list events.
    let mut events = client.list::<Event>(options).await.map(|page| page.items).unwrap_or_default();
    events.sort_by_key(|event| event.resource_version().parse::<u64>().ok());
    events.into_iter().filter_map(|event| Some((event.involved_object.as_ref()?.uid.clone(), event))).collect()
}

/// Warns once about each rejection of the Jobs in `stalled`, which are keyed by UID.
pub async fn report_all(client: &Client, stalled: watch::Receiver<HashMap<String, Stalled>>) -> Infallible {
    let mut reported = HashSet::new();
    loop {
        let jobs = stalled.borrow().clone();
        if let Some(first) = jobs.values().next() {
            let is_shared = jobs.values().all(|job| job.namespace == first.namespace);
            let events = rejections(client, if is_shared { &first.namespace } else { "" }).await;
            for (job, cause) in jobs.values().filter_map(|job| Some((job, job.cause_in(&events)?))) {
                if reported.insert((job.uid.clone(), cause.clone())) {
                    report("Warning", &format!("Job {} cannot create Pods: {cause}", job.label));
                }
            }
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
