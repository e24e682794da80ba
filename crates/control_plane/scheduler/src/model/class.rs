//! What a Pod asks of its node and of other Pods, and nothing else of it.
//!
//! The ten thousand Pods of a Job all ask the same. So they share one [`Class`], and in each pass a node is compared with that
//! class once, however many Pods of it wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::meta::Object;
use api::ports::DeclaredPorts;
use api::proto::core_v1::{
    Affinity, AvoidedNodes, Container, ContainerPort, NodeSelectorTerm, Pod, PodSpec, PreferredSchedulingTerm,
    Toleration,
};
use api::proto::meta_v1::ObjectMeta;
use api::volumes;
use prost::Message;

use crate::model::pool::{Pool, next_id};
use crate::model::resources::{self, Resources};
use crate::model::rule::{self, Rule};

/// A port of the node itself that a container wants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// Empty or `0.0.0.0`: on every address.
    pub ip: String,
    pub protocol: String,
    pub port: i32,
}

impl HostPort {
    /// Two wants exclude each other on one node unless protocol, port or address tell them apart.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let everywhere = |ip: &str| ip.is_empty() || ip == "0.0.0.0" || ip == "::";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || everywhere(&self.ip) || everywhere(&other.ip))
    }
}

/// A PersistentVolumeClaim that a Pod mounts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimUse {
    /// `namespace/name`.
    pub key: String,
    /// For an ephemeral volume: the Pod that must own the claim.
    pub owner_uid: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Class {
    pub id: usize,
    pub requested: Resources,
    /// With an assumed use where none is stated; for comparing nodes.
    pub expected: Resources,
    pub node_selector: BTreeMap<String, String>,
    /// `None`: no required affinity. An empty list matches no node.
    pub required_terms: Option<Vec<NodeSelectorTerm>>,
    pub preferred_terms: Vec<PreferredSchedulingTerm>,
    pub tolerations: Vec<Toleration>,
    /// Where its Job has failed.
    pub avoided: Option<Box<AvoidedNodes>>,
    /// What the node's agent must support.
    pub node_features: Vec<String>,
    pub host_ports: Vec<HostPort>,
    /// Where its containers listen, by protocol and port. It matters only on nodes without the Pod network.
    pub declared: DeclaredPorts,
    /// What it asks about other Pods.
    pub rules: Vec<Arc<Rule>>,
    /// The claims that it mounts.
    pub claims: Vec<ClaimUse>,
    /// The class that asks the same of its node, but has no rules and no claims. `None`: this one has none itself.
    plain: Option<Arc<Class>>,
}

impl Class {
    /// Finds the Pod's class in `pool`, or adds it there.
    pub fn of(pod: &Pod, pool: &mut Pool<Class>) -> Arc<Self> {
        let Some(spec) = &pod.spec else { return Arc::default() };
        let mut form = Pod { spec: Some(needs(spec)), ..Default::default() };
        let plain = pool.get(form.encode_to_vec(), || Self::new(spec));
        let affinity = spec.affinity.as_ref();
        let has_affinity = affinity.is_some_and(|all| all.pod_affinity.is_some() || all.pod_anti_affinity.is_some());
        let claims = claims(pod, spec);
        if !has_affinity && spec.topology_spread_constraints.is_empty() && claims.is_empty() {
            return plain;
        }
        // Only rules about other Pods and claims depend on the namespace.
        let annotations = claims.iter().map(|claim| (claim.key.clone(), claim.owner_uid.clone().unwrap_or_default()));
        let (namespace, annotations) = (pod.namespace().to_owned(), annotations.collect());
        form.metadata = Some(ObjectMeta { namespace, annotations, ..Default::default() });
        let asked = form.spec.get_or_insert_default();
        asked.affinity = spec.affinity.clone();
        asked.topology_spread_constraints = spec.topology_spread_constraints.clone();
        pool.get(form.encode_to_vec(), || Self {
            id: next_id(),
            rules: rule::rules(pod.namespace(), spec),
            claims,
            plain: Some(Arc::clone(&plain)),
            ..Self::clone(&plain)
        })
    }

    /// Says what the class asks of its node. Classes that differ only in their rules or claims have the same id.
    pub fn needs_id(&self) -> usize {
        self.plain.as_deref().unwrap_or(self).id
    }

    /// Whether it stays off some nodes or devices while others could fit it.
    pub fn excludes_nodes(&self) -> bool {
        self.avoided
            .as_ref()
            .is_some_and(|avoided| api::avoidance::excluded(avoided).next().is_some() || !avoided.devices.is_empty())
    }

    /// Without rules about other Pods, and without claims.
    pub fn new(spec: &PodSpec) -> Self {
        let affinity = spec.affinity.as_ref();
        let node_affinity = affinity.and_then(|affinity| affinity.node_affinity.clone()).unwrap_or_default();
        Self {
            id: next_id(),
            requested: resources::requested(spec),
            expected: resources::expected(spec),
            node_selector: spec.node_selector.clone(),
            required_terms: node_affinity
                .required_during_scheduling_ignored_during_execution
                .map(|selector| selector.node_selector_terms),
            preferred_terms: node_affinity.preferred_during_scheduling_ignored_during_execution,
            tolerations: tolerations(spec),
            node_features: api::node_features::required(spec).to_vec(),
            host_ports: host_ports(spec),
            avoided: spec.avoided_nodes.clone().map(Box::new),
            declared: DeclaredPorts::of(spec),
            rules: Vec::new(),
            claims: Vec::new(),
            plain: None,
        }
    }
}

fn claims(pod: &Pod, spec: &PodSpec) -> Vec<ClaimUse> {
    let claim = |volume| {
        let key = api::meta::key_of(pod.namespace(), &volumes::claim_name(pod.name(), volume)?);
        Some(ClaimUse { key, owner_uid: volumes::is_ephemeral(volume).then(|| pod.uid().to_owned()) })
    };
    let mut claims: Vec<ClaimUse> = spec.volumes.iter().filter_map(claim).collect();
    claims.sort();
    claims.dedup_by(|a, b| a.key == b.key);
    claims
}

/// A Pod on the host's network does not need the Pod network to work.
fn tolerations(spec: &PodSpec) -> Vec<Toleration> {
    let implied = spec.host_network.then(|| Toleration {
        key: api::network::UNAVAILABLE_TAINT.to_owned(),
        operator: "Exists".to_owned(),
        ..Default::default()
    });
    spec.tolerations.iter().cloned().chain(implied).collect()
}

/// The ports of all containers that run at the same time.
fn ports(spec: &PodSpec) -> impl Iterator<Item = &ContainerPort> {
    let sidecars =
        spec.init_containers.iter().filter(|container| container.restart_policy.as_deref() == Some("Always"));
    spec.containers.iter().chain(sidecars).flat_map(|container| &container.ports)
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let mut ports: Vec<HostPort> = ports(spec)
        .filter(|port| port.host_port > 0)
        .map(|port| HostPort { ip: port.host_ip.clone(), protocol: port.protocol.clone(), port: port.host_port })
        .collect();
    ports.sort();
    ports.dedup();
    ports
}

/// What a Pod asks of its node. If it is the same in two Pods without rules, they are of one class.
pub fn needs(spec: &PodSpec) -> PodSpec {
    let nameless = |port: &ContainerPort| ContainerPort { name: String::new(), ..port.clone() };
    let pared = |containers: &[Container]| {
        containers
            .iter()
            .map(|container| Container {
                resources: container.resources.clone(),
                ports: container.ports.iter().map(nameless).collect(),
                restart_policy: container.restart_policy.clone(),
                ..Default::default()
            })
            .collect()
    };
    let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
    PodSpec {
        containers: pared(&spec.containers),
        init_containers: pared(&spec.init_containers),
        resources: spec.resources.clone(),
        overhead: spec.overhead.clone(),
        avoided_nodes: spec.avoided_nodes.clone(),
        node_selector: spec.node_selector.clone(),
        affinity: node_affinity.map(|asked| Affinity { node_affinity: Some(asked), ..Default::default() }),
        tolerations: tolerations(spec),
        required_node_features: api::node_features::required(spec).to_vec(),
        ..Default::default()
    }
}
