//! Tracks which Pods are in which peer sets.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;

use api::kinds::network_policy::DNS_PEER;
use api::meta::split_key;
use api::pod_phase::Phase;
use api::selector::LabelSelector;
use apiserver_core::model::resource::pods;
use apiserver_core::model::strategy::namespaces;
use apiserver_core::storage::cache::{CachedObject, Caches};
use proto::core_v1::{ContainerPort, Pod};
use proto::raftsman_v1::{PolicyPod, ResolvedPort};

/// Policies see this many named ports of a Pod.
const NAMED_PORTS_MAX: usize = 100;

type Labels = BTreeMap<String, String>;

/// The Pods that a rule refers to. Equal sets are shared between policies and namespaces.
#[derive(Debug)]
pub(super) enum PeerSet {
    /// A namespace and a Pod selector.
    InNamespace(String, LabelSelector),
    /// A namespace selector and a Pod selector.
    InNamespaces(LabelSelector, LabelSelector),
    /// The Pods that have a container port of this name.
    WithPort(String),
}

impl PeerSet {
    fn contains(&self, key: &str, pod: &Peer, namespaces: &HashMap<String, Labels>) -> bool {
        let namespace = split_key(key).0;
        match self {
            PeerSet::InNamespace(name, pods) => name == namespace && pods.matches(&pod.labels),
            PeerSet::InNamespaces(selector, pods) => {
                pods.matches(&pod.labels) && namespaces.get(namespace).is_some_and(|labels| selector.matches(labels))
            }
            PeerSet::WithPort(name) => pod.item.named_ports.iter().any(|port| port.name == *name),
        }
    }
}

/// A Pod that can be a peer.
struct Peer {
    labels: Labels,
    item: PolicyPod,
}

impl Peer {
    /// `None` for a Pod that has no address of its own, or has ended: another Pod may have its address by now.
    fn of(object: &CachedObject) -> Option<Peer> {
        let address: Ipv4Addr = object.field("status.podIP").parse().ok()?;
        if Phase::of(object.field("status.phase")).has_ended() {
            return None;
        }
        let Pod { metadata, spec, status } = object.decode().downcast::<Pod>()?;
        let (metadata, spec, status) = (metadata?, spec?, status?);
        if spec.host_network || status.pod_ip == status.host_ip {
            return None;
        }
        let sidecars = spec.init_containers.into_iter().filter(|one| one.restart_policy.as_deref() == Some("Always"));
        let ports = spec.containers.into_iter().chain(sidecars).flat_map(|container| container.ports);
        let named_ports = named_ports(ports);
        let item = PolicyPod { uid: metadata.uid, address: address.to_bits(), peer_sets: Vec::new(), named_ports };
        Some(Peer { labels: metadata.labels, item })
    }

    /// No Pod serves DNS here, but policies that are written for Kubernetes select it like this.
    fn cluster_dns() -> Peer {
        Peer { labels: Labels::from([("k8s-app".to_owned(), "kube-dns".to_owned())]), item: PolicyPod::default() }
    }
}

/// Containers may repeat a name. The first port of each name and protocol counts.
fn named_ports(ports: impl Iterator<Item = ContainerPort>) -> Vec<ResolvedPort> {
    let mut seen = BTreeSet::new();
    let ports = ports.filter(|port| !port.name.is_empty() && seen.insert((port.name.clone(), port.protocol.clone())));
    let resolve = |port: ContainerPort| {
        let number = port.container_port.unsigned_abs();
        ResolvedPort { protocol: port.protocol, first: number, last: number, name: port.name }
    };
    ports.take(NAMED_PORTS_MAX).map(resolve).collect()
}

/// The peer sets in use, and all Pods while there is any.
#[derive(Default)]
pub(super) struct Peers {
    sets: BTreeMap<u64, PeerSet>,
    /// The ID of each set, by its debug form.
    ids: HashMap<String, u64>,
    last_id: u64,
    /// The sets that the policies of each namespace use.
    used: HashMap<String, BTreeSet<u64>>,
    /// Whether `used` has changed since the last update.
    is_used_changed: bool,
    /// Sets with a higher ID have not been matched against the Pods yet.
    last_matched_id: u64,
    pods: BTreeMap<String, Peer>,
    namespaces: HashMap<String, Labels>,
}

impl Peers {
    /// The ID of a set. It stays valid while some namespace uses it.
    pub(super) fn id(&mut self, set: PeerSet) -> u64 {
        *self.ids.entry(format!("{set:?}")).or_insert_with(|| {
            self.last_id += 1;
            self.sets.insert(self.last_id, set);
            self.last_id
        })
    }

    /// Records the sets that the policies of a namespace use now.
    pub(super) fn set_used(&mut self, namespace: &str, ids: BTreeSet<u64>) {
        let before = self.used.remove(namespace).unwrap_or_default();
        self.is_used_changed |= before != ids;
        if !ids.is_empty() {
            self.used.insert(namespace.to_owned(), ids);
        }
    }

    /// Applies the changes of sets, namespaces and Pods. Returns the items to set in the view or remove from it.
    pub(super) fn update(
        &mut self,
        caches: &Caches,
        changed_namespaces: &BTreeSet<String>,
        changed_pods: &BTreeSet<String>,
    ) -> Vec<(String, Option<PolicyPod>)> {
        let mut touched = BTreeSet::new();
        if std::mem::take(&mut self.is_used_changed) {
            if self.pods.is_empty() {
                self.load(caches);
            }
            self.apply_sets(&mut touched);
        }
        if self.sets.is_empty() {
            self.pods.clear();
            self.namespaces.clear();
        } else {
            changed_namespaces.iter().for_each(|name| self.apply_namespace(caches, name, &mut touched));
            changed_pods.iter().for_each(|key| self.apply_pod(caches, key, &mut touched));
        }
        let item = |key: &str| self.pods.get(key).map(|pod| &pod.item).filter(|item| !item.peer_sets.is_empty());
        touched.iter().map(|key| (key.clone(), item(key).cloned())).collect()
    }

    fn load(&mut self, caches: &Caches) {
        let all = caches.kind(namespaces()).view("", 0).objects;
        self.namespaces = all.iter().map(|object| (object.name().to_owned(), object.labels())).collect();
        let all = caches.kind(pods()).view("", 0).objects;
        self.pods = all.iter().filter_map(|object| Some((object.key().to_owned(), Peer::of(object)?))).collect();
        self.pods.insert(DNS_PEER.to_owned(), Peer::cluster_dns());
    }

    /// Forgets the unused sets, and matches the Pods against the new ones only.
    fn apply_sets(&mut self, touched: &mut BTreeSet<String>) {
        let used: BTreeSet<u64> = self.used.values().flatten().copied().collect();
        self.sets.retain(|id, _| used.contains(id));
        self.ids.retain(|_, id| used.contains(id));
        let new: Vec<_> = self.sets.range(self.last_matched_id + 1..).collect();
        for (key, pod) in &mut self.pods {
            let joined: Vec<u64> =
                new.iter().filter(|(_, set)| set.contains(key, pod, &self.namespaces)).map(|(id, _)| **id).collect();
            let before = pod.item.peer_sets.len();
            pod.item.peer_sets.retain(|id| used.contains(id));
            if !joined.is_empty() || pod.item.peer_sets.len() != before {
                pod.item.peer_sets.extend(joined);
                touched.insert(key.clone());
            }
        }
        self.last_matched_id = self.last_id;
    }

    fn apply_namespace(&mut self, caches: &Caches, name: &str, touched: &mut BTreeSet<String>) {
        let labels = caches.kind(namespaces()).get(name).map(|object| object.labels());
        if labels.as_ref() == self.namespaces.get(name) {
            return;
        }
        match labels {
            Some(labels) => self.namespaces.insert(name.to_owned(), labels),
            None => self.namespaces.remove(name),
        };
        let prefix = format!("{name}/");
        for (key, pod) in self.pods.range_mut(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)) {
            pod.item.peer_sets = memberships(&self.sets, key, pod, &self.namespaces);
            touched.insert(key.clone());
        }
    }

    fn apply_pod(&mut self, caches: &Caches, key: &str, touched: &mut BTreeSet<String>) {
        let before = match caches.kind(pods()).get(key).and_then(|object| Peer::of(&object)) {
            Some(mut pod) => {
                pod.item.peer_sets = memberships(&self.sets, key, &pod, &self.namespaces);
                self.pods.insert(key.to_owned(), pod)
            }
            None => self.pods.remove(key),
        };
        if before.as_ref().map(|pod| &pod.item) != self.pods.get(key).map(|pod| &pod.item) {
            touched.insert(key.to_owned());
        }
    }
}

fn memberships(sets: &BTreeMap<u64, PeerSet>, key: &str, pod: &Peer, namespaces: &HashMap<String, Labels>) -> Vec<u64> {
    sets.iter().filter(|(_, set)| set.contains(key, pod, namespaces)).map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_port_name_counts_once() {
        let ports = [("http", 80), ("http", 81), ("", 82), ("admin", 83)];
        let port = |(name, container_port): (&str, i32)| ContainerPort {
            name: name.into(),
            container_port,
            ..ContainerPort::default()
        };
        let numbers: Vec<u32> = named_ports(ports.into_iter().map(port)).iter().map(|port| port.first).collect();
        assert_eq!(numbers, [80, 83]);
    }
}
