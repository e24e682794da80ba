//! A small API server with a work queue, on which the garbage collector runs in tests.

use std::collections::{BTreeMap, BTreeSet};

use api::kind::{self, KindInfo};
use api::meta::{FINALIZER_FOREGROUND, FINALIZER_ORPHAN};
use api::proto::meta_v1::{ObjectMeta, OwnerReference};
use api::proto::raftsman_v1::write::Op;
use api::time::Instant;
use client::commit::GROUP_OPS_ETCD;

use super::decide::decide;
use super::graph::{Graph, affected, by_key, key};
use crate::cache::object_view::ObjectView;
use crate::runtime::plan::{Plan, Write};
use crate::runtime::rejected::Rejected;

/// A finalizer that only a test removes.
pub const FOREIGN: &str = "example.com/hold";

/// An object whose uid is its name. Names are unique across kinds and namespaces.
pub fn object(kind: &'static KindInfo, namespace: &str, name: &str) -> ObjectView {
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    let metadata =
        ObjectMeta { namespace, uid: name.clone(), name, resource_version: "1".into(), ..Default::default() };
    ObjectView::new(kind, &metadata)
}

pub fn reference(owner: &ObjectView, blocks: bool) -> OwnerReference {
    OwnerReference {
        api_version: owner.kind.api_version(),
        kind: owner.kind.kind.into(),
        name: owner.name.clone(),
        uid: owner.uid.clone(),
        controller: None,
        block_owner_deletion: Some(blocks),
    }
}

#[derive(Default)]
pub struct World {
    /// By name.
    pub objects: BTreeMap<String, ObjectView>,
    /// Only what the collector's own change handler asks for is reconciled.
    pub queue: BTreeSet<String>,
    pub rejected: Rejected,
}

impl Graph for World {
    fn kind(&self, reference: &OwnerReference) -> Option<&'static KindInfo> {
        kind::ALL
            .iter()
            .copied()
            .find(|kind| kind.kind == reference.kind && kind.api_version() == reference.api_version)
    }

    fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<ObjectView> {
        self.objects
            .get(name)
            .filter(|object| object.kind.resource == resource && object.namespace == namespace)
            .cloned()
    }

    fn dependents(&self, uid: &str, max: usize, wanted: &dyn Fn(&ObjectView) -> bool) -> Vec<ObjectView> {
        let all = self.objects.values().filter(|object| object.owners.iter().any(|owner| owner.uid == uid));
        all.filter(|object| wanted(object)).take(max).cloned().collect()
    }

    fn exists_anywhere(&self, kind: &KindInfo, reference: &OwnerReference) -> bool {
        self.objects.get(&reference.name).is_some_and(|owner| owner.kind == kind && owner.uid == reference.uid)
    }
}

impl World {
    pub fn of(objects: impl IntoIterator<Item = ObjectView>) -> World {
        let objects: BTreeMap<_, _> = objects.into_iter().map(|object| (object.name.clone(), object)).collect();
        let mut world = World { objects, ..World::default() };
        world.queue = world.objects.values().flat_map(|object| affected(&world, None, Some(object))).collect();
        world
    }

    /// Changes an object. One that is being deleted goes with its last finalizer.
    pub fn update(&mut self, name: &str, change: impl FnOnce(&mut ObjectView)) {
        let Some(old) = self.objects.remove(name) else { return };
        let mut new = old.clone();
        change(&mut new);
        if new.deletion.is_none() || !new.finalizers.is_empty() {
            self.objects.insert(name.to_owned(), new);
        }
        let keys = affected(self, Some(&old), self.objects.get(name));
        self.queue.extend(keys);
    }

    pub fn delete(&mut self, name: &str, policy: &str) {
        self.update(name, |object| {
            object.finalizers.retain(|finalizer| finalizer == FOREIGN);
            match policy {
                "Foreground" => object.finalizers.push(FINALIZER_FOREGROUND.into()),
                "Orphan" => object.finalizers.push(FINALIZER_ORPHAN.into()),
                _ => {}
            }
            object.deletion = Some(Instant::default());
        });
    }

    pub fn plan(&self, name: &str) -> Plan {
        decide(self, &self.objects[name], &self.rejected)
    }

    /// Reconciles until the queue is empty. `pick` chooses among so many keys, and `check` sees each write before it is applied.
    pub fn settle(&mut self, mut pick: impl FnMut(usize) -> usize, mut check: impl FnMut(&World, &Write)) {
        for _ in 0..100_000 {
            if self.queue.is_empty() {
                return;
            }
            let next = self.queue.iter().nth(pick(self.queue.len())).unwrap().clone();
            self.queue.remove(&next);
            let Some(object) = by_key(self, &next) else { continue };
            let plan = self.plan(&object.name);
            assert!(plan.writes.len() + plan.preconditions.len() <= GROUP_OPS_ETCD);
            for write in &plan.writes {
                check(self, write);
                self.apply(write);
            }
            if plan.requeue_after.is_some() {
                self.queue.insert(key(&object));
            }
        }
        panic!("the collector never comes to rest");
    }

    fn apply(&mut self, write: &Write) {
        match write.op() {
            Op::Delete(delete) => {
                self.delete(&delete.name, delete.options.as_ref().unwrap().propagation_policy.as_ref().unwrap());
            }
            Op::Metadata(change) => self.update(&change.name, |object| {
                object.finalizers.retain(|finalizer| !change.remove_finalizers.contains(finalizer));
                object.owners.retain(|owner| !change.remove_owner_uids.contains(&owner.uid));
            }),
            other => panic!("{other:?}"),
        }
    }
}
