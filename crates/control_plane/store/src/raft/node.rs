//! This member of the raft group, in the store's own words.

mod barrier;
mod forward;
mod log_size;
mod membership;
mod monitor;
mod prober;
mod propose;
mod settings;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use parking_lot::Mutex;
use proto::member_fault::MemberFault;
use proto::raftsman_store_v1 as pb;
use proto::raftsman_store_v1::peer_server::PeerServer;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;

use self::barrier::Barrier;
use self::forward::Forward;
pub use self::forward::LeaderCalls;
pub use self::membership::{Membership, Reshape};
use self::monitor::Monitor;
use self::settings::settings;
use super::eligibility::Eligibility;
use super::log::LogStore;
use super::network::{Identity, Links, MESSAGE_BYTES_MAX, Network, PeerService};
use super::pending::Pending;
use super::quorum::{Detector, QuorumLoss};
use super::state::{Handle, SnapshotDir, StateMachine};
use super::types::{Peer, TypeConfig};
use crate::machine::Failure;
use crate::metrics::Metrics;
use crate::timing::Timing;

/// How long a member that was asked to lead may take until it does.
const TRANSFER_MAX: Duration = Duration::from_secs(2);

/// What a member needs to start.
pub struct NodeConfig {
    /// Who it is.
    pub identity: Arc<Identity>,
    /// Its connections to the others.
    pub links: Arc<Links>,
    /// Where snapshots lie.
    pub snapshots: SnapshotDir,
    /// Entries between two snapshots; 0 is the default.
    pub snapshot_entries: u64,
    /// Its proposals, which the machine's worker answers.
    pub pending: Arc<Pending>,
    /// Where proposals are counted.
    pub metrics: Metrics,
}

/// Why a proposal or a linearizable read has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unanswered {
    /// The machine refused the proposal.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// Nobody leads, or not this member, which was asked as leader. The proposal is certainly in no log.
    #[error("no leader")]
    NoLeader,
    /// The leader changed, and nobody knows whether the proposal was or will be applied.
    #[error("leader changed")]
    Unknown,
    /// There was no answer in time. Nobody knows whether the proposal was or will be applied.
    #[error("request timed out")]
    TimedOut,
    /// Too many entries wait to be applied here.
    #[error("too many requests")]
    TooManyRequests,
    /// The member has stopped.
    #[error("server stopped")]
    Stopped,
}

/// Who leads, and in which term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    /// Term of the group as this member knows it.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
}

/// Where raft stands on this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Status {
    /// Term and leader.
    pub leadership: Leadership,
    /// Last entry of the log.
    pub last_index: u64,
    /// Last entry applied.
    pub applied_index: u64,
    /// Whether this member only learns.
    pub learner: bool,
}

/// Raft here, and the way to the others.
pub struct Reach {
    id: u64,
    raft: Raft<TypeConfig, StateMachine>,
    network: Network,
    leadership: watch::Receiver<Leadership>,
    /// Notifies only when the detector's verdict changes.
    quorum: watch::Sender<Detector>,
    /// True from [`Node::open`] until [`Node::hand_over`].
    may_lead: Mutex<bool>,
    /// Notified by [`Node::open`].
    opened: Notify,
    eligibility: Arc<Mutex<Eligibility>>,
}

impl Reach {
    fn detect(&self, update: impl FnOnce(&mut Detector)) {
        self.quorum.send_if_modified(|detector| {
            let before = detector.loss();
            update(detector);
            detector.loss() != before
        });
    }

    fn set_may_lead(&self, may_lead: bool) {
        *self.may_lead.lock() = may_lead;
        self.update_candidacy();
    }

    /// A member starts no election while its disk hangs, or while it stands back for a better connected one.
    fn update_candidacy(&self) {
        let (may_lead, config) = (self.may_lead.lock(), self.raft.runtime_config());
        let withholds = self.eligibility.lock().withholds_campaigns();
        let elect = *may_lead && !withholds && !self.quorum.borrow().is_disk_hung();
        if config.is_elect_enabled() != elect {
            config.elect(elect);
        }
    }

    fn heirs(&self) -> Vec<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else { return Vec::new() };
        let voters = metrics.membership_config.voter_ids().filter(|id| *id != self.id);
        let mut heirs: Vec<_> = voters.map(|id| (replication.get(&id).copied().flatten(), id)).collect();
        heirs.sort();
        heirs.into_iter().rev().map(|(_, id)| id).filter(|id| !self.eligibility.lock().declines(*id)).collect()
    }

    fn leadership_now(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// The way to the member that leads; `None` where the membership does not know it.
    fn calls(&self, leader: u64) -> Option<LeaderCalls> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let peer = metrics.membership_config.membership().get_node(&leader)?;
        Some(LeaderCalls::new(&self.network, leader, peer))
    }
}

/// This member.
pub struct Node {
    reach: Arc<Reach>,
    pending: Arc<Pending>,
    forward: Forward,
    barrier: Barrier,
    snapshots: SnapshotDir,
    fault: watch::Receiver<Option<String>>,
    metrics: Metrics,
    /// Uncompressed bytes that were appended to the log since its size last caused a snapshot.
    appended: Arc<AtomicU64>,
    /// Aborted when the node is dropped.
    _monitor: JoinSet<()>,
}

impl Node {
    /// Starts raft on an open log and machine. It takes no part in anything before `open`.
    pub async fn start(config: NodeConfig, log: LogStore, worker: Handle) -> Result<Self, io::Error> {
        let id = config.identity.member();
        let settings =
            Arc::new(settings(config.snapshot_entries, config.links.timing).validate().map_err(io::Error::other)?);
        let snapshots = config.snapshots.clone();
        let (activity, steps) = (log.activity(), worker.steps());
        let machine = StateMachine::new(worker, config.snapshots);
        let (fault, appended) = (log.fault(), log.appended());
        let network = Network { identity: config.identity, links: config.links };
        let raft = Raft::new(id, settings, network.clone(), log, machine).await.map_err(io::Error::other)?;
        let leadership = follow(&raft, network.links.clone(), config.metrics.clone());
        let quorum = watch::Sender::new(Detector::default());
        let reach = Arc::new(Reach {
            id,
            raft,
            network,
            leadership,
            quorum,
            may_lead: Mutex::new(false),
            opened: Notify::new(),
            eligibility: Arc::new(Mutex::new(Eligibility::new(id))),
        });
        let mut monitor = JoinSet::new();
        monitor.spawn(Monitor { reach: reach.clone(), log: activity, steps }.run());
        monitor.spawn(prober::run(reach.clone()));
        Ok(Self {
            _monitor: monitor,
            barrier: Barrier::start(reach.clone()),
            forward: Forward::new(config.pending.clone()),
            pending: config.pending,
            snapshots,
            fault,
            appended,
            metrics: config.metrics,
            reach,
        })
    }

    /// Whether this member has been in a group before.
    pub async fn initialized(&self) -> Result<bool, io::Error> {
        self.reach.raft.is_initialized().await.map_err(io::Error::other)
    }

    /// Founds the group of `members`, all with a vote. Only one of them may do it, once.
    pub async fn initialize(&self, members: Vec<Membership>) -> Result<(), io::Error> {
        let members: BTreeMap<u64, Peer> = members
            .into_iter()
            .map(|member| (member.id, Peer { name: member.name, peer_urls: member.peer_urls, ..Default::default() }))
            .collect();
        self.reach.raft.initialize(members).await.map_err(io::Error::other)
    }

    /// Takes part from now on: answers raft's calls, votes and stands for election.
    pub async fn open(&self) -> Result<(), io::Error> {
        let raft = &self.reach.raft;
        self.reach.network.identity.open();
        self.reach.set_may_lead(true);
        self.reach.opened.notify_one();
        if raft.is_initialized().await.map_err(io::Error::other)? && raft.voter_ids().eq([self.id()]) {
            // Alone, there is nobody to wait for.
            raft.trigger().elect(false).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// This member's id.
    pub fn id(&self) -> u64 {
        self.reach.id
    }

    /// This member's Raft timing.
    pub fn timing(&self) -> Timing {
        self.reach.network.links.timing
    }

    /// Who this member is.
    pub fn identity(&self) -> &Arc<Identity> {
        &self.reach.network.identity
    }

    /// Raft's calls, for the peer port.
    pub fn service(&self) -> InterceptedService<PeerServer<PeerService>, impl Interceptor + Clone + use<>> {
        let quorum = self.reach.quorum.subscribe();
        let service = PeerService {
            raft: self.reach.raft.clone(),
            snapshots: self.snapshots.clone(),
            quorum,
            eligibility: self.reach.eligibility.clone(),
        };
        let server = PeerServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX);
        InterceptedService::new(server, self.identity().guard())
    }

    /// Returns when this member has applied everything that was acknowledged anywhere before the call.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<(), Unanswered>> {
        Box::pin(async move { self.barrier.pass().await })
    }

    /// The entry that a follower must have applied to read everything acknowledged before the call.
    pub fn read_index(&self) -> BoxFuture<'_, Result<pb::LogId, Unanswered>> {
        Box::pin(async move { self.barrier.index().await.map(|id| super::codec::log_id(&id)) })
    }

    /// Whether this member leads, as a quorum confirmed after the call began.
    pub fn confirm_leadership(&self) -> BoxFuture<'_, Result<(), Unanswered>> {
        Box::pin(async move { self.barrier.index().await.map(|_| ()) })
    }

    /// The way to the leader; `None` where this member leads or knows of none.
    pub fn leader_calls(&self) -> Option<LeaderCalls> {
        let leader = self.reach.leadership_now().leader?;
        if leader == self.id() { None } else { self.reach.calls(leader) }
    }

    /// Whether this member leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.reach.leadership_now().leader == Some(self.id())
    }

    /// Returns when another leader is known than the one that `calls` go to, which may never respond.
    pub async fn leader_replaced(&self, calls: &LeaderCalls) {
        let mut leadership = self.leadership();
        drop(leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != calls.leader)).await);
    }

    /// Why this member is not part of a working quorum; `None` if it is, or during an ordinary election.
    pub fn quorum_loss(&self) -> Option<QuorumLoss> {
        self.reach.quorum.borrow().loss()
    }

    /// Why this member must not lead.
    pub fn member_fault(&self) -> Option<MemberFault> {
        let is_disk_hung = self.reach.quorum.borrow().is_disk_hung();
        if is_disk_hung { Some(MemberFault::DiskHung) } else { self.reach.eligibility.lock().fault() }
    }

    /// Whether another member has reported that it would resign as the leader.
    pub fn declines_leadership(&self, member: u64) -> bool {
        self.reach.eligibility.lock().declines(member)
    }

    /// Notifies when [`Node::quorum_loss`] changes.
    pub fn quorum(&self) -> watch::Receiver<Detector> {
        self.reach.quorum.subscribe()
    }

    /// Returns when this member has lost the quorum.
    pub fn quorum_lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut quorum = self.quorum();
        async move { drop(quorum.wait_for(|detector| detector.loss().is_some()).await) }
    }

    /// The leader, unless the quorum is lost. Raft itself keeps the last leader until it hears of an election.
    pub fn working_leader(&self) -> Option<u64> {
        self.reach.leadership_now().leader.filter(|_| self.quorum_loss().is_none())
    }

    /// Where raft stands.
    pub fn status(&self) -> Status {
        let metrics = self.reach.raft.metrics();
        let metrics = metrics.borrow_watched();
        Status {
            leadership: Leadership { term: metrics.current_term, leader: metrics.current_leader },
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |id| id.index),
            learner: metrics.state.is_learner(),
        }
    }

    /// Follows term and leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.reach.leadership.clone()
    }

    /// Returns when this member can't go on, with the reason.
    pub async fn failed(&self) -> String {
        let mut fault = self.fault.clone();
        let mut leadership = self.leadership();
        tokio::select! {
            // Ends with the log's writer, which ends with raft.
            broken = fault.wait_for(Option::is_some) => drop(broken),
            () = async { while leadership.changed().await.is_ok() {} } => {}
        }
        if let Some(text) = &*self.fault.borrow() {
            return format!("cannot write the raft log: {text}");
        }
        let metrics = self.reach.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.running_state.as_ref().err().map_or_else(|| "raft has stopped".into(), ToString::to_string)
    }

    /// Hands leadership to another member; answers whether that one leads in time.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), Unanswered> {
        self.reach.raft.trigger().transfer_leader(to).await.map_err(|_| Unanswered::Stopped)?;
        let mut leadership = self.leadership();
        let led = leadership.wait_for(|now| now.leader == Some(to));
        match tokio::time::timeout(self.timing().scale(TRANSFER_MAX), led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Unanswered::Stopped),
            Err(_) => Err(Unanswered::TimedOut),
        }
    }

    /// Leads no more and never again: gives leadership to the voter whose log is most like this member's.
    pub async fn hand_over(&self) {
        self.reach.set_may_lead(false);
        for to in self.heirs() {
            match self.transfer_leader(to).await {
                Ok(()) => return tracing::info!("member {to:x} is now the leader"),
                Err(error) => tracing::warn!("cannot transfer leadership to member {to:x}: {error}"),
            }
        }
    }

    /// The other voters that would lead, the one with the longest log first; none if this member does not lead.
    pub fn heirs(&self) -> Vec<u64> {
        self.reach.heirs()
    }

    /// Stops raft; what was acknowledged is on disk.
    pub async fn shutdown(&self) {
        if let Err(error) = self.reach.raft.shutdown().await {
            tracing::warn!("raft did not stop cleanly: {error}");
        }
    }
}

/// Follows raft's metrics for term and leader, and where members are, for as long as raft runs. Those of the server change
/// least often: with these, and on a follower with each message from the leader.
fn follow(raft: &Raft<TypeConfig, StateMachine>, links: Arc<Links>, counts: Metrics) -> watch::Receiver<Leadership> {
    let mut metrics = raft.server_metrics();
    let (changes, follow) = watch::channel(leadership(&metrics.borrow_watched()));
    threads::spawn(async move {
        let (mut seen, mut last_leader) = (None, None);
        while metrics.changed().await.is_ok() && !changes.is_closed() {
            let (now, membership) = {
                let metrics = metrics.borrow_watched();
                (leadership(&metrics), metrics.membership_config.clone())
            };
            changes.send_if_modified(|known| std::mem::replace(known, now) != now);
            // The leader that is found at the start is a change too, as etcd has it.
            if now.leader.is_some() && last_leader != now.leader {
                counts.leader_changes.inc();
                last_leader = now.leader;
            }
            // openraft keeps the streams to a member whose address changes.
            if seen.replace(*membership.log_id()) != Some(*membership.log_id()) {
                membership.nodes().for_each(|(id, peer)| links.moved(*id, &peer.peer_urls));
            }
        }
    });
    follow
}

/// Term and leader that belong together: the vote is the last one on disk, and may be older than the leader.
fn leadership(metrics: &RaftServerMetrics<TypeConfig>) -> Leadership {
    let vote = metrics.vote;
    let voted = |leader: &u64| vote.committed && vote.leader_id.voted_for == *leader;
    Leadership { term: vote.leader_id.term, leader: metrics.current_leader.filter(voted) }
}
