//! Keeps the table in step with the watch cache.

use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;

use api::kind::Kind;
use api::kinds::endpoints::is_mirrored;
use api::kinds::service::{HEADLESS, is_external_name};
use api::meta::{Object, key_of, split_key};
use api::network::Settings;
use api::pod_phase::Phase;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::{CachedObject, Caches, Since};
use proto::core_v1::{Endpoints, Namespace, Node, Pod, Service};
use proto::discovery_v1::EndpointSlice;
use proto::networking_v1::NetworkPolicy;
use proto::raftsman_v1::NetworkViewSettings;
use proto::raftsman_v1::network_view_item::Value;

use super::{Changed, Table, items};
use crate::registry::cluster_ip;
use crate::services::network_view::policy::Resolver;
use crate::services::system_services;

/// The keys of the objects that changed, by kind.
#[derive(Default)]
pub(super) struct Work {
    changed: Changed,
    nodes: BTreeSet<String>,
    services: BTreeSet<String>,
    endpoints: BTreeSet<String>,
    slices: BTreeSet<String>,
    /// The nodes to which a changed Pod is bound that may still wait for the view.
    pub bound_to: BTreeSet<String>,
}

impl Work {
    /// Whether everything is read again.
    pub fn is_rebuild(&self) -> bool {
        self.changed.all
    }

    /// Whether no item can have changed.
    pub fn is_empty(&self) -> bool {
        let Changed { all, pods, namespaces, policies } = &self.changed;
        let keys = [pods, namespaces, policies, &self.nodes, &self.services, &self.endpoints, &self.slices];
        !all && keys.iter().all(|keys| keys.is_empty())
    }
}

#[derive(Default)]
pub(super) struct Builder {
    /// The revision up to which changes were collected.
    position: i64,
    /// The cache's epoch for each kind at the last pass.
    epochs: HashMap<usize, u64>,
    settings: Option<Settings>,
    resolver: Resolver,
    /// The nodes that have turned the Pod network off, and still run Pods on it.
    leaving: BTreeSet<String>,
    /// The Services that have each address. Earlier releases stored duplicates.
    holders: HashMap<Ipv4Addr, BTreeSet<String>>,
    addresses: HashMap<String, Ipv4Addr>,
}

impl Builder {
    /// Collects the changes up to `revision`, which all caches have reached. It decodes no object.
    pub fn collect(&mut self, caches: &Caches, revision: i64) -> Work {
        let mut work = Work::default();
        let settings = Some(apiserver_core::storage::network::settings(caches));
        let mut is_complete = std::mem::replace(&mut self.settings, settings) == settings;
        let note = |keys: &mut BTreeSet<String>, object: &CachedObject| {
            keys.insert(object.key().to_owned());
        };
        is_complete &= self.each::<Node>(caches, revision, |node| note(&mut work.nodes, node));
        is_complete &= self.each::<Service>(caches, revision, |service| note(&mut work.services, service));
        is_complete &= self.each::<Endpoints>(caches, revision, |endpoints| note(&mut work.endpoints, endpoints));
        is_complete &= self.each::<EndpointSlice>(caches, revision, |slice| note(&mut work.slices, slice));
        is_complete &= self.each::<Namespace>(caches, revision, |one| note(&mut work.changed.namespaces, one));
        // Pods matter only to policies. The cache may be ahead, and lack a policy whose deletion is not collected yet.
        let policies = caches.kind(resource_of::<NetworkPolicy>());
        let has_policies = !policies.is_empty() || *policies.subscribe().borrow() > self.position;
        is_complete &= self.each::<NetworkPolicy>(caches, revision, |one| note(&mut work.changed.policies, one));
        let leaving = std::mem::take(&mut self.leaving);
        is_complete &= self.each::<Pod>(caches, revision, |pod| {
            if has_policies {
                note(&mut work.changed.pods, pod);
            }
            let node = pod.field("spec.nodeName");
            work.nodes.extend(leaving.get(node).cloned());
            if !is_finished(pod) && !work.bound_to.contains(node) {
                work.bound_to.insert(node.to_owned());
            }
        });
        self.leaving = leaving;
        self.position = revision;
        work.changed.all = !is_complete;
        work
    }

    /// Visits the changed objects of a kind. Returns false if the cache has forgotten some.
    fn each<K: Kind>(&mut self, caches: &Caches, revision: i64, mut visit: impl FnMut(&CachedObject)) -> bool {
        let resource = resource_of::<K>();
        let cache = caches.kind(resource);
        let epoch = self.epochs.insert(resource.index, cache.epoch());
        let Some(Since::Batches(batches)) = epoch.map(|epoch| cache.since(self.position, epoch)) else { return false };
        let steps = batches.iter().take_while(|batch| batch.revision <= revision).flat_map(|batch| &batch.changes);
        steps.filter_map(|step| step.after.as_deref().or(step.before.as_deref())).for_each(&mut visit);
        true
    }

    /// Updates the items of the changed objects from the cache, which may be newer than the changes.
    pub fn apply(&mut self, caches: &Caches, mut work: Work, table: &mut Table) {
        let settings = self.settings.unwrap_or_default();
        if work.is_rebuild() {
            self.start_over(&settings, table);
            work.nodes = keys::<Node>(caches);
            work.services = keys::<Service>(caches);
            work.slices = keys::<EndpointSlice>(caches);
        }
        for key in &work.nodes {
            self.leaving.remove(key);
            let node = get::<Node>(caches, key).filter(|node| self.is_member(caches, node));
            table.set(key, Value::Node, node.as_ref().and_then(items::node));
        }
        let is_system = |key: &str| cluster_ip::reserved_for(&settings, key).is_some();
        let mut services = BTreeSet::new();
        for key in work.services.iter().filter(|key| !is_system(key)) {
            services.extend(self.note_address(key, get::<Service>(caches, key).as_ref(), &settings));
        }
        for key in &services {
            let spec = get::<Service>(caches, key).and_then(|service| service.spec);
            table.set(
                key,
                Value::Service,
                spec.map(|spec| items::service(&spec, &self.address(key, &spec.cluster_ip))),
            );
        }
        for key in work.services.union(&work.endpoints).filter(|key| !is_system(key)) {
            set_subsets(caches, key, table);
        }
        for key in &work.slices {
            let slice = get::<EndpointSlice>(caches, key).as_ref().and_then(items::slice);
            let slice = slice.filter(|slice| !is_system(&key_of(split_key(key).0, &slice.service)));
            table.set(key, Value::EndpointSlice, slice);
        }
        self.resolver.update(caches, &work.changed, table);
        table.end_rebuild();
    }

    /// Whether the node is on the Pod network. One that has left it keeps its range but has no firewall, so its peers must
    /// stop accepting VXLAN packets from it.
    fn is_member(&mut self, caches: &Caches, node: &Node) -> bool {
        let Some(range) = api::network::pod_cidr(node) else { return false };
        if api::network::has_pod_network(node) {
            return true;
        }
        let is_attached = |pod: &CachedObject| {
            !is_finished(pod) && pod.field("status.podIP").parse::<Ipv4Addr>().is_ok_and(|ip| range.contains(&ip))
        };
        let has_pods = caches.kind(resource_of::<Pod>()).any_on_node(node.name(), "", is_attached);
        self.leaving.extend(has_pods.then(|| node.name().to_owned()));
        has_pods
    }

    fn start_over(&mut self, settings: &Settings, table: &mut Table) {
        self.resolver = Resolver::default();
        self.leaving.clear();
        self.holders.clear();
        self.addresses.clear();
        table.begin_rebuild();
        let json = serde_json::to_vec(settings).expect("the settings have string keys");
        table.set("", Value::Settings, Some(NetworkViewSettings { json }));
        // Not from the stored objects, which a user can change or delete.
        for service in system_services::definitions(settings, 0) {
            let item = service.spec.as_ref().map(|spec| items::service(spec, &spec.cluster_ip));
            table.set(&service.key(), Value::Service, item);
        }
    }

    /// Records a Service's address. Returns the Services whose items this may change, including itself.
    fn note_address(&mut self, key: &str, service: Option<&Service>, settings: &Settings) -> BTreeSet<String> {
        let mut affected = BTreeSet::from([key.to_owned()]);
        if let Some(old) = self.addresses.remove(key) {
            let mut others = self.holders.remove(&old).unwrap_or_default();
            others.remove(key);
            affected.extend(others.iter().cloned());
            self.holders.extend((!others.is_empty()).then_some((old, others)));
        }
        let spec = service.and_then(|service| service.spec.as_ref()).filter(|spec| !is_external_name(spec));
        let address = spec.and_then(|spec| spec.cluster_ip.parse::<Ipv4Addr>().ok());
        if let Some(address) = address.filter(|address| cluster_ip::misplaced(settings, key, *address).is_none()) {
            let holders = self.holders.entry(address).or_default();
            affected.extend(holders.iter().cloned());
            holders.insert(key.to_owned());
            self.addresses.insert(key.to_owned(), address);
        }
        affected
    }

    /// A Service has an address in the view only if that is in the range, and no other Service has it.
    fn address(&self, key: &str, cluster_ip: &str) -> String {
        if cluster_ip == HEADLESS {
            return HEADLESS.to_owned();
        }
        let is_unique = |address: &&Ipv4Addr| self.holders.get(*address).is_some_and(|holders| holders.len() == 1);
        self.addresses.get(key).filter(is_unique).map(Ipv4Addr::to_string).unwrap_or_default()
    }
}

/// Sets one item for each subset of the Endpoints of a Service without a selector.
fn set_subsets(caches: &Caches, key: &str, table: &mut Table) {
    let spec = get::<Service>(caches, key).and_then(|service| service.spec);
    let endpoints = spec.filter(|spec| spec.selector.is_empty()).and_then(|_| get::<Endpoints>(caches, key));
    let subsets = endpoints.filter(is_mirrored).map(|endpoints| endpoints.subsets).unwrap_or_default();
    for index in 0.. {
        let item = subsets.get(index).map(|subset| items::subset(split_key(key).1, subset));
        let existed = table.set(&format!("{key}/{index}"), Value::Endpoints, item);
        if !existed && index >= subsets.len() {
            break;
        }
    }
}

fn is_finished(pod: &CachedObject) -> bool {
    Phase::of(pod.field("status.phase")).has_ended()
}

fn get<K: Kind>(caches: &Caches, key: &str) -> Option<K> {
    caches.kind(resource_of::<K>()).get(key)?.decode().downcast()
}

fn keys<K: Kind>(caches: &Caches) -> BTreeSet<String> {
    caches.kind(resource_of::<K>()).view("", 0).objects.iter().map(|object| object.key().to_owned()).collect()
}
