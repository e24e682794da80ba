//! Users and nodes act at random while the controllers decide on informers that lag. No claim may lose or share its data.

use std::sync::Arc;

use api::meta::Object;
use api::volumes::{self, DELETE, IN_USE_BY, READ_WRITE_ONCE, READ_WRITE_ONCE_POD, RETAIN};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::observe::World;
use super::store_tests::Store;

const CLAIM_SPECS: [&str; 4] = [
    ",'storageClassName':'local'",
    ",'storageClassName':'shared'",
    ",'storageClassName':''",
    ",'storageClassName':'','volumeName':'v0'",
];

#[derive(Clone, Debug)]
enum Step {
    AddClaim {
        name: u8,
        spec: usize,
        size: u8,
        is_single_pod: bool,
    },
    DeleteClaim(u8),
    AddVolume {
        name: u8,
        size: u8,
    },
    DeleteVolume(Index),
    SetPolicy(Index, bool),
    AddPod {
        name: u8,
        node: u8,
        claim: u8,
    },
    DeletePod(u8),
    /// A node initializes the volume, or takes the next step of its deletion.
    Node(Index),
    /// A controller reconciles an object. The informers of claims and volumes are behind by so many steps.
    Reconcile {
        is_claim: bool,
        object: Index,
        lags: (usize, usize),
    },
}

fn step() -> impl Strategy<Value = Step> {
    let lag = || prop_oneof![2 => Just(0usize), 1 => 0..12usize];
    prop_oneof![
        3 => (0..3u8, 0..CLAIM_SPECS.len(), 1..3u8, prop::bool::weighted(0.2))
            .prop_map(|(name, spec, size, is_single_pod)| Step::AddClaim { name, spec, size, is_single_pod }),
        2 => (0..3u8).prop_map(Step::DeleteClaim),
        1 => (0..2u8, 1..3u8).prop_map(|(name, size)| Step::AddVolume { name, size }),
        1 => any::<Index>().prop_map(Step::DeleteVolume),
        1 => (any::<Index>(), any::<bool>()).prop_map(|(volume, deletes)| Step::SetPolicy(volume, deletes)),
        2 => (0..3u8, 1..3u8, 0..3u8).prop_map(|(name, node, claim)| Step::AddPod { name, node, claim }),
        2 => (0..3u8).prop_map(Step::DeletePod),
        6 => any::<Index>().prop_map(Step::Node),
        18 => (any::<bool>(), any::<Index>(), (lag(), lag()))
            .prop_map(|(is_claim, object, lags)| Step::Reconcile { is_claim, object, lags }),
    ]
}

fn pick<'a, K: 'a>(index: Index, objects: impl Iterator<Item = &'a Arc<K>>) -> Option<Arc<K>> {
    let objects: Vec<_> = objects.collect();
    (!objects.is_empty()).then(|| Arc::clone(objects[index.index(objects.len())]))
}

fn take(step: &Step, store: &mut Store, history: &[Store]) -> Option<()> {
    match *step {
        Step::AddClaim { name, spec, size, is_single_pod } => {
            let mode = if is_single_pod { READ_WRITE_ONCE_POD } else { READ_WRITE_ONCE };
            store.add_claim(&format!("c{name}"), mode, size, CLAIM_SPECS[spec]);
        }
        Step::DeleteClaim(name) => store.delete_claim(&format!("c{name}")),
        Step::AddVolume { name, size } => store.add_volume(&format!("v{name}"), size, ""),
        Step::DeleteVolume(index) => store.delete_volume(pick(index, store.volumes.values())?.name()),
        Step::SetPolicy(index, deletes) => {
            let volume = pick(index, store.volumes.values())?;
            store.set_policy(volume.name(), if deletes { DELETE } else { RETAIN });
        }
        Step::AddPod { name, node, claim } => {
            store.add_pod(&format!("p{name}"), &format!("n{node}"), &format!("c{claim}"))
        }
        Step::DeletePod(name) => drop(store.pods.remove(&format!("p{name}"))),
        Step::Node(index) => {
            let volume = pick(index, store.volumes.values().filter(|volume| volumes::is_provisioned(volume)))?;
            match volumes::deletion(&volume) {
                Some(_) => store.report(volume.name(), |it| (it.done, it.started) = (it.started, true)),
                None if store.claims.values().any(|claim| volumes::is_bound(claim, &volume)) => {
                    store.initialize(volume.name(), "n1");
                }
                None => {}
            }
        }
        Step::Reconcile { is_claim, object, lags } => {
            let past = |lag: usize| &history[history.len().saturating_sub(lag + 1)];
            let mut seen = store.clone();
            (seen.claims, seen.volumes) = (past(lags.0).claims.clone(), past(lags.1).volumes.clone());
            if is_claim {
                store.reconcile_claim(&*pick(object, seen.claims.values())?, &seen);
            } else {
                store.reconcile_volume(&*pick(object, seen.volumes.values())?, &seen);
            }
        }
    }
    Some(())
}

fn check_claims(before: &Store, after: &Store) {
    for old in before.claims.values() {
        let new = after.claims.get(&old.key()).filter(|new| new.uid() == old.uid());
        let volume = before.volumes.values().find(|volume| volumes::is_bound(old, volume));
        let Some(new) = new else {
            assert!(volume.is_none() || before.users(old).is_empty(), "{} was removed while in use", old.key());
            continue;
        };
        assert_ne!(volumes::claim_phase(new), "Lost", "nobody has removed a finalizer");
        let now = after.volumes.values().find(|volume| volumes::is_bound(new, volume));
        assert!(
            volume.is_none_or(|was| now.is_some_and(|now| now.uid() == was.uid())),
            "{} lost its volume",
            old.key()
        );
        if let Some(now) = now {
            assert!(volumes::capacity(now) >= volumes::request(new));
            assert_eq!(volumes::volume_modes(now), volumes::claim_modes(new));
            assert_eq!(Some(volumes::volume_class(now)), volumes::claim_class(new));
        }
        let grant = volume.and_then(|volume| volume.annotation(IN_USE_BY));
        if after.users(new).iter().any(|pod| Some(&*volumes::grant(new, &pod.node, &pod.uid)) == grant) {
            assert_eq!(now.unwrap().annotation(IN_USE_BY), grant, "a running Pod lost its grant");
        }
    }
}

fn check_volumes(before: &Store, after: &Store) {
    for old in before.volumes.values() {
        let owner = volumes::claim_ref(old).map(|claim| claim.uid.as_str());
        let Some(new) = after.volumes.get(old.name()) else {
            let is_done = volumes::deletion(old).is_some_and(|deletion| deletion.done);
            let keeps = old.spec.as_ref().unwrap().persistent_volume_reclaim_policy == RETAIN;
            assert!(is_done || keeps || !volumes::is_initialized(old), "the data of {} was left behind", old.name());
            continue;
        };
        assert!(
            owner.is_none() || volumes::claim_ref(new).map(|claim| claim.uid.as_str()) == owner,
            "it changed hands"
        );
        if volumes::deletion(new).is_some() {
            assert!(
                after.claims.values().all(|claim| Some(claim.uid()) != owner),
                "the data of a live claim is deleted"
            );
            let had_started = volumes::deletion(old).is_some_and(|deletion| deletion.started);
            assert!(had_started || new.spec.as_ref().unwrap().persistent_volume_reclaim_policy == DELETE);
        }
    }
}

/// With current informers and no more changes, everything that can be bound or reclaimed is.
fn check_settled(store: &mut Store) {
    store.settle();
    for claim in store.claims.values() {
        let class = volumes::claim_class(claim);
        let is_due = class == Some("shared") || (class == Some("local") && !store.users(claim).is_empty());
        assert!(claim.is_deleting() || !is_due || volumes::claim_phase(claim) == "Bound", "{claim:?}");
        assert!(!claim.is_deleting() || !store.users(claim).is_empty(), "{claim:?}");
    }
    store.pods.clear();
    store.settle();
    for volume in store.volumes.values().filter(|volume| volumes::is_provisioned(volume)) {
        let is_bound = store.claims.values().any(|claim| volumes::is_bound(claim, volume));
        let keeps = volume.spec.as_ref().unwrap().persistent_volume_reclaim_policy == RETAIN;
        assert!(is_bound || keeps || volumes::deletion(volume).is_some(), "{volume:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn no_claim_loses_or_shares_its_volume(steps in prop::collection::vec(step(), 1..200)) {
        let mut history = vec![Store::new()];
        for step in &steps {
            let before = history.last().unwrap();
            let mut store = before.clone();
            take(step, &mut store, &history);
            store.events.clear();
            check_claims(before, &store);
            check_volumes(before, &store);
            history.push(store);
        }
        check_settled(history.last_mut().unwrap());
    }
}
