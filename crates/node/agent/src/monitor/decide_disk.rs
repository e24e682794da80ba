//! What goes when a disk is still short after all that can be fetched again has gone; pure.
//!
//! 1. The Pods that overfill a claim. That frees nothing, because the claim's data stays, but it stops the growth.
//! 2. Files without another copy, and then Pods, but only those that are needed to end the shortage, and only if they do.
//! 3. If nothing ends it, the Pods that are about to take the rest of the disk.

use std::collections::{HashMap, HashSet};

use api::quantity::Quantity;
use api::why::usage::mebibytes;

use crate::node::eviction::{Candidate, in_order, low_on, message};
use crate::node::residents::{Blame, Notice};
use crate::node::shortage::Shortage;

/// Files of which the node may have the only copy, in the order in which they go.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Holding {
    /// The ephemeral volumes of failed Pods.
    Scratch,
    Logs,
    /// Partial results that are not stored yet, and the directories that are kept for a rescue.
    Files,
}

/// How something has grown during this shortage.
#[derive(Clone, Copy, Debug, Default)]
pub struct Growth {
    pub total: i64,
    /// It has grown since the check before.
    pub continues: bool,
}

/// A claim on the short disk.
#[derive(Clone, Debug)]
pub struct Claim {
    /// `namespace/name`.
    pub key: String,
    pub size: i64,
    pub capacity: Quantity,
    /// Beyond its capacity. Of inodes, it has the same share as of the disk's bytes.
    pub excess: i64,
    pub growth: Growth,
    /// By UID.
    pub writers: Vec<String>,
    /// Otherwise it is part of its Pod's usage, or of [`Holding::Scratch`].
    pub is_lasting: bool,
}

/// One shortage, and what takes the space. All amounts are bytes, or all are inodes.
pub struct Situation {
    pub shortage: Shortage,
    pub pods: Vec<Candidate>,
    /// Of each Pod's own files and its cache, by UID.
    pub growth: HashMap<String, Growth>,
    pub claims: Vec<Claim>,
    pub holdings: Vec<(Holding, i64)>,
    /// The results of finished tasks that wait for the servers. They are never deleted.
    pub waiting: i64,
    /// A Pod was evicted during this shortage, because it overfilled a claim.
    pub follows_overfill: bool,
}

pub struct Victim {
    pub candidate: Candidate,
    pub notice: Notice,
}

pub enum Remedy {
    /// As much of each as is needed.
    Delete(Vec<Holding>),
    /// If it takes more, the next check decides again.
    Evict(Victim),
}

#[derive(Clone, Copy)]
enum Item<'a> {
    Holding(Holding, i64),
    Pod(&'a Candidate),
}

impl Situation {
    /// The writers of each claim whose excess matters, whatever their priority.
    pub fn overfillers(&self) -> Vec<Victim> {
        let matters = |claim: &&Claim| {
            let mut others = self.pods.iter().filter(|pod| !claim.is_written_by(pod));
            let is_mostly_excess = claim.excess > claim.size / 2;
            claim.excess > self.shortage.margin()
                || (claim.excess >= self.shortage.missing()
                    && (is_mostly_excess || others.all(|pod| pod.usage() < claim.excess)))
        };
        let overfilled: Vec<&Claim> = self.claims.iter().filter(matters).collect();
        let victim = |pod: &Candidate| {
            let claim = overfilled.iter().find(|claim| claim.is_written_by(pod))?;
            let why = format!(
                "The Pod's claim {:?} requests {}, but was using {}. Its data is kept. {}",
                api::meta::split_key(&claim.key).1,
                claim.capacity,
                self.format(claim.size),
                low_on(&self.shortage)
            );
            Some(Victim { candidate: pod.clone(), notice: Notice { why, blame: Blame::Pod } })
        };
        self.pods.iter().filter(|pod| !pod.is_critical()).filter_map(victim).collect()
    }

    /// `None` if nothing that may go would end the shortage.
    pub fn remedy(&self) -> Option<Remedy> {
        let missing = self.shortage.missing();
        let of_pods = self.pods.iter().map(Candidate::own_usage).fold(0, i64::saturating_add);
        let of_pods = of_pods.saturating_add(self.pods.iter().map(|pod| pod.cache.size).max().unwrap_or(0));
        let of_all = self.holdings.iter().map(|(_, size)| *size).fold(of_pods, i64::saturating_add);
        let excess_outweighs = |others: i64| self.excess() >= missing && self.excess() > others;
        // The writer's retry, or further tasks of the waiting Job, would take the room and push out more.
        if (self.follows_overfill && excess_outweighs(of_all)) || (self.waiting >= missing && self.waiting > of_all) {
            return None;
        }
        let holdings = self.holdings.iter().map(|(holding, size)| Item::Holding(*holding, *size));
        if let Some(chosen) = self.choose(holdings.clone(), missing) {
            let holding = |item: Item<'_>| if let Item::Holding(holding, _) = item { Some(holding) } else { None };
            return Some(Remedy::Delete(chosen.into_iter().filter_map(holding).collect()));
        }
        // Running work does not make way for data that exceeds its claims.
        if excess_outweighs(of_pods) {
            return None;
        }
        let pods = in_order(self.shortage.signal.resource(), &self.pods).into_iter().map(Item::Pod);
        let chosen = self.choose(holdings.chain(pods), missing.max(self.shortage.margin()))?;
        chosen.into_iter().find_map(|item| match item {
            Item::Pod(pod) => Some(Remedy::Evict(self.victim(pod))),
            Item::Holding(..) => None,
        })
    }

    /// The Pods that go on writing, and have taken more during this shortage than is left. If they have only together, the largest.
    pub fn runaways(&self) -> Vec<Victim> {
        let limit = self.shortage.available.value().max(self.shortage.margin());
        let taken = |pod: &Candidate| {
            let of_claims = self.claims.iter().filter(|claim| claim.is_written_by(pod)).map(|claim| claim.growth);
            let parts: Vec<Growth> = of_claims.chain(self.growth.get(pod.uid()).copied()).collect();
            let total = parts.iter().map(|part| part.total).fold(0, i64::saturating_add);
            if parts.iter().any(|part| part.continues) { total } else { 0 }
        };
        let pods = self.pods.iter().filter(|pod| !pod.is_critical() && taken(pod) > 0);
        let mut victims: Vec<&Candidate> = pods.clone().filter(|pod| taken(pod) > limit).collect();
        let all = self.claims.iter().map(|claim| &claim.growth).chain(self.growth.values());
        let together = all.filter(|part| part.continues).map(|part| part.total).fold(0, i64::saturating_add);
        if victims.is_empty() && together > limit {
            victims.extend(pods.max_by_key(|pod| taken(pod)));
        }
        victims.into_iter().map(|pod| self.victim(pod)).collect()
    }

    /// What the lasting claims hold beyond their capacities.
    pub fn excess(&self) -> i64 {
        self.claims.iter().filter(|claim| claim.is_lasting).map(|claim| claim.excess).fold(0, i64::saturating_add)
    }

    pub fn format(&self, amount: i64) -> String {
        if self.shortage.signal.resource() == "inodes" { format!("{amount} inodes") } else { mebibytes(amount) }
    }

    /// The first items that free `wanted` together, less those that the later ones make unnecessary.
    fn choose<'a>(&self, items: impl Iterator<Item = Item<'a>>, wanted: i64) -> Option<Vec<Item<'a>>> {
        let mut chosen = Vec::new();
        for item in items {
            if self.freed_by(&chosen) >= wanted {
                break;
            }
            chosen.push(item);
        }
        if self.freed_by(&chosen) < wanted {
            return None;
        }
        for position in (0..chosen.len()).rev() {
            let item = chosen.remove(position);
            if self.freed_by(&chosen) < wanted {
                chosen.insert(position, item);
            }
        }
        Some(chosen)
    }

    /// A cache is freed only with all of its Pods.
    fn freed_by(&self, items: &[Item<'_>]) -> i64 {
        let mut freed = 0_i64;
        let mut leaving = HashSet::new();
        let mut caches = HashMap::new();
        for item in items {
            let amount = match item {
                Item::Holding(_, size) => *size,
                Item::Pod(pod) => {
                    leaving.insert(pod.uid());
                    caches.insert(pod.cache.id, pod.cache.size);
                    pod.own_usage()
                }
            };
            freed = freed.saturating_add(amount);
        }
        for pod in self.pods.iter().filter(|pod| !leaving.contains(pod.uid())) {
            caches.remove(&pod.cache.id);
        }
        caches.into_values().fold(freed, i64::saturating_add)
    }

    /// A Pod is the likely cause only if it is the disk's largest user, and the disk would not be short without its data.
    fn victim(&self, pod: &Candidate) -> Victim {
        let written = self.written_by(pod);
        let foreign = self.claims.iter().filter(|claim| claim.is_lasting && !claim.is_written_by(pod));
        let is_cause = written >= self.shortage.missing()
            && written >= foreign.map(|claim| claim.excess).fold(0, i64::saturating_add)
            && self.pods.iter().all(|other| written >= self.written_by(other));
        let blame = if is_cause { Blame::Node } else { Blame::Others };
        Victim { candidate: pod.clone(), notice: Notice { why: message(&self.shortage, pod), blame } }
    }

    fn written_by(&self, pod: &Candidate) -> i64 {
        let claims = self.claims.iter().filter(|claim| claim.is_lasting && claim.is_written_by(pod));
        claims.map(|claim| claim.size).fold(pod.usage(), i64::saturating_add)
    }
}

impl Claim {
    fn is_written_by(&self, pod: &Candidate) -> bool {
        self.writers.iter().any(|uid| uid == pod.uid())
    }
}
