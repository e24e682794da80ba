//! Prints what a node has done differently than the Job asked. Mostly, only the events of its Pods say so.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use api::checkpoint;
use api::job_state::CONTROLLER_UID;
use api::meta::Object;
use client::{Client, ListOptions};
use proto::batch_v1::Job;
use proto::core_v1::{Event, Pod};

use crate::job::command::pod_spec;
use crate::workload::delivery::report;

const REASONS: [&str; 4] = ["DevicesNotFiltered", "HostPathCreated", "HostPathMissing", "LimitsNotEnforced"];
/// A node collects its events for a second, so a short Job ends before they are written.
const EVENT_DELAY: Duration = Duration::from_secs(2);
/// A larger array is not short, and its Pods are costly to list.
const SHORT_TASKS_MAX: i32 = 100;
const POLL_MAX: Duration = Duration::from_secs(60);

pub struct NodeWarnings<'a> {
    client: &'a Client,
    job: &'a Job,
    printed: HashSet<String>,
}

impl<'a> NodeWarnings<'a> {
    pub fn new(client: &'a Client, job: &'a Job) -> Self {
        NodeWarnings { client, job, printed: HashSet::new() }
    }

    fn are_possible(&self) -> bool {
        pod_spec(self.job).is_some_and(|pod| {
            pod.volumes.iter().flat_map(|volume| &volume.volume_source).any(|source| source.host_path.is_some())
                || pod.containers.iter().flat_map(|it| &it.resources).any(|resources| !resources.limits.is_empty())
        })
    }

    pub async fn follow(&mut self) -> Infallible {
        let mut pause = EVENT_DELAY;
        while self.are_possible() || self.may_restart() {
            tokio::time::sleep(pause).await;
            self.print_restarts().await;
            if self.are_possible() {
                self.print().await;
            }
            pause = POLL_MAX.min(pause * 2);
        }
        std::future::pending().await
    }

    /// Prints the rest, after the Job has ended.
    pub async fn finish(&mut self) {
        self.print_restarts().await;
        if self.are_possible() {
            tokio::time::timeout(EVENT_DELAY, self.wait_for_events()).await.ok();
            self.print().await;
        }
    }

    fn may_restart(&self) -> bool {
        pod_spec(self.job).and_then(checkpoint::of_pod).is_some() || api::requeue::limit(self.job).is_some()
    }

    /// These are in the Job's status, because a preempted Pod is gone.
    async fn print_restarts(&mut self) -> Option<()> {
        self.may_restart().then_some(())?;
        let job: Job = self.client.get(self.job.namespace(), self.job.name()).await.ok()?;
        let status = job.status?;
        if let Some(count @ 1..) = status.restarts.map(|it| it.continuations) {
            let message = format!("continuing past the queue's run time limit, from a checkpoint ({count} so far)");
            if self.printed.insert(message.clone()) {
                report("raftsman", &message);
            }
        }
        for incident in status.incidents {
            let is_problem = [checkpoint::FAILED, checkpoint::NOT_CONTINUED, api::requeue::NODE_FAILURE]
                .contains(&incident.reason.as_str());
            let message = format!("Pod {} {}", incident.last_pod, api::why::failure::describe(&incident));
            if is_problem && self.printed.insert(message.clone()) {
                report("Warning", &message);
            }
        }
        Some(())
    }

    /// The warnings precede the event `Created`.
    async fn wait_for_events(&self) -> Option<()> {
        if self.job.spec.as_ref()?.completions > Some(SHORT_TASKS_MAX) {
            return None;
        }
        let pod = self.pods().await?.pop()?;
        while self.events(format!("involvedObject.uid={},reason=Created", pod.uid())).await?.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Some(())
    }

    /// The caller need not be allowed to list events.
    async fn print(&mut self) -> Option<()> {
        let mut events = self.events("type=Warning".to_owned()).await?;
        events.retain(|event| REASONS.contains(&event.reason.as_str()) && !self.printed.contains(&event.message));
        let pods = if events.is_empty() { Vec::new() } else { self.pods().await? };
        let uids: HashSet<&str> = pods.iter().map(Object::uid).collect();
        for Event { involved_object, message, .. } in events {
            if involved_object.is_some_and(|pod| uids.contains(&*pod.uid)) && self.printed.insert(message.clone()) {
                report("Warning", &message);
            }
        }
        Some(())
    }

    async fn events(&self, field_selector: String) -> Option<Vec<Event>> {
        let options = ListOptions { field_selector, ..ListOptions::namespace(self.job.namespace()) };
        Some(self.client.list::<Event>(options).await.ok()?.items)
    }

    async fn pods(&self) -> Option<Vec<Pod>> {
        let label_selector = format!("{CONTROLLER_UID}={}", self.job.uid());
        let options = ListOptions { label_selector, ..ListOptions::namespace(self.job.namespace()) };
        Some(self.client.list::<Pod>(options).await.ok()?.items)
    }
}
