//! Applies the server's updates to a [`View`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use api::kinds::service::HEADLESS;
use api::meta::{key_of, split_key};
use api::network::probe_address;
use proto::raftsman_v1::network_view_item::Value;
use proto::raftsman_v1::{NetworkViewBackends, NetworkViewItem, NetworkViewPort, NetworkViewUpdate, ServiceView};

use super::view::{Address, Endpoint, Node, Port, ProbePeer, Protocol, Service, Slice, View};

/// What has been received since the last snapshot.
#[derive(Default)]
pub(super) struct State {
    view: View,
    /// The server's digest of the view. Empty while an update is incomplete.
    pub digest: Vec<u8>,
    /// By the key of their Service, which need not exist.
    slices: HashMap<String, BTreeMap<String, Arc<Slice>>>,
    /// The Service of each slice.
    owners: HashMap<String, String>,
    /// The Services whose slices have changed in the current update.
    stale: BTreeSet<String>,
}

impl State {
    /// Returns the new view, unless the update continues in the next message.
    pub fn apply(&mut self, update: NetworkViewUpdate) -> Result<Option<&View>, serde_json::Error> {
        if update.snapshot {
            *self = State::default();
        }
        self.digest.clear();
        for item in update.items {
            self.apply_item(item)?;
        }
        if update.partial {
            return Ok(None);
        }
        for key in std::mem::take(&mut self.stale) {
            let Some(service) = self.view.services.get(&key) else { continue };
            let slices = self.slices.get(&key).cloned().unwrap_or_default();
            let service = Arc::new(Service { slices, ..Service::clone(service) });
            put(&mut self.view.services, key, Some(service));
        }
        self.view.revision = update.revision;
        self.digest = update.digest;
        Ok(Some(&self.view))
    }

    fn apply_item(
        &mut self,
        NetworkViewItem { key, removed, value }: NetworkViewItem,
    ) -> Result<(), serde_json::Error> {
        let (view, exists) = (&mut self.view, !removed);
        match value {
            Some(Value::Settings(settings)) => view.settings = serde_json::from_slice(&settings.json)?,
            Some(Value::Node(node)) => {
                let parsed = node.address.parse().ok().zip(node.pod_cidr.parse().ok()).filter(|_| exists);
                let parsed = parsed.map(|(address, pod_cidr)| Node { address, pod_cidr });
                let probed = parsed.filter(|_| node.answers_probes).map(|node| probe_address(node.pod_cidr));
                let peer = probed.map(|address| ProbePeer { address, is_isolated: node.isolated });
                put(&mut view.probe_peers, key.clone(), peer);
                // A change of a node's health must not make every node compute its firewall again.
                if view.nodes.get(&key) != parsed.as_ref() {
                    put(&mut view.nodes, key, parsed);
                }
            }
            Some(Value::Service(item)) => {
                put(&mut view.services, key.clone(), exists.then(|| Arc::new(service(&key, item))));
                self.stale.insert(key);
            }
            // The keys of subsets have one more slash than those of slices, so they never collide.
            Some(Value::EndpointSlice(item) | Value::Endpoints(item)) => self.set_slice(key, exists.then_some(item)),
            Some(Value::Policy(policy)) => put(&mut view.policies, key, exists.then(|| Arc::new(policy))),
            Some(Value::PolicyPod(pod)) => put(&mut view.policy_pods, key, exists.then(|| Arc::new(pod))),
            // From a newer server.
            None => {}
        }
        Ok(())
    }

    fn set_slice(&mut self, key: String, item: Option<NetworkViewBackends>) {
        if let Some(owner) = self.owners.remove(&key) {
            let mut others = self.slices.remove(&owner).unwrap_or_default();
            others.remove(&key);
            self.slices.extend((!others.is_empty()).then(|| (owner.clone(), others)));
            self.stale.insert(owner);
        }
        let Some(item) = item else { return };
        let namespace = key.split('/').next().unwrap_or_default();
        let owner = key_of(namespace, &item.service);
        let endpoints = item.backends.into_iter().map(|backend| Endpoint {
            address: Ipv4Addr::from_bits(backend.address),
            hostname: backend.hostname,
            node: backend.node,
            draining: backend.draining,
        });
        let slice = Slice { ports: ports(item.ports), endpoints: endpoints.collect() };
        self.slices.entry(owner.clone()).or_default().insert(key.clone(), Arc::new(slice));
        self.stale.insert(owner.clone());
        self.owners.insert(key, owner);
    }
}

fn put<V: Clone>(section: &mut Arc<BTreeMap<String, V>>, key: String, value: Option<V>) {
    let section = Arc::make_mut(section);
    match value {
        Some(value) => section.insert(key, value),
        None => section.remove(&key),
    };
}

fn service(key: &str, item: ServiceView) -> Service {
    let (namespace, name) = split_key(key);
    let address = if !item.external_name.is_empty() {
        Address::ExternalName(item.external_name)
    } else if item.cluster_ip == HEADLESS {
        Address::Headless
    } else {
        item.cluster_ip.parse().map_or(Address::Unallocated, Address::ClusterIp)
    };
    Service {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        address,
        ports: ports(item.ports),
        affinity_seconds: Some(item.affinity_seconds).filter(|seconds| *seconds > 0),
        node_local: item.node_local,
        slices: BTreeMap::new(),
    }
}

fn ports(ports: Vec<NetworkViewPort>) -> Vec<Port> {
    let port = |port: NetworkViewPort| {
        let protocol = match port.protocol.as_str() {
            "TCP" => Protocol::Tcp,
            "UDP" => Protocol::Udp,
            "SCTP" => Protocol::Sctp,
            _ => return None,
        };
        Some(Port { protocol, port: port.port.try_into().ok()?, name: port.name })
    };
    ports.into_iter().filter_map(port).collect()
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::NetworkViewBackend;

    use super::*;

    fn http(port: u32) -> Vec<NetworkViewPort> {
        vec![NetworkViewPort { name: "http".into(), protocol: "TCP".into(), port }]
    }

    fn web(node_local: bool) -> NetworkViewItem {
        let service = ServiceView { cluster_ip: "10.47.1.1".into(), ports: http(80), node_local, ..Default::default() };
        NetworkViewItem { key: "a/web".into(), removed: false, value: Some(Value::Service(service)) }
    }

    /// Each backend is its last octet, its node and whether it drains.
    fn slice(key: &str, service: &str, backends: &[(u8, &str, bool)]) -> NetworkViewItem {
        let backends = backends.iter().map(|&(last, node, draining)| NetworkViewBackend {
            address: Ipv4Addr::new(10, 48, 0, last).to_bits(),
            hostname: String::new(),
            node: node.into(),
            draining,
        });
        let slice = NetworkViewBackends { service: service.into(), ports: http(8080), backends: backends.collect() };
        NetworkViewItem { key: key.into(), removed: false, value: Some(Value::EndpointSlice(slice)) }
    }

    /// The backends of `a/web` for node n1 after these items.
    fn after(state: &mut State, items: Vec<NetworkViewItem>) -> Vec<String> {
        let view = state.apply(NetworkViewUpdate { items, ..Default::default() }).unwrap().unwrap();
        let web = view.service("a", "web").unwrap();
        web.backends(&web.ports[0], "n1").iter().map(ToString::to_string).collect()
    }

    #[test]
    fn slices_join_and_leave_their_service_in_any_order() {
        let mut state = State::default();
        let first =
            vec![slice("a/x", "web", &[(2, "n2", false), (3, "n1", true)]), slice("b/x", "web", &[(9, "n1", false)])];
        let partial = NetworkViewUpdate { items: first, snapshot: true, partial: true, ..Default::default() };
        assert!(state.apply(partial).unwrap().is_none());
        assert_eq!(after(&mut state, vec![web(false)]), ["10.48.0.2:8080"]);
        assert_eq!(after(&mut state, vec![web(true)]), ["10.48.0.3:8080"], "only a draining one is local");
        assert_eq!(after(&mut state, vec![slice("a/y", "web", &[(4, "n1", false)])]), ["10.48.0.4:8080"]);
        let gone = NetworkViewItem { removed: true, ..slice("a/x", "", &[]) };
        assert!(after(&mut state, vec![gone, slice("a/y", "other", &[(4, "n1", false)])]).is_empty());
    }

    #[test]
    fn a_revision_alone_keeps_the_sections_and_a_snapshot_replaces_them() {
        let mut state = State::default();
        after(&mut state, vec![web(false)]);
        let before = state.view.clone();
        let view = state.apply(NetworkViewUpdate { revision: 9, ..Default::default() }).unwrap().unwrap();
        assert!(view.revision == 9 && Arc::ptr_eq(&view.services, &before.services));
        let view = state.apply(NetworkViewUpdate { snapshot: true, ..Default::default() }).unwrap().unwrap();
        assert!(view.services.is_empty());
    }

    #[test]
    fn a_view_with_half_an_update_has_no_digest() {
        let mut state = State::default();
        state.apply(NetworkViewUpdate { digest: vec![1], ..Default::default() }).unwrap();
        assert_eq!(state.digest, [1]);
        state.apply(NetworkViewUpdate { items: vec![web(false)], partial: true, ..Default::default() }).unwrap();
        assert!(state.digest.is_empty());
    }
}
