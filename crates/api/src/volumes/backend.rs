//! Where a PersistentVolume's data is, and which nodes can reach it.
//!
//! A provisioned volume has a `csi` source with one of Raftsman's two drivers. The source is immutable, so a volume can never
//! come to mean another directory.

use std::collections::BTreeMap;

use proto::core_v1::{
    CsiPersistentVolumeSource, HostPathVolumeSource, LocalVolumeSource, NfsVolumeSource, Node, PersistentVolume,
};

use super::fields::BLOCK;
use crate::meta::Object;
use crate::names;
use crate::selector::node::any_term_matches;

pub(super) const LOCAL_DRIVER: &str = "local.raftsman.io";
pub(super) const SHARED_DRIVER: &str = "shared.raftsman.io";
pub(super) const NODE_ATTRIBUTE: &str = "node";
pub(super) const PATH_ATTRIBUTE: &str = "path";

/// The file in a shared root by which a node can tell the mounted file system from an empty mount point.
pub const SHARED_ROOT_MARKER: &str = ".raftsman-shared-root";

/// Leaves room below PATH_MAX for the directories of a volume.
const ROOT_BYTES_MAX: usize = 1024;

/// `id` is a DNS label, and `root` has passed [`check_root`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Backend<'a> {
    /// A provisioned directory on one node. Without `root`, it is in the agent's data directory.
    Local {
        id: &'a str,
        node: &'a str,
        root: Option<&'a str>,
    },
    /// A provisioned directory on a file system that the nodes share.
    Shared {
        id: &'a str,
        root: &'a str,
    },
    HostPath(&'a HostPathVolumeSource),
    StaticLocal(&'a LocalVolumeSource),
    Nfs(&'a NfsVolumeSource),
}

/// Why no node can mount a volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    #[error("volumeMode Block is not supported; use a Filesystem volume")]
    Block,
    #[error("the volume type is not supported; use nfs, or mount the storage on the nodes and use hostPath or local")]
    Source,
    #[error(
        "the CSI driver {0} is not supported; use nfs, or mount the storage on the nodes and use hostPath or local"
    )]
    Driver(String),
    #[error("invalid spec.csi.{field}: {problem}")]
    Invalid { field: &'static str, problem: String },
}

/// # Errors
/// If no node can mount the volume.
pub fn backend(volume: &PersistentVolume) -> Result<Backend<'_>, Unsupported> {
    let spec = volume.spec.as_ref().ok_or(Unsupported::Source)?;
    if spec.volume_mode.as_deref() == Some(BLOCK) {
        return Err(Unsupported::Block);
    }
    let source = spec.persistent_volume_source.as_ref().ok_or(Unsupported::Source)?;
    if let Some(csi) = &source.csi {
        return provisioned(csi);
    }
    (source.host_path.as_ref().map(Backend::HostPath))
        .or(source.local.as_ref().map(Backend::StaticLocal))
        .or(source.nfs.as_ref().map(Backend::Nfs))
        .ok_or(Unsupported::Source)
}

fn provisioned(csi: &CsiPersistentVolumeSource) -> Result<Backend<'_>, Unsupported> {
    if csi.driver != LOCAL_DRIVER && csi.driver != SHARED_DRIVER {
        return Err(Unsupported::Driver(csi.driver.clone()));
    }
    let invalid = |field, problem: &str| Unsupported::Invalid { field, problem: problem.to_owned() };
    let id = csi.volume_handle.as_str();
    if let Some(problem) = names::dns_label(id).first() {
        return Err(invalid("volumeHandle", problem));
    }
    let attribute = |name| csi.volume_attributes.get(name).map(String::as_str);
    let root = attribute(PATH_ATTRIBUTE);
    root.map(check_root).transpose().map_err(|problem| invalid("volumeAttributes[path]", problem))?;
    if csi.driver == SHARED_DRIVER {
        return Ok(Backend::Shared { id, root: root.ok_or_else(|| invalid("volumeAttributes[path]", "required"))? });
    }
    let node = attribute(NODE_ATTRIBUTE).ok_or_else(|| invalid("volumeAttributes[node]", "required"))?;
    Ok(Backend::Local { id, node, root })
}

/// Checks the directory that holds a class's volumes.
///
/// # Errors
/// The rule that it breaks.
pub fn check_root(path: &str) -> Result<(), &'static str> {
    if !path.starts_with('/') {
        Err("must be an absolute path")
    } else if path.len() > ROOT_BYTES_MAX {
        Err("must be at most 1024 bytes")
    } else if path.split('/').any(|part| part == "..") {
        Err("must not contain '..'")
    } else if path.contains(char::is_control) {
        Err("must not contain control characters")
    } else if path.split('/').all(|part| part.is_empty() || part == ".") {
        Err("must not be the root directory")
    } else {
        Ok(())
    }
}

/// Whether Raftsman manages the volume's directory.
pub fn is_provisioned(volume: &PersistentVolume) -> bool {
    matches!(backend(volume), Ok(Backend::Local { .. } | Backend::Shared { .. }))
}

/// Whether the node can reach the volume.
pub fn admits(volume: &PersistentVolume, node: &Node) -> bool {
    admits_named(volume, node.name(), &node.meta().labels)
}

/// As [`admits`], for callers that keep only a node's name and labels.
pub fn admits_named(volume: &PersistentVolume, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let Some(spec) = &volume.spec else { return false };
    // Labels can be moved to another node, but the directory cannot.
    let csi = spec.persistent_volume_source.as_ref().and_then(|source| source.csi.as_ref());
    if let Some(csi) = csi.filter(|csi| csi.driver == LOCAL_DRIVER) {
        return csi.volume_attributes.get(NODE_ATTRIBUTE).is_some_and(|node| node == name);
    }
    let required = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
    required.is_none_or(|required| any_term_matches(&required.node_selector_terms, name, labels))
}
