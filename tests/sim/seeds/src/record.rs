//! What happened in a run: the only input of the checkers. All times are true time (`tests::sim::now`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::decision::Decision;
use crate::probe::Probe;
pub use crate::stored::{Change, State, Stored};

#[derive(Default)]
pub struct Record {
    /// Never empty. Each restore adds one.
    pub branches: Vec<Branch>,
    pub journal: Vec<Entry>,
    /// In order of their starts.
    pub runs: Vec<ContainerRun>,
    pub fenced_writes: Vec<FencedWrite>,
    /// Each server's, in its order.
    pub decisions: Vec<Decision>,
    /// The UIDs of the Jobs whose gangs the scheduler has stopped because it could not place all their Pods.
    pub incomplete_gangs: Vec<String>,
    pub caches: Vec<CacheSample>,
    /// What could not be observed. Each one fails the run.
    pub gaps: Vec<Violation>,
}

/// The history of the store from the start of the run or from a restore, until the next restore or the end.
#[derive(Default)]
pub struct Branch {
    pub started: Duration,
    pub ended: Duration,
    pub initial_revision: i64,
    /// After a restore: the snapshot as the restore has rewritten it.
    pub initial: State,
    /// Every revision after the initial one, in order.
    pub revisions: Vec<Revision>,
    /// The state after the last revision.
    pub last: State,
    pub operations: Vec<Operation>,
    pub watches: Vec<Watch>,
    pub leases: Vec<Lease>,
    pub members: Vec<MemberStatus>,
    /// Of each member, at the end of the run.
    pub contents: Vec<MemberContent>,
}

pub struct Revision {
    pub number: i64,
    /// When it was first seen: usually milliseconds after its commit, and never before.
    pub at: Duration,
    pub changes: Vec<Change>,
}

impl Branch {
    pub fn changes(&self) -> impl Iterator<Item = (&Revision, &Change)> {
        self.revisions.iter().flat_map(|revision| revision.changes.iter().map(move |change| (revision, change)))
    }

    pub fn last_revision(&self) -> i64 {
        self.revisions.last().map_or(self.initial_revision, |revision| revision.number)
    }

    pub fn revision(&self, number: i64) -> Option<&Revision> {
        self.revisions.get(usize::try_from(number - self.initial_revision - 1).ok()?)
    }

    /// A key's value as of a revision.
    pub fn value_at(&self, key: &str, number: i64) -> Option<&Stored> {
        let earlier = &self.revisions[..self.revisions.partition_point(|revision| revision.number <= number)];
        let change = earlier.iter().rev().flat_map(|revision| &revision.changes).find(|change| change.key == key);
        change.map_or(self.initial.get(key), |change| change.after.as_ref()).map(Arc::as_ref)
    }

    /// Appends a revision. `None` deletes the key.
    pub fn push(&mut self, at: Duration, writes: impl IntoIterator<Item = (String, Option<Stored>)>) {
        let number = self.last_revision() + 1;
        let changes = writes.into_iter().map(|(key, after)| {
            let after = after.map(|stored| Arc::new(Stored { revision: number, ..stored }));
            let before = match &after {
                Some(after) => self.last.insert(key.clone(), after.clone()),
                None => self.last.remove(&key),
            };
            Change { key, before, after }
        });
        let changes = changes.collect();
        self.revisions.push(Revision { number, at, changes });
    }
}

/// The revision at which each key was last written.
pub type Versions = BTreeMap<String, i64>;

/// A request of a key-value client.
#[derive(Debug, Default)]
pub struct Operation {
    pub member: String,
    pub sent: Duration,
    pub ended: Duration,
    pub key: String,
    pub request: Request,
    /// `None`: the outcome is unknown.
    pub response: Option<Response>,
}

/// No two requests have the same value.
#[derive(Clone, Debug, Default)]
pub enum Request {
    #[default]
    Get,
    Put {
        value: String,
    },
    Delete,
    CompareAndSwap {
        revision: i64,
        value: String,
    },
}

#[derive(Debug)]
pub struct Response {
    pub revision: i64,
    pub wrote: bool,
    /// The key's revision and value before the request.
    pub found: Option<(i64, Vec<u8>)>,
}

/// One watch stream of one member.
#[derive(Default)]
pub struct Watch {
    pub member: String,
    pub opened: Duration,
    pub prefix: String,
    pub from: i64,
    /// The revision of its last event or progress notification.
    pub through: i64,
    pub events: Vec<proto::mvccpb::Event>,
    /// The revision of each progress notification, and the number of events before it.
    pub progress: Vec<(i64, usize)>,
}

/// A lease with one key, which its client renewed for a while and then abandoned.
pub struct Lease {
    pub key: String,
    pub ttl: Duration,
    /// When the last acknowledged grant or renewal was sent.
    pub renewed: Duration,
}

#[derive(Default)]
pub struct MemberStatus {
    pub member: String,
    pub at: Duration,
    pub term: u64,
    pub is_leader: bool,
    pub errors: Vec<String>,
}

#[derive(Default)]
pub struct MemberContent {
    pub member: String,
    pub revision: i64,
    /// HashKV, and the compaction revision from which it counts.
    pub hash: (u32, i64),
    pub versions: Versions,
}

#[derive(Clone, Debug, Default)]
pub struct ContainerRun {
    pub node: String,
    pub pod_uid: String,
    pub container: String,
    /// The number of restarts before it.
    pub number: u32,
    pub started: Duration,
    /// `None`: it was running at the end.
    pub ended: Option<Duration>,
    /// When each freeze began, and when it was thawed, if it was.
    pub freezes: BTreeMap<Duration, Option<Duration>>,
}

impl ContainerRun {
    /// Whether it made no progress from `from` until `until`, because it had ended or was frozen.
    pub fn stands_still(&self, from: Duration, until: Duration) -> bool {
        let is_frozen = |(_, thawed): (_, &Option<Duration>)| thawed.is_none_or(|thawed| thawed >= until);
        self.ended.is_some_and(|ended| ended <= from) || self.freezes.range(..=from).next_back().is_some_and(is_frozen)
    }
}

/// A write that a leader has sent with its fencing token, and that the store has applied.
pub struct FencedWrite {
    pub server: String,
    pub lock: String,
    pub epoch: i64,
    pub revision: i64,
}

/// What a watch cache or an informer held of one resource.
#[derive(Default)]
pub struct CacheSample {
    pub cache: String,
    /// Such as `pods`.
    pub resource: String,
    pub omits_finished_pods: bool,
    pub revision: i64,
    /// The sum of its objects' revisions.
    pub checksum: i64,
    /// It has had the time to receive every change up to this revision.
    pub due: i64,
}

/// What the faults have left of a machine.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// Whether the quorum may count it. That includes a server that is joining or leaving.
    pub is_member: bool,
    /// Its daemon runs, and no fault but a partition or a small clock offset affects it.
    pub is_healthy: bool,
    /// The machines that its packets do not reach.
    pub blocked: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub at: Duration,
    pub event: Event,
}

/// What happens to the host of a node.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum NodeFault {
    /// Each container that starts exits with 1 after 100 ms.
    FailsPods,
    /// It loses power, and is soon back.
    Crash,
    /// It shuts down cleanly, and is soon back.
    Reboot,
    /// It loses power, and never returns.
    Vanish,
}

/// `machine` is the name of a server or node.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A fault has taken effect.
    Fault {
        kind: &'static str,
        detail: String,
    },
    /// A node's fault has begun. Except with `FailsPods`, its containers have just ended.
    NodeFault {
        node: String,
        fault: NodeFault,
    },
    /// That fault is over: new containers work, or the agent is ready again.
    NodeRecovered {
        node: String,
        fault: NodeFault,
    },
    /// This Pod exits with 1 within 500 ms, because a member of its gang was on a `node` that went down.
    PeerLost {
        pod_uid: String,
        node: String,
    },
    /// A daemon or command has failed, and no fault explains it.
    Broken {
        machine: String,
        problem: String,
    },
    /// The cluster is about to start from a snapshot that was requested at `taken`.
    Restore {
        taken: Duration,
    },
    ClockOffset {
        machine: String,
        millis: i64,
    },
    /// Its process has ended, for whatever reason.
    Exited {
        machine: String,
    },
    PoweredOff {
        machine: String,
    },
    Paused {
        machine: String,
    },
    Resumed {
        machine: String,
    },
    /// Its health has changed.
    Health {
        machine: String,
        health: Health,
    },
    /// All faults have ended, except an endless one.
    Healed,
    /// The users have stopped waiting for their work under an endless fault.
    Settled {
        is_at_rest: bool,
    },
    /// The endless fault was removed, so that its server can be inspected.
    Repaired,
    /// A probe's command has ended.
    Probe(Probe),
    /// A user's action has returned. After an error it may still have had an effect.
    Action {
        verb: String,
        object: String,
        started: Duration,
        error: Option<String>,
    },
    /// The API has accepted a write.
    Acknowledged {
        started: Duration,
        is_deletion: bool,
        response: serde_json::Value,
    },
    /// A request to the webhook receiver.
    Delivery {
        webhook: String,
        body: serde_json::Value,
        accepted: bool,
    },
    /// The output of `cron history`, which was read between these revisions.
    Grid {
        revisions: std::ops::RangeInclusive<i64>,
        grid: serde_json::Value,
    },
    /// What users are shown at the end for the Job or CronJob with this UID. Empty if they are shown no verdict.
    View {
        source: &'static str,
        uid: String,
        verdict: String,
    },
}

#[derive(Clone, Default)]
pub struct Journal(Arc<Mutex<Vec<Entry>>>);

impl Journal {
    pub fn add(&self, event: Event) {
        self.0.lock().expect("no holder panics").push(Entry { at: tests::sim::now(), event });
    }

    pub fn entries(&self) -> Vec<Entry> {
        self.0.lock().expect("no holder panics").clone()
    }
}

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Violation {
    pub checker: String,
    pub at: Duration,
    /// A store key, if there is one.
    pub object: String,
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.3} s: {}: {}", self.checker, self.at.as_secs_f64(), self.object, self.message)
    }
}

/// The result of one checker.
#[derive(Debug, Default)]
pub struct Findings {
    pub checker: &'static str,
    pub checked: u64,
    /// The cases that it did not judge, by reason.
    pub exempted: BTreeMap<&'static str, u64>,
    pub violations: Vec<Violation>,
}

impl Findings {
    /// Counts one case that is not judged.
    pub fn exempt(&mut self, reason: &'static str) {
        *self.exempted.entry(reason).or_default() += 1;
    }

    /// Counts an exemption if it `applies`, and returns whether it does.
    pub fn exempts(&mut self, applies: bool, reason: &'static str) -> bool {
        if applies {
            self.exempt(reason);
        }
        applies
    }

    /// Counts one check, and records a violation unless it `holds`.
    pub fn require(&mut self, holds: bool, at: Duration, object: &str, message: impl FnOnce() -> String) {
        self.checked += 1;
        if !holds {
            let (checker, object) = (self.checker.to_owned(), object.to_owned());
            self.violations.push(Violation { checker, at, object, message: message() });
        }
    }
}
