//! Chooses the victims of a preemption.
//!
//! It cannot loop. Within a queue, a victim ranks strictly below its preemptor. Across queues, the preemptor must fit its nominal
//! quota and the victim's queue must be borrowing, so the victim cannot take the same quota back.

use crate::amount::{Name, Totals};
use crate::spec::Policy;
use crate::state::{Engine, Holder};
use crate::trial::Trial;
use crate::workload::{Admitted, Id, Waiting};

type Candidate<'a> = (&'a Id, &'a Holder);

fn allows(policy: Policy, preemptor: &Waiting, victim: &Admitted) -> bool {
    let (own, other) = (preemptor.preemption_priority(), victim.preemption_priority());
    let is_lower = preemptor.shape.priority_from_class && other < own;
    match policy {
        Policy::Never => false,
        Policy::LowerPriority => is_lower,
        Policy::LowerOrNewerEqualPriority => {
            let is_newer = victim.order.sequence > preemptor.order.sequence && victim.order > preemptor.order;
            is_lower || (other == own && is_newer)
        }
        Policy::Any => true,
    }
}

impl Engine {
    /// The workloads to evict so that `needs` fit the queue `name`. Empty if those that are already stopping suffice.
    pub(crate) fn victims(
        &self,
        name: &Name,
        preemptor: &Waiting,
        needs: &[(usize, i128)],
        reserved: Option<&Totals>,
    ) -> Option<Vec<Id>> {
        let queue = &self.queues[name];
        let pool = &self.pools[&queue.pool];
        let mut trial = Trial::new(self, name, needs, reserved);
        pool.stopping.iter().for_each(|id| trial.remove(&self.holders[id]));
        let own: Vec<Candidate> = self.candidates(name, queue.spec.within_queue, preemptor).collect();
        if queue.spec.reclaim != Policy::Never && trial.nominal_room().0 {
            let mut without_own = trial.clone();
            own.iter().for_each(|(_, holder)| without_own.remove(holder));
            if without_own.nominal_room().1 {
                let borrowers = pool.borrowers.iter().filter(|other| *other != name);
                let mut all: Vec<Candidate> =
                    borrowers.flat_map(|other| self.candidates(other, queue.spec.reclaim, preemptor)).collect();
                all.sort_by_cached_key(|(id, holder)| holder.victim_key(id));
                all.extend(&own);
                if let Some(victims) = fewest(trial.clone(), &all, false) {
                    return Some(victims);
                }
            }
        }
        // Quota that is being returned anyway is divided by fair sharing, unless this workload could have caused that.
        let could_have_evicted = |id: &Id| {
            let victim = &self.holders[id].admitted;
            victim.cluster_queue == *name && allows(queue.spec.within_queue, preemptor, victim)
        };
        fewest(trial, &own, true).filter(|victims| !victims.is_empty() || pool.stopping.iter().any(could_have_evicted))
    }

    /// The holders of a queue that `policy` lets the preemptor evict, in the order in which they are taken.
    fn candidates<'a>(
        &'a self,
        name: &Name,
        policy: Policy,
        preemptor: &'a Waiting,
    ) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
        let priority = i64::from(preemptor.preemption_priority());
        let below = match policy {
            Policy::Never => i64::MIN,
            Policy::LowerPriority => priority,
            Policy::LowerOrNewerEqualPriority => priority + 1,
            Policy::Any => i64::MAX,
        };
        let keys = self.queues[name].holders.iter().take_while(move |(priority, _, _)| i64::from(*priority) < below);
        let holders = keys.map(|(_, _, id)| (id, &self.holders[id]));
        holders.filter(move |(_, holder)| !holder.is_stopping() && allows(policy, preemptor, &holder.admitted))
    }
}

/// Removes candidates until the workload fits, and then puts back those that it does not need.
fn fewest<'a>(mut trial: Trial<'a>, candidates: &[Candidate<'a>], may_borrow: bool) -> Option<Vec<Id>> {
    let (mut removed, mut candidates) = (Vec::new(), candidates.iter());
    while !trial.fits(may_borrow) {
        let (id, holder) = *candidates.find(|(_, holder)| trial.is_in_the_way(holder, may_borrow))?;
        trial.remove(holder);
        removed.push((id, holder));
    }
    let mut victims = Vec::new();
    for (id, holder) in removed.into_iter().rev() {
        trial.put_back(holder);
        if !trial.fits(may_borrow) {
            trial.remove(holder);
            victims.push(id.clone());
        }
    }
    Some(victims)
}
