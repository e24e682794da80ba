//! Holds back a Pod's final status until its connections have drained, and reports what they have lost.

use std::time::{Duration, Instant};

use api::condition;
use api::silence::{NODE_LOST, NODE_UNREACHABLE};
use api::why::unsent_data::{self, CONDITION, LOST, UNCONFIRMED};
use chrono::Utc;
use proto::core_v1::{PodCondition, PodStatus};
use shim::clock::boot_ns;

use super::Worker;
use super::life::Life;
use crate::node::residents::Seat;
use crate::sandbox::{self, Drain, DrainState};

/// A shorter drain costs no status update.
const REPORT_AFTER: Duration = Duration::from_secs(1);

impl Worker {
    /// All of the Pod's containers have exited for good.
    pub(super) async fn drain(&mut self) {
        let (sandboxes, uid) = (self.shared.containers.sandboxes.clone(), self.name.uid.clone());
        self.seat.iter().for_each(Seat::withdraw);
        let mut drain = Drain::open(&sandboxes, &uid);
        drain.set_fenced_after(self.ends_after);
        self.exited_at = Some(drain.began().into());
        let drained = match drain.step(self.fencing()).await {
            // The Pod may have been evicted for the space that its volumes take.
            Ok(Some(delay)) => tokio::join!(self.keep_draining(&mut drain, delay), sandboxes.release_volumes(&uid)).0,
            over => over.map(drop),
        };
        let loss =
            drained.map_or_else(|error| Some((UNCONFIRMED, error.to_string())), |()| drain.progress().describe());
        let is_known = self.pod.status.as_ref().and_then(unsent_data::of_pod).is_some();
        let Some((reason, message)) = loss else {
            if !is_known {
                self.pod.status.get_or_insert_default().conditions.retain(|known| known.r#type != CONDITION);
            }
            return;
        };
        if !is_known {
            tracing::warn!(pod = %self.name.name, "{message}");
            self.shared.teller.of_pod(&self.pod, reason, &message);
        }
        self.set_unsent_data(reason, message.clone());
        if drain.progress().has(DrainState::Fenced) {
            self.fail_for_loss(NODE_UNREACHABLE, message);
        } else if drain.progress().has(DrainState::ShutDown) {
            self.fail_for_loss(LOST, message);
        }
    }

    async fn keep_draining(&mut self, drain: &mut Drain, first_delay: Duration) -> Result<(), sandbox::Error> {
        let (began, mut next, mut is_reported) = (Instant::now(), Some(first_delay), false);
        while let Some(delay) = next {
            if (self.must_report || !is_reported) && began.elapsed() >= REPORT_AFTER && !self.has_ended() {
                if let Some((_, message)) = drain.progress().describe() {
                    self.set_unsent_data(unsent_data::DRAINING, message);
                }
                self.report(false);
                is_reported = true;
            }
            if let Ok(news) = tokio::time::timeout(delay, self.mailbox.take()).await {
                self.hear(news);
            }
            self.catch_up().await;
            next = drain.step(self.fencing()).await?;
        }
        Ok(())
    }

    /// Set once the Pod may get a replacement, whose data must not be followed by this Pod's.
    fn fencing(&self) -> Option<DrainState> {
        let left = self.ends_after.and_then(|after| self.shared.renewals.standing().left(after, boot_ns()));
        let is_lost = self.pod.status.as_ref().is_some_and(|status| status.reason == NODE_LOST);
        (is_lost || left == Some(Duration::ZERO) || self.lives.iter().any(Life::is_fenced))
            .then_some(DrainState::Fenced)
    }

    fn set_unsent_data(&mut self, reason: &str, message: String) {
        let (r#type, status, reason) = (CONDITION.to_owned(), "True".to_owned(), reason.to_owned());
        let unsent = PodCondition { r#type, status, reason, message, ..PodCondition::default() };
        condition::set(&mut self.pod.status.get_or_insert_default().conditions, unsent, Utc::now());
    }

    /// The node has discarded data that the peer might have accepted, so an exit code of 0 does not mean success.
    fn fail_for_loss(&mut self, reason: &str, message: String) {
        if !self.has_ended() && self.pod.status.as_ref().is_none_or(|status| status.reason.is_empty()) {
            self.disrupt(&message);
            let (phase, reason) = ("Failed".to_owned(), reason.to_owned());
            self.conclude(PodStatus { phase, reason, message, ..PodStatus::default() });
        }
    }
}
