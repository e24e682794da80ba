//! An in-memory API for the storage controllers, with the real defaults and validation of the kinds.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::kind::{self, Kind};
use api::meta::{self, Object};
use api::proto::core_v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota, VolumeDeletion, VolumeDirectory,
};
use api::proto::meta_v1::ObjectMeta;
use api::proto::raftsman_v1::object::Object as Any;
use api::proto::raftsman_v1::write::Op;
use api::proto::storage_v1::StorageClass;
use api::time::{self, Instant};
use api::volumes;

use super::observe::World;
use super::{claim, ephemeral, volume};
use crate::cache::pod_view::PodView;
use crate::cache::storage_informers::claim_keys;
use crate::runtime::plan::{Plan, Precondition};

type Table<K> = BTreeMap<String, Arc<K>>;

#[derive(Clone, Debug, Default)]
pub struct Store {
    pub claims: Table<PersistentVolumeClaim>,
    pub volumes: Table<PersistentVolume>,
    pub classes: Table<StorageClass>,
    pub nodes: Table<Node>,
    pub pods: Table<PodView>,
    pub quotas: Vec<Arc<ResourceQuota>>,
    pub events: Vec<String>,
    pub now: Instant,
    revision: u64,
}

/// Decodes JSON that is written with single quotes.
pub fn parse<K: Kind>(json: &str) -> K {
    let decoded = api::proto::json::decode::<K>(json.replace('\'', "\"").as_bytes()).unwrap();
    assert!(decoded.problems.is_empty(), "{json}: {:?}", decoded.problems);
    decoded.value
}

fn create<K: Kind>(table: &mut Table<K>, mut object: K, revision: u64) -> Option<()> {
    let metadata = object.metadata_mut();
    (metadata.uid, metadata.resource_version) = (format!("uid{revision}"), revision.to_string());
    object.set_defaults();
    object.prepare_create();
    assert_eq!(kind::validate_create(&object), Vec::new(), "{object:?}");
    (!table.contains_key(&object.key())).then(|| drop(table.insert(object.key(), Arc::new(object))))
}

/// Changes the object if it has this `version` (empty: any), and removes it once it is deleted and has no finalizers.
fn change<K: Kind>(
    table: &mut Table<K>,
    key: &str,
    version: &str,
    revision: u64,
    edit: impl FnOnce(&mut K),
) -> Option<()> {
    let old = table.get(key).filter(|old| version.is_empty() || old.resource_version() == version)?;
    let mut new = K::clone(old);
    edit(&mut new);
    new.metadata_mut().resource_version = revision.to_string();
    if new.is_deleting() && new.meta().finalizers.is_empty() {
        table.remove(key);
    } else {
        table.insert(key.to_owned(), Arc::new(new));
    }
    Some(())
}

fn update<K: Kind>(table: &mut Table<K>, sent: &K, is_status: bool, revision: u64) -> Option<()> {
    change(table, &sent.key(), sent.resource_version(), revision, |stored| {
        let mut new = sent.clone();
        let errors = if is_status {
            new.prepare_status(stored);
            kind::validate_status(&new, stored)
        } else {
            new.prepare_update(stored);
            kind::validate_update(&new, stored)
        };
        assert_eq!(errors, Vec::new(), "{new:?}");
        *stored = new;
    })
}

fn mark_deleted<K: Kind>(object: &mut K) {
    object.metadata_mut().deletion_timestamp = Some(time::to_time(time::later(Instant::default(), 1)));
}

/// Whether the precondition is about an object of this table, and holds.
fn holds<K: Kind>(table: &Table<K>, precondition: &Precondition, (namespace, name): (&str, &str)) -> bool {
    let Some(object) = table.get(&meta::key_of(namespace, name)) else {
        return *precondition == Precondition::absent(K::INFO, namespace, name);
    };
    let any_version = ObjectMeta { resource_version: String::new(), ..object.meta().clone() };
    [object.meta(), &any_version].into_iter().any(|seen| *precondition == Precondition::seen(K::INFO, seen))
}

impl Store {
    /// Two ready nodes, and the classes `local` (WaitForFirstConsumer) and `shared` (Immediate).
    pub fn new() -> Store {
        let mut store = Store::default();
        store.add_node("n1");
        store.add_node("n2");
        store.add_class(
            "'metadata':{'name':'local'},'provisioner':'raftsman.io/local','volumeBindingMode':'WaitForFirstConsumer'",
        );
        store.add_class("'metadata':{'name':'shared'},'provisioner':'raftsman.io/shared','parameters':{'path':'/mnt'}");
        store
    }

    fn next(&mut self) -> u64 {
        self.revision += 1;
        self.revision
    }

    pub fn add_node(&mut self, name: &str) {
        let status = "{'conditions':[{'type':'Ready','status':'True'}]}";
        self.nodes
            .insert(name.to_owned(), Arc::new(parse(&format!("{{'metadata':{{'name':'{name}'}},'status':{status}}}"))));
    }

    /// Gives the node an agent that declares no features.
    pub fn outdate_node(&mut self, name: &str) {
        let node = Arc::make_mut(self.nodes.get_mut(name).unwrap());
        node.status.get_or_insert_default().node_info.get_or_insert_default().kubelet_version = "v1.36.0".into();
    }

    pub fn make_temporary(&mut self, name: &str) {
        Arc::make_mut(self.nodes.get_mut(name).unwrap()).status.get_or_insert_default().expire_after_seconds = 900;
    }

    pub fn add_class(&mut self, fields: &str) {
        let revision = self.next();
        create(&mut self.classes, parse(&format!("{{{fields}}}")), revision);
    }

    /// `more` continues the spec.
    pub fn add_claim(&mut self, name: &str, mode: &str, gibibytes: u8, more: &str) {
        let spec = format!("'accessModes':['{mode}'],'resources':{{'requests':{{'storage':'{gibibytes}Gi'}}}}{more}");
        let claim = parse(&format!("{{'metadata':{{'namespace':'ns','name':'{name}'}},'spec':{{{spec}}}}}"));
        let revision = self.next();
        create(&mut self.claims, claim, revision);
    }

    /// A static ReadWriteOnce volume. `more` continues the spec.
    pub fn add_volume(&mut self, name: &str, gibibytes: u8, more: &str) {
        let spec = format!(
            "'accessModes':['ReadWriteOnce'],'capacity':{{'storage':'{gibibytes}Gi'}},'hostPath':{{'path':'/d'}}"
        );
        let volume = parse(&format!("{{'metadata':{{'name':'{name}'}},'spec':{{{spec}{more}}}}}"));
        let revision = self.next();
        create(&mut self.volumes, volume, revision);
    }

    /// `source` is that of its one volume, `v`.
    pub fn add_pod_with(&mut self, name: &str, node: &str, source: &str) {
        let metadata = format!("{{'namespace':'ns','name':'{name}','uid':'uid{}'}}", self.next());
        let pod: Pod = parse(&format!(
            "{{'metadata':{metadata},'spec':{{'nodeName':'{node}','volumes':[{{'name':'v',{source}}}]}}}}"
        ));
        self.pods.entry(name.to_owned()).or_insert_with(|| Arc::new(PodView::of(pod)));
    }

    pub fn add_pod(&mut self, name: &str, node: &str, claim: &str) {
        self.add_pod_with(name, node, &format!("'persistentVolumeClaim':{{'claimName':'{claim}'}}"));
    }

    pub fn edit_claim(&mut self, name: &str, edit: impl FnOnce(&mut PersistentVolumeClaim)) {
        let revision = self.next();
        change(&mut self.claims, &format!("ns/{name}"), "", revision, edit);
    }

    pub fn edit_volume(&mut self, name: &str, edit: impl FnOnce(&mut PersistentVolume)) {
        let revision = self.next();
        change(&mut self.volumes, name, "", revision, edit);
    }

    pub fn delete_claim(&mut self, name: &str) {
        self.edit_claim(name, mark_deleted);
    }

    pub fn delete_volume(&mut self, name: &str) {
        self.edit_volume(name, mark_deleted);
    }

    pub fn set_policy(&mut self, name: &str, policy: &str) {
        let (mut volume, revision) = (PersistentVolume::clone(&self.volumes[name]), self.next());
        volume.spec.as_mut().unwrap().persistent_volume_reclaim_policy = policy.into();
        update(&mut self.volumes, &volume, false, revision);
    }

    /// What a node does when a Pod first mounts the volume.
    pub fn initialize(&mut self, name: &str, node: &str) {
        let directory = VolumeDirectory { node: node.to_owned(), path: "/data".to_owned() };
        self.edit_volume(name, |volume| {
            volume.status.as_mut().unwrap().directory.get_or_insert(directory);
        });
    }

    /// A node's report on its order to delete the volume.
    pub fn report(&mut self, name: &str, edit: impl FnOnce(&mut VolumeDeletion)) {
        self.edit_volume(name, |volume| edit(volume.status.as_mut().unwrap().deletion.as_mut().unwrap()));
    }

    /// Commits all of a Plan or nothing. Its preconditions may be about `subject` or any volume. Returns whether anything was written.
    pub fn commit(&mut self, plan: &Plan, subject: (&str, &str)) -> bool {
        let is_true = |it: &Precondition| {
            let mut names = self.volumes.keys().map(|name| ("", name.as_str())).chain([subject]);
            holds(&self.claims, it, subject) || names.any(|name| holds(&self.volumes, it, name))
        };
        if !plan.writes.is_empty() && !plan.preconditions.iter().all(is_true) {
            return false;
        }
        let mut next = self.clone();
        if !plan.writes.iter().all(|write| next.apply(write.op()).is_some()) {
            return false;
        }
        *self = next;
        self.events.extend(plan.events.iter().map(|event| format!("{}: {}", event.reason, event.message)));
        !plan.writes.is_empty()
    }

    fn apply(&mut self, op: &Op) -> Option<()> {
        let (revision, is_status) = (self.next(), matches!(op, Op::UpdateStatus(_)));
        match op {
            Op::Create(object) => match object.object.clone()? {
                Any::PersistentVolume(volume) => create(&mut self.volumes, *volume, revision),
                Any::PersistentVolumeClaim(claim) => create(&mut self.claims, *claim, revision),
                other => panic!("{other:?}"),
            },
            Op::Update(object) | Op::UpdateStatus(object) => match object.object.as_ref()? {
                Any::PersistentVolume(volume) => update(&mut self.volumes, volume, is_status, revision),
                Any::PersistentVolumeClaim(claim) => update(&mut self.claims, claim, is_status, revision),
                other => panic!("{other:?}"),
            },
            Op::Metadata(write) => {
                let (key, version) = (meta::key_of(&write.namespace, &write.name), &write.resource_version);
                let release =
                    |metadata: &mut ObjectMeta| metadata.finalizers.retain(|it| !write.remove_finalizers.contains(it));
                if write.namespace.is_empty() {
                    change(&mut self.volumes, &key, version, revision, |it| release(it.metadata.as_mut().unwrap()))
                } else {
                    change(&mut self.claims, &key, version, revision, |it| release(it.metadata.as_mut().unwrap()))
                }
            }
            Op::Delete(delete) => {
                let version = delete.options.clone()?.preconditions?.resource_version.unwrap_or_default();
                let key = meta::key_of(&delete.namespace, &delete.name);
                change(&mut self.volumes, &key, &version, revision, mark_deleted)
                    .or_else(|| change(&mut self.claims, &key, &version, revision, mark_deleted))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Decides on `seen`, which may be out of date, and commits here.
    pub fn reconcile_claim(&mut self, claim: &PersistentVolumeClaim, seen: &Store) -> bool {
        self.commit(&claim::decide(claim, seen), ("", volumes::volume_name(claim)))
    }

    pub fn reconcile_volume(&mut self, volume: &PersistentVolume, seen: &Store) -> bool {
        let key = volumes::claim_key(volume).unwrap_or_default();
        self.commit(&volume::decide(volume, seen, self.now), meta::split_key(&key))
    }

    /// Runs the controllers until they write nothing more.
    pub fn settle(&mut self) {
        for _ in 0..20 {
            let seen = self.clone();
            let mut wrote = false;
            for pod in seen.pods.values() {
                // Its precondition is the Pod, which is current here.
                wrote |= self.commit(&Plan { preconditions: Vec::new(), ..ephemeral::decide(pod, &seen) }, ("", ""));
            }
            seen.claims.values().for_each(|claim| wrote |= self.reconcile_claim(claim, &seen));
            seen.volumes.values().for_each(|volume| wrote |= self.reconcile_volume(volume, &seen));
            if !wrote {
                return;
            }
        }
        panic!("the controllers keep writing: {self:#?}");
    }
}

impl World for Store {
    fn claim(&self, key: &str) -> Option<Arc<PersistentVolumeClaim>> {
        self.claims.get(key).cloned()
    }

    fn claims_in(&self, _: &str) -> Vec<Arc<PersistentVolumeClaim>> {
        self.claims.values().cloned().collect()
    }

    fn quotas(&self, _: &str) -> Vec<Arc<ResourceQuota>> {
        self.quotas.clone()
    }

    fn pod(&self, key: &str) -> Option<Arc<PodView>> {
        self.pods.get(meta::split_key(key).1).cloned()
    }

    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        self.volumes.get(name).cloned()
    }

    fn candidates(&self, _: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
        self.volumes.values().cloned().collect()
    }

    fn has_static_volumes(&self, class: &str) -> bool {
        self.volumes.values().any(|volume| volumes::volume_class(volume) == class && !volumes::is_provisioned(volume))
    }

    fn classes(&self) -> Vec<Arc<StorageClass>> {
        self.classes.values().cloned().collect()
    }

    fn pods(&self, claim_key: &str) -> Vec<Arc<PodView>> {
        self.pods.values().filter(|pod| claim_keys(pod).iter().any(|key| key == claim_key)).cloned().collect()
    }

    fn node(&self, name: &str) -> Option<Arc<Node>> {
        self.nodes.get(name).cloned()
    }

    fn nodes(&self) -> Vec<Arc<Node>> {
        self.nodes.values().cloned().collect()
    }
}
