//! Feeds the quorum [`Detector`] and carries out its decisions. A tick never waits for Raft, which a hung disk can block.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use proto::member_fault::MemberFault;
use tokio::sync::Notify;

use super::{Leadership, Reach, barrier};
use crate::raft::log::Activity;
use crate::raft::quorum::{Detector, QuorumLoss, Sample, TICK};
use crate::raft::types::{LogId, TypeConfig};

pub struct Monitor {
    pub reach: Arc<Reach>,
    pub log: Activity,
    pub steps: Arc<AtomicU64>,
}

impl Monitor {
    pub async fn run(self) {
        let probe = Notify::new();
        tokio::join!(self.tick(&probe), self.probe(&probe), self.report());
    }

    async fn tick(&self, probe: &Notify) {
        let reach = &self.reach;
        let (metrics, mut acknowledged) = (reach.raft.metrics(), None);
        let mut resigned = None;
        loop {
            tokio::time::sleep(reach.network.links.timing.scale(TICK)).await;
            let leadership = reach.leadership_now();
            if resigned != Some(leadership) && self.resign_if_ineligible(leadership) {
                resigned = Some(leadership);
            }
            let known_loss = self.known_loss(resigned == Some(leadership));
            let sample = {
                let metrics = metrics.borrow_watched();
                let before = std::mem::replace(&mut acknowledged, metrics.last_quorum_acked);
                self.sample(&metrics, acknowledged.is_some() && acknowledged != before, known_loss)
            };
            reach.detect(|detector| detector.tick(&sample));
            reach.update_candidacy();
            if reach.quorum.borrow().needs_probe() {
                probe.notify_one();
            }
            let hands_over = reach.quorum.borrow().should_hand_over(&sample);
            if hands_over && let Some(to) = reach.heirs().first() {
                // Heartbeats end even if the transfer fails, or if Raft is blocked, so the others elect a leader.
                let _queued = reach.raft.trigger().transfer_leader(*to).now_or_never();
            }
        }
    }

    /// Returns whether it has started a transfer. That ends its heartbeats for the rest of the term, so the others elect a
    /// leader even if the request or the last entries never reach the successor.
    fn resign_if_ineligible(&self, leadership: Leadership) -> bool {
        let reach = &self.reach;
        if leadership.leader != Some(reach.id) || !reach.eligibility.lock().should_resign() {
            return false;
        }
        let successor = reach.heirs().into_iter().find(|heir| reach.eligibility.lock().is_successor(*heir));
        let Some(successor) = successor else { return false };
        let is_queued = reach.raft.trigger().transfer_leader(successor).now_or_never().is_some();
        if is_queued {
            tracing::warn!("this member cannot serve a majority; transferring leadership to member {successor:x}");
        }
        is_queued
    }

    /// Lets clients and the controllers' lock move at once, instead of after a timeout.
    fn known_loss(&self, has_resigned: bool) -> Option<QuorumLoss> {
        if self.reach.eligibility.lock().fault() == Some(MemberFault::LargeMessagesLost) {
            Some(QuorumLoss::LargeMessagesLost)
        } else {
            has_resigned.then_some(QuorumLoss::Resigned)
        }
    }

    fn sample(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        is_acknowledged: bool,
        known_loss: Option<QuorumLoss>,
    ) -> Sample {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let own = metrics.replication.as_ref().and_then(|matched| matched.get(&self.reach.id));
        Sample {
            is_only_voter: metrics.membership_config.voter_ids().eq([self.reach.id]),
            is_acknowledged,
            log_write: self.log.current_write(),
            steps: self.steps.load(Ordering::Relaxed),
            last_index: metrics.last_log_index.unwrap_or(0),
            committed: index(metrics.local_committed),
            applied: index(metrics.last_applied),
            durable_as_leader: own.copied().map(index),
            known_loss,
        }
    }

    /// A heartbeat proves neither that the leader has a quorum nor that it can be reached. A read index proves both.
    async fn probe(&self, wanted: &Notify) {
        loop {
            wanted.notified().await;
            barrier::probe(&self.reach).await;
        }
    }

    async fn report(&self) {
        let mut quorum = self.reach.quorum.subscribe();
        // Every member starts without a quorum.
        drop(quorum.wait_for(|detector| detector.loss().is_none()).await);
        while quorum.changed().await.is_ok() {
            let loss = Detector::loss(&quorum.borrow_and_update());
            match loss {
                Some(loss) => tracing::warn!("this member has lost the quorum: {loss}"),
                None => tracing::info!("this member has regained the quorum"),
            }
        }
    }
}
