//! Keeps a worker and its Pod's API object in step: takes in changes, and reports the status.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::silence::NODE_LOST;
use chrono::Utc;
use prost::Message;
use proto::core_v1::Pod;
use tokio::sync::oneshot::Receiver;

use super::life::{self, Life};
use super::mailbox::News;
use super::{Finished, ORPHAN_GRACE, Worker, decide, ephemeral, status};
use crate::node::residents::{Blame, Notice};
use crate::report::Answer;
use crate::sandbox::Sandboxes;
use crate::types::{members, spec};

/// The grace period of a running Pod that was force-deleted. It is the kubelet's minimum.
const REMOVED_GRACE_S: i64 = 2;
const TEAR_DOWN_AGAIN: Duration = Duration::from_secs(10);

impl Worker {
    pub(super) fn hear(&mut self, news: News) {
        match news {
            // A restore has brought the Pod back. It gets a new worker when this one has cleaned up.
            News::Changed(_) if self.gone => {}
            News::Changed(pod) => self.update(*pod),
            News::Gone => {
                // Removed without a grace period: what still runs has to end all the same.
                self.gone = true;
                let metadata = self.pod.metadata.get_or_insert_default();
                metadata.deletion_timestamp.get_or_insert_with(|| api::time::to_time(Utc::now()));
                // Also when it had been given a longer grace before.
                let most = if self.is_provisional { ORPHAN_GRACE.as_secs().cast_signed() } else { REMOVED_GRACE_S };
                let grace = metadata.deletion_grace_period_seconds.unwrap_or(most);
                metadata.deletion_grace_period_seconds = Some(grace.min(most));
            }
        }
        self.save_checkpoint();
    }

    fn update(&mut self, mut pod: Pod) {
        self.shared.containers.take_in(&mut pod);
        ephemeral::append(pod.spec.get_or_insert_default(), &spec(&self.pod).ephemeral_containers);
        self.lives.resize(members(spec(&pod)).count(), Life::default());
        if self.is_provisional {
            self.reconcile_checkpoint(&pod);
        }
        // Another start time would be that of an agent that has taken the node over.
        let started = pod.status.as_ref().and_then(|status| api::time::opt(&status.start_time));
        self.is_accepted |= started.is_some_and(|at| at.timestamp() == self.since.timestamp());
        let stored = self.mailbox.take_relisted().then(|| pod.status.clone());
        let is_ahead = self.reported.is_some() || self.has_ended() || self.is_provisional;
        life::keep_own_status(self.pod.status.take(), &mut pod, is_ahead);
        self.must_report |= stored.is_some_and(|stored| stored != pod.status);
        let was_stopping =
            self.is_ending() && (self.is_provisional || self.lives.iter().any(|life| life.stop_by.is_some()));
        self.pod = pod;
        self.note_rank_0();
        if was_stopping && !self.is_ending() && !self.has_ended() {
            // Its containers have had their stop signal, so an exit code of 0 no longer means that the work is done.
            let why = "The Pod was terminating when a restore undid its deletion".to_owned();
            self.leave(Notice { why, blame: Blame::Node });
        }
    }

    /// A start that is over at once is told by the status that follows.
    pub(super) fn report_when_it_matters(&mut self) {
        if self.lives.iter().any(|life| life.is_running() || life.blocked.is_some())
            && self.ends.len() < self.lives.len()
        {
            self.report(false);
        }
    }

    /// Reports the status if it has changed, and returns the channel for the response.
    pub(super) fn report(&mut self, over: bool) -> Option<Receiver<Answer>> {
        self.note_devices();
        self.metrics.set_running(self.lives.iter().filter(|life| life.is_running()).count());
        let mut circumstances = self.circumstances(self.shared.renewals.standing());
        circumstances.now = self.exited_at.unwrap_or(circumstances.now);
        circumstances.now =
            decide::finished_in_time(&self.pod, &self.lives, circumstances).unwrap_or(circumstances.now);
        let mut status = status::status(&self.pod, &self.lives, self.sandbox.status(), circumstances, over, &self.node);
        if !over && self.node_check.holds_answer(&self.pod) {
            status.observed_ping =
                self.pod.status.as_ref().map(|before| before.observed_ping.clone()).unwrap_or_default();
        }
        if self.is_provisional {
            self.pod.status = Some(status);
            self.save_checkpoint();
            return None;
        }
        let mut hasher = DefaultHasher::new();
        status.encode_to_vec().hash(&mut hasher);
        let hash = hasher.finish();
        if (self.reported == Some(hash) && !self.must_report) || self.gone {
            return None;
        }
        (self.reported, self.must_report) = (Some(hash), false);
        self.pod.status = Some(status.clone());
        self.save_checkpoint();
        Some(self.shared.reporter.status(&self.name, status))
    }

    /// The last status, and the removal of a deleted Pod; `None`: something else came to be done first.
    pub(super) async fn finish(&mut self) -> Option<Finished> {
        self.keeps_checkpoint = false;
        if self.gone {
            return Some(Finished::Gone);
        }
        // What was given up with this node takes no further status.
        let is_lost = self.pod.status.as_ref().is_some_and(|status| status.reason == NODE_LOST);
        let silent = self.has_ended() && !self.must_report && (self.reported.is_none() || is_lost);
        let answer = if silent { None } else { self.report(true) };
        self.count_outcome();
        self.save_outcome();
        if let Some(answer) = answer
            && answered(answer).await == Answer::Gone
        {
            self.gone = true;
            return None;
        }
        // Only now, so that no other Pod gets the address while the API shows this one as running.
        let sandboxes = &self.shared.containers.sandboxes;
        if self.shared.fitness.disk.fault().is_some() {
            // The teardown may hang until the repair, and a drain must not wait for that.
            let fitness = self.shared.fitness.clone();
            let teardown = keep_tearing_down(Arc::downgrade(sandboxes), self.name.uid.clone());
            threads::spawn(async move {
                fitness.disk.responsive().await;
                teardown.await;
            });
        } else if let Err(error) = Box::pin(sandboxes.tear_down(&self.name.uid)).await {
            tracing::warn!(pod = %self.name.name, %error, "cannot tear down the sandbox of a finished Pod; retrying");
            threads::spawn(keep_tearing_down(Arc::downgrade(sandboxes), self.name.uid.clone()));
        }
        while let Some(news) = self.mailbox.try_take() {
            self.hear(news);
        }
        if self.gone || self.must_report {
            return None;
        }
        if self.is_ending() {
            let answer = self.shared.reporter.delete(&self.name);
            // A Pod with finalizers stays until their controllers remove them.
            if answered(answer).await == Answer::Gone {
                self.gone = true;
                return None;
            }
        }
        Some(Finished::Reported)
    }
}

/// The Pod's object may stay for long, and must not hold an address or a claim until it is deleted.
async fn keep_tearing_down(sandboxes: Weak<Sandboxes>, pod_uid: String) {
    loop {
        tokio::time::sleep(TEAR_DOWN_AGAIN).await;
        let Some(sandboxes) = sandboxes.upgrade() else { return };
        if sandboxes.tear_down(&pod_uid).await.is_ok() {
            return;
        }
    }
}

async fn answered(answer: Receiver<Answer>) -> Answer {
    // A reporter that is gone means that the process ends.
    answer.await.unwrap_or(Answer::Stored)
}
