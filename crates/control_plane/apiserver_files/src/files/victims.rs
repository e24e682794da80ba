//! Chooses and deletes the bundles that give way to a new one.

use std::collections::BTreeMap;

use api::checkpoint::results_id_of;
use api::status::StatusError;
use apiserver_core::model::bundle::{Bundle, Checkpoint, Displaced, Id, Usages, split_key};
use apiserver_core::storage::records::Record;
use proto::raftsman_v1::BundleIndex;

use super::deletion::{ATTEMPTS, Cause};
use super::gangs::attempt_of;
use super::old;
use super::retention::{Rank, expendable};
use super::service::{Files, Namespace};
use super::uses::Uses;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub bytes: u64,
    pub bundles: u64,
}

/// A bundle that needs room.
pub(super) struct Incoming<'a> {
    pub namespace: &'a Namespace,
    pub id: &'a str,
    pub bundle: &'a Bundle,
    pub index: &'a BundleIndex,
    /// What it replaces.
    pub old: Option<&'a Bundle>,
}

pub(super) type Candidate = (Rank, Record<Bundle>);

/// How many victims must go, given the bytes that each frees. `None` if all are not enough.
fn enough(freed: &[u64], needed: Amount) -> Option<usize> {
    let mut sum = Amount::default();
    let last = freed.iter().position(|bytes| {
        sum = Amount { bytes: sum.bytes + bytes, bundles: sum.bundles + 1 };
        sum.bytes >= needed.bytes && sum.bundles >= needed.bundles
    });
    last.map(|last| last + 1)
}

/// The victims that remain if each one of value is spared that the others make unnecessary, starting with the most valuable.
fn necessary(victims: &[Candidate], freed: &[u64], needed: Amount) -> Vec<Candidate> {
    let mut bytes: u64 = freed.iter().sum();
    let mut bundles = freed.len() as u64;
    let mut remaining = Vec::new();
    for (victim, freed) in victims.iter().zip(freed).rev() {
        if victim.0 > Rank::Unused && bytes - freed >= needed.bytes && bundles > needed.bundles {
            bytes -= freed;
            bundles -= 1;
        } else {
            remaining.push(victim.clone());
        }
    }
    remaining.reverse();
    remaining
}

/// A checkpoint at a task's exit cannot wait, so it evicts the most. One partial result is worth no more than another.
fn may_evict(Incoming { id, bundle: new, .. }: &Incoming<'_>, rank: Rank, victim: &Record<Bundle>) -> bool {
    let is_rank = attempt_of(victim).is_some();
    let id = Id::parse(id);
    let victim = Id::of_key(&victim.key);
    let is_parent = new.checkpoint.as_ref().map(|origin| Id::parse(&origin.parent) == victim);
    let is_own_result = !new.partial && (id.group, id.index) == (results_id_of(victim.group), victim.index);
    match rank {
        Rank::Current if is_own_result && new.checkpoint.is_none() => true,
        Rank::Candidate if is_own_result && new.checkpoint.is_none() => !is_rank,
        // The exit of a rank may not count, and its gang then needs the copy.
        Rank::Current => {
            let is_successor = |origin: &Checkpoint| origin.orderly && origin.gang.is_none() && !origin.is_collected;
            id.is_of_task(&victim) && new.checkpoint.as_ref().is_some_and(is_successor)
        }
        Rank::Candidate => id.is_of_task(&victim) && is_parent == Some(false) && !new.is_collected(),
        // A copy is repeated within minutes, so it takes nothing that another task could still use.
        Rank::Ancestor if new.is_copy() => id.is_of_task(&victim) && new.amends().is_none(),
        Rank::Collected if new.is_copy() => id == victim,
        Rank::Fresh | Rank::Earlier | Rank::Partial if new.is_copy() => false,
        // They must keep out neither their task's next checkpoint nor the results that replace them.
        Rank::Collected => is_own_result || (id.is_of_task(&victim) && !new.is_collected()),
        _ if new.checkpoint.is_some() => true,
        Rank::Fresh => false,
        Rank::Ancestor | Rank::Partial => !new.partial,
        _ => true,
    }
}

/// What another namespace can still use gives way only if that namespace has more than the writer's would.
fn is_fair(rank: Rank, owner_uid: &str, new: &Incoming<'_>, usages: &Usages) -> bool {
    let own = usages.of(&new.namespace.uid);
    let other = usages.of(owner_uid);
    rank.is_unneeded()
        || owner_uid == new.namespace.uid
        || (other.bytes > own.bytes + new.bundle.bytes && rank < Rank::Collected)
}

/// Whether a victim has to stay until `new` is sealed, because its task would start over if its node were lost meanwhile.
fn is_displaced_at_seal(new: &Bundle, rank: Rank) -> bool {
    rank >= Rank::Candidate && !new.is_copy()
}

impl Files {
    /// Deletes the victims that free `needed`, but for those that it returns.
    pub(super) async fn evict(
        &self,
        among: &[Namespace],
        new: &Incoming<'_>,
        needed: Amount,
    ) -> Result<Option<Displaced>, StatusError> {
        let Some(victims) = self.victims(among, new, needed).await? else { return Ok(None) };
        let first_displaced = victims.partition_point(|(rank, _)| !is_displaced_at_seal(new.bundle, *rank));
        let mut displaced = Displaced::default();
        if first_displaced < victims.len() {
            let keys = victims[first_displaced..].iter().map(|(_, record)| &record.key);
            displaced.ids = keys.map(|key| split_key(key).1.to_owned()).collect();
            displaced.bytes = self.freed_by(&victims, new).await?[first_displaced..].iter().sum();
        }
        let mut due = by_namespace(&victims[..first_displaced]);
        for namespace in among {
            let own = due.remove(namespace.uid.as_str()).unwrap_or_default();
            self.delete_records(namespace, own, Cause::Evicted).await?;
        }
        Ok(Some(displaced))
    }

    /// Deletes what a bundle has displaced. It must be sealed.
    pub(super) async fn evict_displaced(&self, namespace: &str, displaced: &Displaced) -> Result<(), StatusError> {
        for _ in 0..ATTEMPTS {
            let found = displaced.ids.iter().filter_map(|id| self.record(namespace, id).transpose());
            let records = found.collect::<Result<Vec<_>, _>>()?;
            if records.is_empty() {
                break;
            }
            self.delete_records(&self.namespace(namespace)?, records, Cause::Evicted).await?;
        }
        Ok(())
    }

    /// What may give way, in that order. Within a rank, the namespace with the UID `first` pays before the others.
    pub(super) async fn candidates(&self, among: &[Namespace], first: &str) -> Result<Vec<Candidate>, StatusError> {
        let mut candidates = Vec::<Candidate>::new();
        let now = self.now();
        let retention = self.retention();
        for namespace in among {
            let records = self.records(&namespace.uid, "");
            // Finding the users is expensive, and they can only protect more.
            if !expendable(&records, &Uses::default(), retention, now).is_empty() {
                let uses = Uses::find(&self.handles, namespace).await?;
                let found = expendable(&records, &uses, retention, now);
                candidates.extend(found.into_iter().map(|(rank, record)| (rank, record.clone())));
            }
        }
        old::sort(&mut candidates, first);
        Ok(candidates)
    }

    /// In the order of their ranks. `None` if no choice frees `needed`.
    async fn victims(
        &self,
        among: &[Namespace],
        new: &Incoming<'_>,
        needed: Amount,
    ) -> Result<Option<Vec<Candidate>>, StatusError> {
        let mut candidates = self.candidates(among, &new.namespace.uid).await?;
        let usages = self.handles.caches.side.files.borrow().clone();
        candidates.retain(|(rank, record)| is_fair(*rank, split_key(&record.key).0, new, &usages));
        candidates.retain(|(_, record)| new.old.is_none_or(|old| old.directory != record.value.directory));
        // A store that is full of old results is normal, so no request waits for a fresh upload while they are enough.
        if candidates.iter().any(|(rank, _)| *rank == Rank::Old) {
            let unneeded = candidates.iter().filter(|(rank, _)| rank.is_unneeded()).cloned().collect();
            if let Some(victims) = self.choose(unneeded, new, needed).await? {
                return Ok(Some(old::with_whole_jobs(victims, &candidates)));
            }
        }
        let victims = self.choose(candidates.clone(), new, needed).await?;
        Ok(victims.map(|victims| old::with_whole_jobs(victims, &candidates)))
    }

    async fn choose(
        &self,
        mut candidates: Vec<Candidate>,
        new: &Incoming<'_>,
        needed: Amount,
    ) -> Result<Option<Vec<Candidate>>, StatusError> {
        let may_wait =
            |rank: Rank| !matches!(rank, Rank::Collected | Rank::Candidate | Rank::Current) && !new.bundle.is_copy();
        candidates.retain(|(rank, record)| may_wait(*rank) || may_evict(new, *rank, record));
        // Nothing that cost compute goes if uploads are enough, even if the caller has to wait until they are old enough.
        let Some(count) = enough(&self.freed_by(&candidates, new).await?, needed) else { return Ok(None) };
        let needs_results = candidates[count - 1].0 > Rank::Fresh;
        candidates.retain(|(rank, record)| may_evict(new, *rank, record) && (needs_results || *rank <= Rank::Fresh));
        let freed = self.freed_by(&candidates, new).await?;
        let Some(count) = enough(&freed, needed) else { return Ok(None) };
        let fewer = necessary(&candidates[..count], &freed[..count], needed);
        // A spared bundle may share chunks with the victims.
        let are_enough = enough(&self.freed_by(&fewer, new).await?, needed).is_some();
        candidates.truncate(count);
        Ok(Some(if are_enough { fewer } else { candidates }))
    }

    async fn freed_by(&self, candidates: &[Candidate], new: &Incoming<'_>) -> Result<Vec<u64>, StatusError> {
        let mut freed = BTreeMap::new();
        let nothing = BundleIndex::default();
        for (uid, victims) in by_namespace(candidates) {
            let bytes = self.freed(uid, &victims, if uid == new.namespace.uid { new.index } else { &nothing }).await?;
            freed.extend(victims.into_iter().map(|victim| victim.key).zip(bytes));
        }
        Ok(candidates.iter().map(|(_, record)| freed[&record.key]).collect())
    }
}

pub(super) fn by_namespace(candidates: &[Candidate]) -> BTreeMap<&str, Vec<Record<Bundle>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (_, record) in candidates {
        all.entry(split_key(&record.key).0).or_default().push(record.clone());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_takes_nothing_that_another_task_could_use() {
        let checkpoint = Checkpoint { copy: 2, parent: "job/0/pod.1".into(), ..Default::default() };
        let bundle = Bundle { checkpoint: Some(checkpoint), ..Bundle::default() };
        let namespace = Namespace { name: "lab".into(), uid: "ns".into() };
        let index = BundleIndex::default();
        let new = Incoming { namespace: &namespace, id: "job/0/pod.2", bundle: &bundle, index: &index, old: None };
        for (rank, id, expected) in [
            (Rank::Ancestor, "job/0/pod.1", true),
            (Rank::Ancestor, "job/1/pod.1", false),
            (Rank::Collected, "job/0/pod.1.collected", false),
            (Rank::Superseded, "job/1/pod.1", true),
            (Rank::Candidate, "job/0/torn", true),
            (Rank::Candidate, "job/0/pod.1", false),
            (Rank::Candidate, "job/1/torn", false),
            (Rank::Current, "job/0/pod.1", false),
            (Rank::Fresh, "sha256:1", false),
            (Rank::Partial, "other/0/pod", false),
        ] {
            let key = apiserver_core::model::bundle::key("ns", id);
            assert_eq!(may_evict(&new, rank, &Record { key, value: Bundle::default(), revision: 1 }), expected, "{id}");
        }
    }

    #[test]
    fn the_current_copy_gives_way_only_to_its_tasks_results_or_orderly_exit() {
        let exit = |orderly, gang| Some(Checkpoint { orderly, gang, ..Checkpoint::default() });
        let namespace = Namespace { name: "lab".into(), uid: "ns".into() };
        let key = apiserver_core::model::bundle::key("ns", "job-checkpoint/0/pod.1");
        let copy = Record { key, value: Bundle::default(), revision: 1 };
        for (id, partial, checkpoint, expected) in [
            ("job/0/pod", false, None, true),
            ("job/0/pod", true, None, false),
            ("job/1/other", false, None, false),
            ("job-checkpoint/0/pod", false, exit(true, None), true),
            ("job-checkpoint/0/pod", false, exit(false, None), false),
            ("job-checkpoint/0/pod", false, exit(true, Some(Default::default())), false),
            ("job-checkpoint/1/other", false, exit(true, None), false),
        ] {
            let bundle = Bundle { partial, checkpoint, ..Bundle::default() };
            let new =
                Incoming { namespace: &namespace, id, bundle: &bundle, index: &BundleIndex::default(), old: None };
            assert_eq!(may_evict(&new, Rank::Current, &copy), expected, "{id} {bundle:?}");
        }
    }

    #[test]
    fn a_smaller_namespace_loses_only_what_it_does_not_need() {
        let mut usages = Usages::default();
        for (uid, bytes) in [("small", 5), ("own", 10), ("large", 50)] {
            usages.namespaces.entry(uid.into()).or_default().bytes = bytes;
        }
        let namespace = Namespace { name: "lab".into(), uid: "own".into() };
        let bundle = Bundle { bytes: 1, ..Bundle::default() };
        let new =
            Incoming { namespace: &namespace, id: "", bundle: &bundle, index: &BundleIndex::default(), old: None };
        for (rank, expected) in
            [(Rank::Old, [true; 3]), (Rank::Partial, [false, true, true]), (Rank::Collected, [false, true, false])]
        {
            assert_eq!(
                ["small", "own", "large"].map(|owner| is_fair(rank, owner, &new, &usages)),
                expected,
                "{rank:?}"
            );
        }
    }

    #[test]
    fn victims_go_only_if_that_makes_enough_room() {
        let count = |(bytes, bundles)| enough(&[10; 3], Amount { bytes, bundles });
        assert_eq!([(11, 0), (0, 1), (30, 0), (31, 0)].map(count), [Some(2), Some(1), Some(3), None]);
        let victims = [1, 2, 3]
            .map(|revision| (Rank::Partial, Record { key: String::new(), value: Bundle::default(), revision }));
        let remaining = necessary(&victims, &[1, 1, 10], Amount { bytes: 11, bundles: 0 });
        let revisions = Vec::from_iter(remaining.iter().map(|(_, record)| record.revision));
        assert_eq!(revisions, [1, 3]);
    }
}
