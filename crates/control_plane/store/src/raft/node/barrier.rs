//! Linearizable reads: all that wait share one question to the group.
//!
//! The leader asks a quorum whether it still leads; a follower asks the leader, whose round serves all followers
//! and its own readers alike. The answer is the entry that must be applied before the read. A read that arrives
//! while a round is under way waits for the next one: the running round may have asked before a write was committed
//! that this read must see. So a thousand readers cost a round each few microseconds, not one each.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::Linearizer;
use proto::raftsman_store_v1::ReadIndexRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::forward::LeaderCalls;
use super::{Reach, Unanswered};
use crate::raft::codec;
use crate::raft::types::LogId;

/// Readers that may wait; more wait until there is room.
const WAITING_MAX: usize = 16_384;
/// How long a read waits for a leader with a quorum; etcd's.
const READ_TIMEOUT: Duration = Duration::from_secs(7);
/// How long one round may take. A quorum that answers later is as good as none.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// Pause before the next round when one failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Who waits for a round.
struct Reader {
    since: Instant,
    /// Whether it reads here, and so waits until the entry is applied. A follower waits for that by itself.
    here: bool,
    done: oneshot::Sender<Result<LogId, Unanswered>>,
}

impl Reader {
    /// Tells the reader what the round came to.
    fn tell(self, round: Result<LogId, Unanswered>) {
        // One that has gone away needs no answer.
        let _gone = self.done.send(round).is_err();
    }
}

/// The shared barrier.
pub struct Barrier {
    queue: mpsc::Sender<Reader>,
}

impl Barrier {
    /// Starts the task that asks; it ends with the barrier.
    pub fn start(reach: Arc<Reach>) -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        threads::spawn(run(reach, waiting));
        Self { queue }
    }

    /// Waits for the next round, and until what it found is applied here.
    pub async fn pass(&self) -> Result<(), Unanswered> {
        self.ask(true).await.map(|_| ())
    }

    /// The entry that a follower must have applied. Only the leader answers.
    pub async fn index(&self) -> Result<LogId, Unanswered> {
        self.ask(false).await
    }

    async fn ask(&self, here: bool) -> Result<LogId, Unanswered> {
        let (done, answer) = oneshot::channel();
        let reader = Reader { since: Instant::now(), here, done };
        self.queue.send(reader).await.map_err(|_| Unanswered::Stopped)?;
        answer.await.map_err(|_| Unanswered::Stopped)?
    }
}

fn round_max(reach: &Reach) -> Duration {
    reach.network.links.timing.scale(ROUND_MAX).min(READ_TIMEOUT)
}

async fn run(reach: Arc<Reach>, mut queue: mpsc::Receiver<Reader>) {
    let mut readers: Vec<Reader> = Vec::new();
    while queue.recv_many(&mut readers, WAITING_MAX).await > 0 {
        while !readers.is_empty() {
            match confirm(&reach, &mut readers).await {
                Ok(id) => serve(&reach, &mut readers, id),
                Err(Unanswered::Stopped) => readers.drain(..).for_each(|reader| reader.tell(Err(Unanswered::Stopped))),
                Err(error) => {
                    refuse(&mut readers, error);
                    tokio::time::sleep(RETRY_PAUSE).await;
                    // Whoever came meanwhile came before the next round.
                    while let Ok(reader) = queue.try_recv() {
                        readers.push(reader);
                    }
                }
            }
        }
    }
}

/// Answers those that are done after a round: followers at once, the others when its entry is applied. The next round
/// does not wait for that: a slow disk here must not hold up the followers.
fn serve(reach: &Arc<Reach>, readers: &mut Vec<Reader>, id: LogId) {
    let (here, followers): (Vec<_>, Vec<_>) = readers.drain(..).partition(|reader| reader.here);
    followers.into_iter().for_each(|reader| reader.tell(Ok(id)));
    if here.is_empty() {
        return;
    }
    let reach = reach.clone();
    threads::spawn(async move {
        let applied = applied(&reach, id).await.map(|()| id);
        here.into_iter().for_each(|reader| reader.tell(applied));
    });
}

/// Answers those that have no round to wait for: followers, which ask the next leader by themselves, and reads
/// that waited long enough.
fn refuse(readers: &mut Vec<Reader>, error: Unanswered) {
    let over = |reader: &mut Reader| !reader.here || reader.since.elapsed() >= READ_TIMEOUT;
    readers.extract_if(.., over).for_each(|reader| reader.tell(Err(error)));
}

/// Runs a round for the quorum detector alone.
pub async fn probe(reach: &Reach) {
    if let Err(error) = confirm(reach, &mut Vec::new()).await {
        tracing::trace!("cannot confirm the quorum: {error}");
    }
}

/// Runs a round within its time limit, and reports a success to the quorum detector.
async fn confirm(reach: &Reach, readers: &mut Vec<Reader>) -> Result<LogId, Unanswered> {
    let id =
        tokio::time::timeout(round_max(reach), round(reach, readers)).await.map_err(|_| Unanswered::TimedOut)??;
    reach.detect(|detector| detector.confirm(id.index));
    Ok(id)
}

/// One question to the group.
async fn round(reach: &Reach, readers: &mut Vec<Reader>) -> Result<LogId, Unanswered> {
    let now = reach.leadership_now();
    let Some(leader) = now.leader else { return Err(Unanswered::NoLeader) };
    if leader == reach.id {
        return ask_quorum(reach).await;
    }
    // Followers that take this member for the leader must not be sent on in a circle.
    readers.extract_if(.., |reader| !reader.here).for_each(|reader| reader.tell(Err(Unanswered::NoLeader)));
    let calls = reach.calls(leader).ok_or(Unanswered::NoLeader)?;
    let mut leadership = reach.leadership.clone();
    tokio::select! {
        answer = ask_leader(&calls, round_max(reach)) => answer,
        // A leader that froze must not hold up those who could ask the next one.
        _ = leadership.wait_for(|later| *later != now) => Err(Unanswered::TimedOut),
    }
}

async fn ask_quorum(reach: &Reach) -> Result<LogId, Unanswered> {
    let linearizer = reach.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|error| match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => Unanswered::NoLeader,
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => Unanswered::TimedOut,
        RaftError::Fatal(_) => Unanswered::Stopped,
    })?;
    Ok(*linearizer.read_log_id().log_id())
}

async fn ask_leader(calls: &LeaderCalls, timeout: Duration) -> Result<LogId, Unanswered> {
    let request = calls.request(ReadIndexRequest {}, timeout);
    let response = calls.client().read_index(request).await.map_err(|_| Unanswered::TimedOut)?;
    let id = response.into_inner().id.ok_or(Unanswered::TimedOut)?;
    Ok(codec::read_log_id(&id))
}

async fn applied(reach: &Reach, id: LogId) -> Result<(), Unanswered> {
    // `id` is already the later of the leader's first entry and its last committed one.
    let linearizer = Linearizer::new(reach.id, id, None, None);
    match linearizer.try_await_ready(&reach.raft, Some(READ_TIMEOUT)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(Unanswered::TimedOut),
        Err(_) => Err(Unanswered::Stopped),
    }
}
