//! The Services that cluster DNS serves, as the agent writes them for the server.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use api::cluster_dns::DOMAIN;
use ipnet::Ipv4Net;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster_view::{self, Address, View};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Zone {
    /// The Pod range and the Service range.
    pub ranges: Vec<Ipv4Net>,
    /// By namespace, then by name.
    pub services: BTreeMap<String, BTreeMap<String, Service>>,
    /// The names of each address. Filled by [`Zone::indexed`].
    #[serde(skip)]
    pub names: BTreeMap<Ipv4Addr, Vec<String>>,
}

/// A Service with neither `cluster_ip` nor `external_name` is headless.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    pub cluster_ip: Option<Ipv4Addr>,
    pub external_name: Option<String>,
    pub ports: Vec<Port>,
    pub groups: Vec<Group>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Port {
    pub name: String,
    /// In lower case.
    pub protocol: String,
    pub port: u16,
}

/// Ready endpoints that have the same target ports.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    pub ports: Vec<Port>,
    pub endpoints: Vec<Endpoint>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: Ipv4Addr,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Whether it is on a node of the cluster.
    #[serde(default)]
    pub is_pod: bool,
}

impl Endpoint {
    /// The label of its name below the Service's.
    pub fn label(&self) -> String {
        if self.hostname.is_empty() { self.address.to_string().replace('.', "-") } else { self.hostname.clone() }
    }
}

impl Service {
    fn of(service: &cluster_view::Service) -> Service {
        let ports = |ports: &[cluster_view::Port]| -> Vec<Port> {
            let convert = |port: &cluster_view::Port| Port {
                name: port.name.clone(),
                protocol: port.protocol.as_str().to_owned(),
                port: port.port,
            };
            ports.iter().map(convert).collect()
        };
        let ready: Vec<_> = service.ready().collect();
        let groups = ready.chunk_by(|one, other| one.1 == other.1).map(|group| {
            let endpoints = group.iter().map(|(endpoint, _)| Endpoint {
                address: endpoint.address,
                hostname: endpoint.hostname.clone(),
                is_pod: !endpoint.node.is_empty(),
            });
            Group { ports: ports(group[0].1), endpoints: endpoints.collect() }
        });
        let external_name = match &service.address {
            Address::ExternalName(name) => Some(name.clone()),
            _ => None,
        };
        Service {
            cluster_ip: service.cluster_ip(),
            external_name,
            ports: ports(&service.ports),
            groups: groups.collect(),
        }
    }

    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.groups.iter().flat_map(|group| &group.endpoints)
    }
}

impl Zone {
    fn of(view: &View) -> Zone {
        let mut zone = Zone { ranges: ranges(view).to_vec(), ..Zone::default() };
        for service in view.services.values() {
            let namespace = zone.services.entry(service.namespace.clone()).or_default();
            namespace.insert(service.name.clone(), Service::of(service));
        }
        zone
    }

    pub fn service(&self, namespace: &str, name: &str) -> Option<&Service> {
        self.services.get(namespace)?.get(name)
    }

    /// Each Service with its namespace and name.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str, &Service)> {
        self.services.iter().flat_map(|(namespace, services)| {
            services.iter().map(move |(name, service)| (namespace.as_str(), name.as_str(), service))
        })
    }

    /// Adds what reverse lookups need.
    pub fn indexed(mut self) -> Zone {
        let mut names: BTreeMap<Ipv4Addr, Vec<String>> = BTreeMap::new();
        for (namespace, name, service) in self.all() {
            let name = format!("{name}.{namespace}.svc.{DOMAIN}");
            if let Some(address) = service.cluster_ip {
                names.entry(address).or_default().push(name);
                continue;
            }
            // A Pod on the host's network must not rename its node. Another outside address needs an explicit hostname.
            let is_named = |endpoint: &&Endpoint| {
                self.owns(endpoint.address) || (!endpoint.is_pod && !endpoint.hostname.is_empty())
            };
            for endpoint in service.endpoints().filter(is_named) {
                names.entry(endpoint.address).or_default().push(format!("{}.{name}", endpoint.label()));
            }
        }
        names.values_mut().for_each(Vec::dedup);
        self.names = names;
        self
    }

    pub fn owns(&self, address: Ipv4Addr) -> bool {
        self.ranges.iter().any(|range| range.contains(&address))
    }
}

fn ranges(view: &View) -> [Ipv4Net; 2] {
    [view.settings.pod_cidr, view.settings.service_cidr]
}

/// Converts a view only if its Services have changed. The same content yields the same `Arc`.
#[derive(Default)]
pub struct ZoneCache(Mutex<Option<(Arc<View>, Arc<Zone>)>>);

impl ZoneCache {
    /// The zone of `view`, or of a later view.
    pub fn get(&self, view: &Arc<View>) -> Arc<Zone> {
        let mut cached = self.0.lock();
        let zone = match &*cached {
            Some((last, zone)) if last.revision > view.revision => return zone.clone(),
            Some((last, zone)) if Arc::ptr_eq(&last.services, &view.services) && ranges(last) == ranges(view) => {
                zone.clone()
            }
            Some((_, zone)) => Some(Zone::of(view)).filter(|new| *new != **zone).map_or_else(|| zone.clone(), Arc::new),
            None => Arc::new(Zone::of(view)),
        };
        *cached = Some((view.clone(), zone.clone()));
        zone
    }
}
