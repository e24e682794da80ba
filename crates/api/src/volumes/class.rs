//! StorageClasses: which one applies to a claim, when the claim is bound, and the volume that is provisioned for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::core_v1::{
    CsiPersistentVolumeSource, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
    PersistentVolumeClaim, PersistentVolumeSource, PersistentVolumeSpec, TopologySelectorLabelRequirement,
    TopologySelectorTerm, VolumeNodeAffinity,
};
use proto::meta_v1::ObjectMeta;
use proto::storage_v1::StorageClass;

use super::backend::{LOCAL_DRIVER, NODE_ATTRIBUTE, PATH_ATTRIBUTE, SHARED_DRIVER};
use super::binding::{Binding, bind};
use super::fields::{BLOCK, DELETE, FILESYSTEM, RETAIN, claim_class, claim_modes, request, sized};
use crate::meta::Object;

pub const LOCAL_PROVISIONER: &str = "raftsman.io/local";
pub const SHARED_PROVISIONER: &str = "raftsman.io/shared";
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The parameter of both provisioners: the directory that holds the volumes.
pub const PATH_PARAMETER: &str = "path";

pub const IMMEDIATE: &str = "Immediate";
pub const WAIT_FOR_FIRST_CONSUMER: &str = "WaitForFirstConsumer";

/// Set to `true`, this annotation gives a class the claims that name none.
pub const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const BETA_DEFAULT_CLASS: &str = "storageclass.beta.kubernetes.io/is-default-class";
/// Set to `true`, this annotation gives a class the claims whose own class is missing or has another provisioner.
pub const FALLBACK_CLASS: &str = "raftsman.io/is-fallback-class";
/// Set to `true`, this annotation lets a local class put lasting volumes on any temporary node.
pub const ALLOW_TEMPORARY_NODES: &str = "raftsman.io/allow-temporary-nodes";

const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

type Labels = BTreeMap<String, String>;

pub fn is_default(class: &StorageClass) -> bool {
    [DEFAULT_CLASS, BETA_DEFAULT_CLASS].iter().any(|key| class.annotation(key) == Some("true"))
}

/// Of several default classes the newest applies, as in Kubernetes.
pub fn default_class(classes: &[Arc<StorageClass>]) -> Option<&StorageClass> {
    newest(classes, is_default)
}

fn newest(classes: &[Arc<StorageClass>], is_wanted: impl Fn(&StorageClass) -> bool) -> Option<&StorageClass> {
    let wanted = classes.iter().map(Arc::as_ref).filter(|class| is_wanted(class));
    wanted.min_by_key(|&class| (std::cmp::Reverse(class.created_at()), class.name()))
}

fn is_ours(class: &StorageClass) -> bool {
    [LOCAL_PROVISIONER, SHARED_PROVISIONER].contains(&class.provisioner.as_str())
}

/// The class of this name, or the fallback class in its place.
///
/// `has_static_volumes` says that an administrator has created volumes of this class. Its claims are meant for those, so
/// they get no fallback.
pub fn effective_class<'a>(
    name: &str,
    classes: &'a [Arc<StorageClass>],
    has_static_volumes: bool,
) -> Option<&'a StorageClass> {
    let named = classes.iter().map(Arc::as_ref).find(|class| class.name() == name);
    let is_served = named.is_some_and(|class| is_ours(class) || class.provisioner == NO_PROVISIONER);
    if name.is_empty() || is_served || has_static_volumes {
        return named;
    }
    newest(classes, |class| is_ours(class) && class.annotation(FALLBACK_CLASS) == Some("true")).or(named)
}

/// Why no volume is provisioned for a claim. It can still be bound to an existing one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "no persistent volumes available for this claim and no storage class is set; create a matching \
         PersistentVolume, or recreate the claim without storageClassName to use the default class"
    )]
    NoClass,
    #[error(
        "no persistent volumes available for this claim and there is no default storage class; an administrator can \
         create one: `raftsman storage-class create NAME --local --default`"
    )]
    NoDefaultClass,
    #[error(
        "storageclass.storage.k8s.io \"{0}\" not found; an administrator can map it to a directory on one node with \
         `raftsman storage-class create {0} --local`, or to a file system that all nodes mount with `--shared DIR`"
    )]
    UnknownClass(String),
    #[error(
        "storage class {class} needs the provisioner {provisioner}, which Raftsman does not have; an administrator can map \
         it to a directory on one node with `raftsman storage-class create {class} --local --replace`, or to a file \
         system that all nodes mount with `--shared DIR --replace`"
    )]
    UnknownProvisioner { class: String, provisioner: String },
    #[error("storage class {0} does not provision volumes; create a matching PersistentVolume")]
    StaticOnly(String),
    #[error("no volume is provisioned for a claim with a selector; create a matching PersistentVolume")]
    Selector,
    #[error("volumeMode Block is not supported; recreate the claim with volumeMode Filesystem")]
    Block,
    #[error("dataSource is not supported; recreate the claim without it, and copy the data with a Job")]
    DataSource,
}

/// How an unbound claim gets its volume.
#[derive(Clone, Debug)]
pub struct Policy<'a> {
    /// The claim is bound when its first Pod gets a node, not at once.
    pub waits_for_consumer: bool,
    pub provisioner: Result<Provisioner<'a>, Obstacle>,
}

/// See [`effective_class`] for `has_static_volumes`.
pub fn policy<'a>(
    claim: &PersistentVolumeClaim,
    classes: &'a [Arc<StorageClass>],
    has_static_volumes: bool,
) -> Policy<'a> {
    let name = claim_class(claim);
    let class = name.and_then(|name| effective_class(name, classes, has_static_volumes));
    let has = |is_set: fn(&proto::core_v1::PersistentVolumeClaimSpec) -> bool| claim.spec.as_ref().is_some_and(is_set);
    let provisioner = match (name, class) {
        _ if has(|spec| spec.volume_mode.as_deref() == Some(BLOCK)) => Err(Obstacle::Block),
        _ if has(|spec| spec.data_source.is_some() || spec.data_source_ref.is_some()) => Err(Obstacle::DataSource),
        (None, _) => Err(Obstacle::NoDefaultClass),
        (Some(""), _) => Err(Obstacle::NoClass),
        _ if has(|spec| spec.selector.as_ref().is_some_and(|selector| *selector != Default::default())) => {
            Err(Obstacle::Selector)
        }
        (Some(name), None) => Err(Obstacle::UnknownClass(name.to_owned())),
        (Some(_), Some(class)) => Provisioner::of(class),
    };
    let mode = class.and_then(|class| class.volume_binding_mode.as_deref());
    Policy { waits_for_consumer: mode == Some(WAIT_FOR_FIRST_CONSUMER), provisioner }
}

/// Why a new volume does not go on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsuitable {
    /// The node is outside the class's `allowedTopologies`.
    Topology,
    /// The node may never return, and would have the only copy of data that outlives its Pod.
    TemporaryNode,
}

/// A class with one of Raftsman's provisioners.
#[derive(Clone, Copy, Debug)]
pub struct Provisioner<'a> {
    pub class: &'a StorageClass,
}

impl<'a> Provisioner<'a> {
    /// # Errors
    /// If Raftsman provisions no volumes for the class.
    pub fn of(class: &'a StorageClass) -> Result<Self, Obstacle> {
        match class.provisioner.as_str() {
            _ if is_ours(class) => Ok(Provisioner { class }),
            NO_PROVISIONER => Err(Obstacle::StaticOnly(class.name().to_owned())),
            other => {
                Err(Obstacle::UnknownProvisioner { class: class.name().to_owned(), provisioner: other.to_owned() })
            }
        }
    }

    /// Whether its volumes are on one node each.
    pub fn is_local(self) -> bool {
        self.class.provisioner == LOCAL_PROVISIONER
    }

    /// Whether the claim's volume may be provisioned for a node with these labels.
    ///
    /// # Errors
    /// Why not.
    pub fn check_node(
        self,
        claim: &PersistentVolumeClaim,
        labels: &Labels,
        is_temporary: bool,
    ) -> Result<(), Unsuitable> {
        let holds = |rule: &TopologySelectorLabelRequirement| {
            labels.get(&rule.key).is_some_and(|value| rule.values.contains(value))
        };
        let terms = self.class.allowed_topologies.iter().map(|term| &term.match_label_expressions);
        let mut matching = terms.filter(|rules| !rules.is_empty() && rules.iter().all(holds)).peekable();
        if !self.class.allowed_topologies.is_empty() && matching.peek().is_none() {
            return Err(Unsuitable::Topology);
        }
        if !is_temporary || !self.is_local() || self.class.annotation(ALLOW_TEMPORARY_NODES) == Some("true") {
            return Ok(());
        }
        // A zone or a rack says nothing about the temporary nodes that happen to be in it.
        let is_named = matching.flatten().any(|rule| rule.key == HOSTNAME_LABEL);
        let ends_with_pod = claim.controller().is_some_and(|owner| owner.kind == "Pod")
            && self.class.reclaim_policy.as_deref() != Some(RETAIN);
        if is_named || ends_with_pod { Ok(()) } else { Err(Unsuitable::TemporaryNode) }
    }

    /// What the claim's author should know about the volume that it gets.
    pub fn warnings(self, claim: &PersistentVolumeClaim) -> Vec<String> {
        let (class, requested) = (self.class.name(), claim_class(claim).unwrap_or_default());
        let mut warnings = Vec::new();
        if class != requested {
            let place =
                if self.is_local() { "a directory on one node, without replication" } else { "a shared directory" };
            warnings.push(format!("storage class {requested} is mapped to the fallback class {class}: {place}"));
        }
        if let Some(mode) = claim_modes(claim).iter().find(|mode| self.is_local() && mode.ends_with("Many")) {
            warnings.push(format!(
                "{mode} with the local storage class {class}: all Pods that use this claim run on one node; to use \
                 several nodes, choose a class made with `raftsman storage-class create NAME --shared DIR`"
            ));
        }
        warnings
    }

    /// A new volume, bound to the claim. `node` and its `labels` matter only to a local volume.
    ///
    /// The name derives from the claim's UID. So a claim never gets two volumes, and finds its directory again if a restore
    /// has undone the binding.
    pub fn provision(self, claim: &PersistentVolumeClaim, node: &str, labels: &Labels) -> Binding {
        let name = format!("pvc-{}", claim.uid());
        let mut attributes = Labels::new();
        attributes
            .extend(self.class.parameters.get(PATH_PARAMETER).map(|path| (PATH_ATTRIBUTE.to_owned(), path.clone())));
        attributes.extend(self.is_local().then(|| (NODE_ATTRIBUTE.to_owned(), node.to_owned())));
        let csi = CsiPersistentVolumeSource {
            driver: (if self.is_local() { LOCAL_DRIVER } else { SHARED_DRIVER }).to_owned(),
            volume_handle: name.clone(),
            volume_attributes: attributes,
            ..Default::default()
        };
        let terms = if self.is_local() { vec![only_node(node, labels)] } else { self.topology_terms() };
        let affinity = VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: terms.clone() }) };
        let policy = self.class.reclaim_policy.as_deref().filter(|policy| !policy.is_empty());
        let spec = PersistentVolumeSpec {
            capacity: sized(request(claim)),
            persistent_volume_source: Some(PersistentVolumeSource { csi: Some(csi), ..Default::default() }),
            access_modes: claim_modes(claim).to_vec(),
            persistent_volume_reclaim_policy: policy.unwrap_or(DELETE).to_owned(),
            storage_class_name: claim_class(claim).unwrap_or_default().to_owned(),
            mount_options: self.class.mount_options.clone(),
            volume_mode: Some(FILESYSTEM.to_owned()),
            node_affinity: (!terms.is_empty()).then_some(affinity),
            ..Default::default()
        };
        let annotations = [(PROVISIONED_BY.to_owned(), self.class.provisioner.clone())].into();
        let metadata = ObjectMeta { name, annotations, ..Default::default() };
        let mut binding = bind(claim, &PersistentVolume { metadata: Some(metadata), spec: Some(spec), status: None });
        if self.is_local() {
            binding
                .claim
                .metadata
                .get_or_insert_default()
                .annotations
                .insert(SELECTED_NODE.to_owned(), node.to_owned());
        }
        Binding { is_new: true, ..binding }
    }

    fn topology_terms(self) -> Vec<NodeSelectorTerm> {
        let term = |term: &TopologySelectorTerm| NodeSelectorTerm {
            match_expressions: term
                .match_label_expressions
                .iter()
                .map(|it| one_of(&it.key, it.values.clone()))
                .collect(),
            match_fields: Vec::new(),
        };
        self.class.allowed_topologies.iter().map(term).collect()
    }
}

/// Tools look for the hostname label, but a node's name can be too long for a label value.
fn only_node(node: &str, labels: &Labels) -> NodeSelectorTerm {
    let is = |key| vec![one_of(key, vec![node.to_owned()])];
    if labels.get(HOSTNAME_LABEL).is_some_and(|hostname| hostname == node) {
        NodeSelectorTerm { match_expressions: is(HOSTNAME_LABEL), match_fields: Vec::new() }
    } else {
        NodeSelectorTerm { match_expressions: Vec::new(), match_fields: is("metadata.name") }
    }
}

fn one_of(key: &str, values: Vec<String>) -> NodeSelectorRequirement {
    NodeSelectorRequirement { key: key.to_owned(), operator: "In".to_owned(), values }
}
