//! The collector on random owner graphs, compared with a model that knows nothing of queues, batches or finalizers.

use std::collections::{BTreeMap, BTreeSet};

use api::kind::Kind;
use api::meta::FINALIZER_FOREGROUND;
use api::proto::batch_v1::Job;
use api::proto::core_v1::{Node, Pod};
use api::proto::meta_v1::OwnerReference;
use api::proto::raftsman_v1::write::Op;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::decide::BATCH_MAX;
use super::world_tests::{FOREIGN, World, object, reference};
use crate::cache::object_view::ObjectView;
use crate::runtime::plan::Write;

type Objects = BTreeMap<String, ObjectView>;

/// Objects of three kinds in two namespaces with any references among them, cycles included.
fn random_graph(rng: &mut StdRng) -> Vec<ObjectView> {
    let mut objects: Vec<ObjectView> = (0..rng.random_range(1..12))
        .map(|index| match (format!("o{index}"), rng.random_range(0..10)) {
            (name, 0) => object(Node::INFO, "", &name),
            (name, 1) => object(Pod::INFO, "other", &name),
            (name, _) => object(Job::INFO, "n", &name),
        })
        .collect();
    let owners = objects.clone();
    let random_reference = |rng: &mut StdRng| {
        let valid = reference(&owners[rng.random_range(0..owners.len())], rng.random_bool(0.7));
        match rng.random_range(0..25) {
            0 => OwnerReference { uid: "former".into(), ..valid },
            1 => OwnerReference { name: "absent".into(), uid: "absent".into(), ..valid },
            2 => OwnerReference { kind: "Workflow".into(), uid: "workflow".into(), ..valid },
            _ => valid,
        }
    };
    for object in &mut objects {
        object.owners = (0..rng.random_range(0..3)).map(|_| random_reference(rng)).collect();
    }
    // More dependents, and more absent owners, than one batch takes.
    if rng.random_ratio(1, 25) {
        let shared = [reference(&owners[0], rng.random()), random_reference(rng)];
        let shared = &shared[..rng.random_range(1..3)];
        let leaf = |index| ObjectView { owners: shared.to_vec(), ..object(Pod::INFO, "n", &format!("leaf{index}")) };
        objects.extend((0..2 * BATCH_MAX + 5).map(leaf));
        let absent = (0..2 * BATCH_MAX + 5).map(|index| reference(&object(Node::INFO, "", &format!("x{index}")), true));
        objects[owners.len() - 1].owners.extend(absent);
    }
    let lingering = [0.0, 0.2, 1.0][rng.random_range(0..3)];
    for object in &mut objects {
        object.finalizers.extend(rng.random_bool(lingering).then(|| FOREIGN.to_owned()));
    }
    objects
}

fn is_unresolvable(dependent: &ObjectView, reference: &OwnerReference) -> bool {
    reference.kind == "Workflow" || (dependent.namespace.is_empty() && reference.kind != "Node")
}

fn owner<'a>(objects: &'a Objects, dependent: &ObjectView, reference: &OwnerReference) -> Option<&'a ObjectView> {
    objects.get(&reference.uid).filter(|owner| owner.namespace.is_empty() || owner.namespace == dependent.namespace)
}

/// The model: an object goes if it is deleted, or if all its owners go. Where one owner orphans it and the others go, the order
/// decides, in Kubernetes too; `orphans_first` picks the order in which it goes.
fn doomed(objects: &Objects, deleted: &BTreeMap<String, &str>, orphans_first: bool) -> BTreeSet<String> {
    let mut doomed: BTreeSet<String> = deleted.keys().cloned().collect();
    loop {
        let orphans = |reference: &&OwnerReference| deleted.get(&reference.uid) == Some(&"Orphan");
        let goes = |object: &&ObjectView| {
            let (orphaning, others): (Vec<_>, Vec<_>) = object.owners.iter().partition(orphans);
            let is_lost = |reference: &&OwnerReference| {
                !is_unresolvable(object, reference)
                    && owner(objects, object, reference).is_none_or(|owner| doomed.contains(&owner.name))
            };
            !doomed.contains(&object.name)
                && (orphans_first || orphaning.is_empty())
                // A reference across namespaces counts as absent, even while its owner is orphaning.
                && (!others.is_empty() || orphaning.iter().any(|one| !is_unresolvable(object, one) && owner(objects, object, one).is_none()))
                && others.iter().all(is_lost)
        };
        let more: Vec<String> = objects.values().filter(goes).map(|object| object.name.clone()).collect();
        if more.is_empty() {
            return doomed;
        }
        doomed.extend(more);
    }
}

fn waits(object: &ObjectView) -> bool {
    object.deletion.is_some() && object.has_finalizer(FINALIZER_FOREGROUND)
}

fn dependents<'a>(objects: &'a Objects, of: &str, only_blocking: bool) -> Vec<&'a ObjectView> {
    let names = |dependent: &&ObjectView| {
        let counted = dependent.owners.iter().filter(|one| !only_blocking || one.block_owner_deletion == Some(true));
        counted.filter_map(|reference| owner(objects, dependent, reference)).any(|owner| owner.name == of)
    };
    objects.values().filter(names).collect()
}

/// The objects that a foreground deletion waits for, directly or not.
fn awaited<'a>(objects: &'a Objects, by: &'a ObjectView) -> BTreeSet<&'a str> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![by]);
    while let Some(next) = pending.pop() {
        if waits(next) {
            pending.extend(
                dependents(objects, &next.name, true).into_iter().filter(|one| found.insert(one.name.as_str())),
            );
        }
    }
    found
}

/// What must hold for each write.
fn check(world: &World, write: &Write) {
    let objects = &world.objects;
    let object = &objects[write.target().1];
    match write.op() {
        Op::Delete(_) => {
            let keeps = |one| is_unresolvable(object, one) || owner(objects, object, one).is_some_and(|it| !waits(it));
            assert!(!object.owners.iter().any(keeps), "{} is deleted although an owner keeps it", object.name);
        }
        Op::Metadata(change) if change.remove_finalizers == [FINALIZER_FOREGROUND] => {
            for dependent in dependents(objects, &object.name, true) {
                let is_cycle = awaited(objects, dependent).contains(object.name.as_str());
                assert!(is_cycle, "{} is released before {}", object.name, dependent.name);
            }
            assert!(dependents(objects, &object.name, false).iter().all(|one| one.deletion.is_some()));
        }
        _ => {}
    }
}

/// While finalizers hold some objects, nothing else may be held up.
fn check_at_rest(objects: &Objects) {
    for object in objects.values() {
        if waits(object) {
            let lingers = |name: &&str| objects[*name].deletion.is_some() && objects[*name].finalizers == [FOREIGN];
            assert!(awaited(objects, object).iter().any(lingers), "{} waits for nothing", object.name);
            assert!(dependents(objects, &object.name, false).iter().all(|one| one.deletion.is_some()));
        } else if object.deletion.is_some() {
            assert_eq!(object.finalizers, [FOREIGN]);
        }
    }
}

#[test]
fn random_graphs_end_as_the_model_says() {
    for seed in 0..600 {
        println!("seed {seed}");
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut world = World::of(random_graph(rng));
        let before = world.objects.clone();
        let mut deleted = BTreeMap::new();
        for index in [0, rng.random_range(0..12), rng.random_range(0..12), rng.random_range(0..12)] {
            deleted.insert(
                format!("o{index}"),
                ["Background", "Foreground", "Foreground", "Orphan"][rng.random_range(0..4)],
            );
        }
        deleted.retain(|name, _| before.contains_key(name));
        deleted.iter().for_each(|(name, policy)| world.delete(name, policy));
        world.settle(|count| rng.random_range(0..count), check);
        check_at_rest(&world.objects);

        before.keys().for_each(|name| world.update(name, |object| object.finalizers.retain(|held| held != FOREIGN)));
        world.settle(|count| rng.random_range(0..count), check);
        let gone: BTreeSet<String> = before.keys().filter(|name| !world.objects.contains_key(*name)).cloned().collect();
        let (least, most) = (doomed(&before, &deleted, false), doomed(&before, &deleted, true));
        assert!(least.is_subset(&gone), "still there: {:?}", least.difference(&gone));
        assert!(gone.is_subset(&most), "lost: {:?}", gone.difference(&most));
        for object in world.objects.values() {
            assert!(object.deletion.is_none(), "{} is half deleted", object.name);
            let dangles = |one| owner(&world.objects, object, one).is_none();
            let is_untouched = object.owners.iter().any(|one| is_unresolvable(object, one));
            assert!(is_untouched || !object.owners.iter().any(dangles), "{} names an owner that is gone", object.name);
        }
    }
}
