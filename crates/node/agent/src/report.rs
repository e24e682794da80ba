//! Statuses on their way to the API server: coalesced by Pod, sent many to a Commit, repeated until they are answered.
//!
//! ```text
//!  workers ── latest status per Pod ──▶ pending ── up to 28 groups of 8 ──▶ Commit
//!                                          ▲                                   │ refused group: its Pods one by one
//!                                          └──────── unknown outcome ──────────┘ (a status is the same however often)
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::kind::Kind;
use client::{Client, Group, GroupResult, Write};
use pacing::{Backoff, Rate, TokenBucket};
use parking_lot::Mutex;
use proto::core_v1::{Pod, PodStatus};
use proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use tokio::sync::{Notify, oneshot};

use crate::types::is_terminal;

/// Pods of one group: one that is refused makes all of them go alone.
const GROUP_PODS: usize = 8;
/// What one Commit takes.
const COMMIT_PODS: usize = GROUP_PODS * client::commit::COMMIT_GROUPS_MAX;
/// A moment for more statuses to come together; far below what a person notices.
const LINGER: Duration = Duration::from_millis(8);
/// Other work waits for a final status, so it does not linger, unless Pods end so often that there is something to batch.
const PROMPT: Rate = Rate { per_second: 10.0, burst: 20.0 };
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));

/// The API's answer to a report.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Answer {
    Stored,
    /// There is no such Pod any more.
    Gone,
    /// It will never be taken: the Pod has ended otherwise meanwhile, say.
    Refused,
}

/// What names a Pod to the API.
#[derive(Clone, Debug)]
pub struct PodName {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

enum Report {
    Status(Box<PodStatus>),
    /// The Pod is over on this node: its object may go.
    Over,
}

struct Pending {
    pod: PodName,
    report: Report,
    answers: Vec<oneshot::Sender<Answer>>,
}

/// Takes reports of all workers of the process.
#[derive(Default)]
pub struct Reporter {
    pending: Mutex<HashMap<String, Pending>>,
    wake: Notify,
}

impl Reporter {
    /// Reports a status, replacing one of the same Pod that has not been sent.
    pub fn status(&self, pod: &PodName, status: PodStatus) -> oneshot::Receiver<Answer> {
        self.put(pod, Report::Status(Box::new(status)))
    }

    /// Asks for the Pod's removal.
    pub fn delete(&self, pod: &PodName) -> oneshot::Receiver<Answer> {
        self.put(pod, Report::Over)
    }

    fn put(&self, pod: &PodName, report: Report) -> oneshot::Receiver<Answer> {
        let (sender, receiver) = oneshot::channel();
        let mut pending = self.pending.lock();
        match pending.get_mut(&pod.uid) {
            Some(waiting) => {
                waiting.report = report;
                waiting.answers.push(sender);
            }
            None => {
                pending.insert(pod.uid.clone(), Pending { pod: pod.clone(), report, answers: vec![sender] });
            }
        }
        drop(pending);
        self.wake.notify_one();
        receiver
    }

    /// Sends until it is dropped.
    pub async fn run(self: Arc<Self>, client: Client) {
        let (mut backoff, mut prompt) = (RETRY, TokenBucket::default());
        loop {
            self.wake.notified().await;
            if !(self.has_final_status() && prompt.take(PROMPT, 1.0, Instant::now())) {
                tokio::time::sleep(LINGER).await;
            }
            loop {
                let batch = self.take();
                if batch.is_empty() {
                    break;
                }
                let unknown = self.send(&client, batch, GROUP_PODS).await;
                if unknown == 0 {
                    backoff.reset();
                    continue;
                }
                tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
            }
        }
    }

    fn has_final_status(&self) -> bool {
        self.pending
            .lock()
            .values()
            .any(|it| matches!(&it.report, Report::Status(status) if is_terminal(&status.phase)))
    }

    fn take(&self) -> Vec<Pending> {
        let mut pending = self.pending.lock();
        if pending.len() <= COMMIT_PODS {
            return pending.drain().map(|(_, report)| report).collect();
        }
        let uids: Vec<String> = pending.keys().take(COMMIT_PODS).cloned().collect();
        uids.iter().filter_map(|uid| pending.remove(uid)).collect()
    }

    /// Gives the number of reports whose fate is unknown; they wait again.
    async fn send(&self, client: &Client, batch: Vec<Pending>, group_pods: usize) -> usize {
        let mut chunks: Vec<Vec<Pending>> = Vec::with_capacity(batch.len() / group_pods + 1);
        for report in batch {
            match chunks.last_mut() {
                Some(chunk) if chunk.len() < group_pods => chunk.push(report),
                _ => chunks.push(vec![report]),
            }
        }
        let groups = chunks
            .iter()
            .map(|chunk| Group { writes: chunk.iter().map(write).collect(), ..Group::default() })
            .collect();
        let results = match client.commit(groups).await {
            Ok(results) => results,
            Err(error) => chunks.iter().map(|_| GroupResult::Unknown { error: error.to_string() }).collect(),
        };
        let mut unknown = 0;
        let mut alone = Vec::new();
        for (chunk, result) in chunks.into_iter().zip(results) {
            match result {
                GroupResult::Committed { .. } => answer(chunk, Answer::Stored),
                GroupResult::Refused { .. } if chunk.len() > 1 => alone.extend(chunk),
                GroupResult::Refused { status, .. } => match verdict(&status, is_gone(client, &chunk[0].pod)).await {
                    Some(verdict) => {
                        if verdict == Answer::Refused {
                            let pod = &chunk[0].pod;
                            tracing::warn!(pod = %pod.name, namespace = %pod.namespace, "status update rejected: {}", status.message);
                        }
                        answer(chunk, verdict);
                    }
                    None => unknown += self.put_back(chunk),
                },
                GroupResult::Unknown { error } => {
                    tracing::debug!(%error, "no response to Pod status updates; retrying");
                    unknown += self.put_back(chunk);
                }
            }
        }
        if !alone.is_empty() {
            unknown += Box::pin(self.send(client, alone, 1)).await;
        }
        unknown
    }

    /// A newer report that came meanwhile stays, and answers for both.
    fn put_back(&self, chunk: Vec<Pending>) -> usize {
        let count = chunk.len();
        let mut pending = self.pending.lock();
        for mut report in chunk {
            match pending.get_mut(&report.pod.uid) {
                Some(newer) => newer.answers.append(&mut report.answers),
                None => {
                    pending.insert(report.pod.uid.clone(), report);
                }
            }
        }
        count
    }
}

fn answer(chunk: Vec<Pending>, answer: Answer) {
    for sender in chunk.into_iter().flat_map(|report| report.answers) {
        // A worker that no longer listens has no use for it.
        let _ = sender.send(answer);
    }
}

/// What a refusal means; `None`: try again.
async fn verdict(status: &proto::meta_v1::Status, is_gone: impl Future<Output = bool>) -> Option<Answer> {
    match status.code {
        404 => Some(Answer::Gone),
        // A Conflict has no cause that tells another UID from a concurrent write.
        409 => is_gone.await.then_some(Answer::Gone),
        429 | 500.. => None,
        _ => Some(Answer::Refused),
    }
}

/// Whether the Pod has been deleted. Another one may have its name by now, and is forbidden if it is on another node.
async fn is_gone(client: &Client, pod: &PodName) -> bool {
    match client.get::<Pod>(&pod.namespace, &pod.name).await {
        Ok(stored) => stored.metadata.is_some_and(|metadata| metadata.uid != pod.uid),
        Err(error) => error.is_not_found() || error.reason() == "Forbidden",
    }
}

fn write(pending: &Pending) -> Write {
    let pod = &pending.pod;
    match &pending.report {
        Report::Status(status) => Write::update_status(Pod {
            metadata: Some(ObjectMeta {
                namespace: pod.namespace.clone(),
                name: pod.name.clone(),
                uid: pod.uid.clone(),
                ..ObjectMeta::default()
            }),
            spec: None,
            status: Some((**status).clone()),
        }),
        Report::Over => Write::delete(
            Pod::INFO,
            &pod.namespace,
            &pod.name,
            DeleteOptions {
                grace_period_seconds: Some(0),
                preconditions: Some(Preconditions { uid: Some(pod.uid.clone()), resource_version: None }),
                ..DeleteOptions::default()
            },
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str) -> PodName {
        PodName { namespace: "n".into(), name: uid.into(), uid: uid.into() }
    }

    #[test]
    fn the_newest_status_of_a_pod_is_sent_and_answers_all() {
        let reporter = Reporter::default();
        let phase = |phase: &str| PodStatus { phase: phase.into(), ..PodStatus::default() };
        let mut first = reporter.status(&pod("a"), phase("Running"));
        let mut second = reporter.status(&pod("a"), phase("Succeeded"));
        let mut batch = reporter.take();
        assert_eq!(batch.len(), 1);
        assert!(matches!(&batch[0].report, Report::Status(status) if status.phase == "Succeeded"));
        // Its outcome is unknown, and a newer one has come.
        let _third = reporter.delete(&pod("a"));
        reporter.put_back(std::mem::take(&mut batch));
        let batch = reporter.take();
        assert!(matches!(batch[0].report, Report::Over));
        answer(batch, Answer::Stored);
        assert_eq!((first.try_recv(), second.try_recv()), (Ok(Answer::Stored), Ok(Answer::Stored)));
    }

    #[tokio::test]
    async fn refusals_are_told_apart() {
        for (code, is_gone, expected) in [
            (404, false, Some(Answer::Gone)),
            (409, true, Some(Answer::Gone)),
            (409, false, None),
            (503, true, None),
            (422, true, Some(Answer::Refused)),
        ] {
            let status = proto::meta_v1::Status { code, ..Default::default() };
            assert_eq!(verdict(&status, async { is_gone }).await, expected, "{code}");
        }
    }
}
