//! Resolves NetworkPolicies for the network view, because agents do not see the Pods of other nodes.
//!
//! ```text
//!  NetworkPolicy --resolve--> ResolvedPolicy   (a peer selector becomes the ID of a peer set)
//!  Pod, Namespace --peers---> PolicyPod        (an address, and the sets that it is in)
//! ```
//!
//! A Pod's change touches one item, however many policies name it. Pods are not even read while no policy has a peer set.

mod peers;
mod resolve;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::kinds::network_policy::{API_SERVER_PEERS, limits};
use api::meta::{key_of, split_key};
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::network::decode_policy;
use peers::Peers;
use proto::networking_v1::NetworkPolicy;
use proto::raftsman_v1::{PolicyPod, ResolvedPort};

use crate::services::network_view::{Changed, Table};

/// The policy part of the view.
#[derive(Default)]
pub(crate) struct Resolver {
    /// By namespace and name. No inner map is empty.
    policies: BTreeMap<String, BTreeMap<String, NetworkPolicy>>,
    peers: Peers,
    /// The keys of the API servers in the view.
    api_servers: BTreeSet<String>,
}

impl Resolver {
    /// Brings `out` up to date with the objects that have changed.
    pub(crate) fn update(&mut self, caches: &Caches, changed: &Changed, out: &mut Table) {
        let cache = caches.kind(resource_of::<NetworkPolicy>());
        let all = if changed.all { cache.view("", 0).objects } else { Vec::new() };
        let mut namespaces = BTreeSet::new();
        for key in all.iter().map(|object| object.key()).chain(changed.policies.iter().map(String::as_str)) {
            let (namespace, name) = split_key(key);
            let policies = self.policies.entry(namespace.to_owned()).or_default();
            if let Some(policy) = cache.get(key).and_then(|object| decode_policy(&object)) {
                policies.insert(name.to_owned(), policy);
            } else {
                policies.remove(name);
                out.set_policy(key, None);
            }
            namespaces.insert(namespace);
        }
        for namespace in namespaces {
            self.resolve_namespace(namespace, out);
        }
        for (key, pod) in self.peers.update(caches, &changed.namespaces, &changed.pods) {
            out.set_policy_pod(&key, pod);
        }
        self.publish_api_servers(caches, out);
    }

    /// Resolves all policies of a namespace, because they share its limits.
    fn resolve_namespace(&mut self, namespace: &str, out: &mut Table) {
        let policies = self.policies.remove(namespace).unwrap_or_default();
        let excess: BTreeSet<&str> = limits::excess(policies.values()).into_iter().map(|(name, _)| name).collect();
        let mut used = BTreeSet::new();
        for (name, policy) in &policies {
            let Some(spec) = &policy.spec else { continue };
            let mut resolved = resolve::isolation(spec);
            if !excess.contains(name.as_str()) {
                resolve::add_rules(&mut resolved, namespace, spec, &mut |set| {
                    let id = self.peers.id(set);
                    used.insert(id);
                    id
                });
            }
            out.set_policy(&key_of(namespace, name), Some(resolved));
        }
        self.peers.set_used(namespace, used);
        if !policies.is_empty() {
            self.policies.insert(namespace.to_owned(), policies);
        }
    }

    /// Egress rules that are written for Kubernetes allow the API by the servers' own addresses and ports.
    fn publish_api_servers(&mut self, caches: &Caches, out: &mut Table) {
        let servers =
            if self.policies.is_empty() { Vec::new() } else { apiserver_core::storage::api_servers::list(caches) };
        let mut keys = BTreeSet::new();
        for server in servers {
            let key = format!("{API_SERVER_PEERS}{}", server.name);
            out.set_policy_pod(&key, api_server(&server.url));
            keys.insert(key);
        }
        self.api_servers.difference(&keys).for_each(|key| out.set_policy_pod(key, None));
        self.api_servers = keys;
    }
}

fn api_server(url: &str) -> Option<PolicyPod> {
    let url: axum::http::Uri = url.parse().ok()?;
    let port = u32::from(url.port_u16().unwrap_or(443));
    Some(PolicyPod {
        address: url.host()?.parse::<Ipv4Addr>().ok().filter(|ip| !ip.is_loopback()).map_or(0, Ipv4Addr::to_bits),
        named_ports: vec![ResolvedPort { protocol: "TCP".to_owned(), first: port, last: port, name: String::new() }],
        ..PolicyPod::default()
    })
}
