//! What gang scheduling and preemption remember between passes. A new leader starts with none of it: whatever must survive is
//! stored on the Pods.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use api::cause::Diagnosis;
use chrono::{DateTime, TimeDelta, Utc};

use crate::model::node::Load;
use crate::model::pod::{Lifetime, SeenPod, Uid};
use crate::pass::preempt_plan::{Cause, Survivor};
use crate::state::cluster::{Cluster, NodeIndex};

/// How long a victim whose deletion failed still counts as terminating. The deletion may have been stored nevertheless.
const RETRY_DELETION_AFTER: TimeDelta = TimeDelta::seconds(1);
const OVERDUE_AFTER: TimeDelta = TimeDelta::seconds(queueing::STUCK_AFTER_SECONDS);

/// A gang's key, or the UID of a Pod without a gang.
pub type Owner = Arc<str>;

#[derive(Debug, Default)]
pub struct State {
    /// Whether the preemptions that an earlier leader left unfinished have been looked for.
    pub is_recovered: bool,
    /// The gangs that are being stopped as a whole.
    pub stopping: BTreeMap<Owner, Cause>,
    /// The gangs of which some Pods are bound, but fewer than their minimum.
    pub incomplete: HashMap<Owner, Incomplete>,
    /// Victims that the watch does not show as terminating yet, with the time at which a failed deletion is given up.
    victims: HashMap<Uid, Option<DateTime<Utc>>>,
    pub timers: Timers,
    /// After an expensive attempt to place a gang has failed.
    pub placement_pauses: Pauses,
    /// After a search for victims.
    pub search_pauses: Pauses,
    /// Until then, earlier searches for victims have used up the share of the time that all searches may take.
    pub searches_paid_until: DateTime<Utc>,
    pub this_pass: PassCache,
    /// The queued workloads that have got a node for a Pod, and may no longer need a stand-in.
    pub bound_workloads: BTreeSet<Uid>,
    /// When holds last kept a queued workload out of free room.
    pub held_back_at: Option<DateTime<Utc>>,
}

#[derive(Debug, Clone, Copy)]
pub struct Incomplete {
    pub since: DateTime<Utc>,
    pub deadline: DateTime<Utc>,
    /// The gang has never been complete.
    pub is_starting: bool,
}

/// Results that hold for the rest of one pass.
#[derive(Debug, Default)]
pub struct PassCache {
    /// Why gangs of this shape do not fit.
    pub misfits: HashMap<Shape, Arc<Diagnosis>>,
    /// The gang that has just been found not to fit. Only this one may preempt.
    pub misfit: Option<Owner>,
    /// By the preemptor's priority.
    pub candidates: HashMap<i32, Arc<Candidates>>,
}

/// Gangs of the same shape fit in the same places.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Shape {
    pub class: usize,
    pub count: usize,
    pub topology_key: String,
    pub priorities: (i32, i32),
    pub lifetime: Lifetime,
}

/// The nodes that have Pods of lower priority than some preemptor's.
#[derive(Debug, Default)]
pub struct Candidates {
    /// Those with the least important Pods come first. Each has the load that remains without the Pods of lower priority.
    pub nodes: Vec<(NodeIndex, Load)>,
    pub position: HashMap<NodeIndex, usize>,
}

impl State {
    /// Notes that the Pod is about to be deleted.
    pub fn add_victim(&mut self, uid: &Uid) {
        self.victims.insert(Arc::clone(uid), None);
    }

    /// Whether the Pod is terminating or about to be deleted.
    pub fn is_leaving(&self, pod: &SeenPod) -> bool {
        pod.marks.leaving || self.victims.contains_key(&pod.uid)
    }

    /// Until when a preemptor waits for this Pod to end. `None` if it is not leaving.
    pub fn awaited_until(&self, pod: &SeenPod, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let deletion = self.is_leaving(pod).then(|| pod.deletion.unwrap_or(now))?;
        Some(deletion.checked_add_signed(OVERDUE_AFTER).unwrap_or(deletion))
    }

    /// Records the deletions of a finished pass that have failed.
    pub fn settle(&mut self, survivors: &[Survivor], now: DateTime<Utc>) {
        let retry_at = now + RETRY_DELETION_AFTER;
        for survivor in survivors {
            self.victims.entry(Arc::clone(&survivor.uid)).and_modify(|expiry| *expiry = Some(retry_at));
            self.timers.set(&survivor.awaited_by, retry_at);
        }
    }

    /// Forgets the victims that the watch has caught up with, and those whose deletion has failed.
    pub fn prune_victims(&mut self, cluster: &Cluster, is_waiting: impl Fn(&str) -> bool, now: DateTime<Utc>) {
        self.victims.retain(|uid, expiry| {
            let is_live = cluster.placed(uid).map_or_else(|| is_waiting(uid), |placed| !placed.pod.marks.leaving);
            is_live && expiry.is_none_or(|expiry| expiry > now)
        });
    }
}

/// When waiting Pods are tried again although nothing has changed. Each owner has one timer.
#[derive(Debug, Default)]
pub struct Timers {
    by_time: BTreeSet<(DateTime<Utc>, Owner)>,
    by_owner: HashMap<Owner, DateTime<Utc>>,
}

impl Timers {
    /// Keeps an earlier timer of the same owner: the attempt that follows it sets the later one again.
    pub fn set(&mut self, owner: &Owner, at: DateTime<Utc>) {
        if let Some(&earlier) = self.by_owner.get(owner) {
            if earlier <= at {
                return;
            }
            self.by_time.remove(&(earlier, Arc::clone(owner)));
        }
        self.by_owner.insert(Arc::clone(owner), at);
        self.by_time.insert((at, Arc::clone(owner)));
    }

    pub fn next_at(&self) -> Option<DateTime<Utc>> {
        self.by_time.first().map(|(at, _)| *at)
    }

    pub fn pop_due(&mut self, now: DateTime<Utc>) -> Option<Owner> {
        self.next_at().filter(|at| *at <= now)?;
        let (_, owner) = self.by_time.pop_first()?;
        self.by_owner.remove(&owner);
        Some(owner)
    }

    pub fn count(&self) -> usize {
        self.by_owner.len()
    }
}

/// Until when each owner makes no further attempt.
#[derive(Debug, Default)]
pub struct Pauses {
    pauses: HashMap<Owner, Range<DateTime<Utc>>>,
    /// Expired entries are removed when the table has doubled.
    sweep_at: usize,
}

impl Pauses {
    pub fn begin(&mut self, owner: &Owner, length: TimeDelta, now: DateTime<Utc>) {
        if self.pauses.len() >= self.sweep_at.max(64) {
            self.pauses.retain(|_, pause| pause.contains(&now));
            self.sweep_at = 2 * self.pauses.len();
        }
        self.pauses.insert(Arc::clone(owner), now..now + length);
    }

    /// `None` if the owner is not paused.
    pub fn until(&self, owner: &str, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
        self.pauses.get(owner).filter(|pause| pause.contains(&now)).map(|pause| pause.end)
    }
}
