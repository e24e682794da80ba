//! Why a volume cannot be mounted or deleted. The texts become events on the Pod or the PersistentVolume.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "the shared directory is not mounted on this node: {marker} does not exist. Mount it, or if it is mounted and \
         new, create that file"
    )]
    SharedRootMissing { marker: PathBuf },
    #[error(
        "the disk for local volumes is not mounted on this node: {marker} does not exist. Mount it, or if it was \
         replaced, create that file"
    )]
    LocalRootMissing { marker: PathBuf },
    #[error("the storage class's directory {root} does not exist on this node; create it, or mount the disk")]
    RootMissing { root: PathBuf },
    #[error(
        "the volume's data is missing: {path} does not exist. Its disk is not mounted, the node was reinstalled or \
         replaced under the same name, or the data was deleted. Restore the directory, or delete the claim and its \
         PersistentVolume to start with an empty volume"
    )]
    DataMissing { path: PathBuf },
    #[error("{path} is not a valid marker for volume {id} ({problem}), so its directory is neither used nor deleted")]
    InvalidMarker { path: PathBuf, id: String, problem: String },
    #[error(
        "the volume has since been used by another claim (UID {successor}); the cluster was probably restored from an \
         older snapshot. If this binding is right, remove that UID from {marker}"
    )]
    Superseded { successor: String, marker: PathBuf },
    #[error("{0} is a mount point, and deletion never crosses one; unmount it")]
    MountPoint(PathBuf),
    #[error("path {0:?} does not exist")]
    PathMissing(PathBuf),
    #[error("path {0:?} is not a directory; block devices are not supported, so mount it on the node")]
    NotDirectory(PathBuf),
    #[error("{0}")]
    HostPath(String),
    #[error(transparent)]
    SubPath(#[from] crate::volumes::sub_path::Error),
    #[error("invalid NFS server {0:?}: expected a host name or an IP address")]
    InvalidServer(String),
    #[error("this node's agent is rootless and cannot mount NFS; mount the export on the node and use a shared class")]
    Rootless,
    #[error("mount.nfs is not installed on this node; install nfs-common (Debian, Ubuntu) or nfs-utils (RHEL, Fedora)")]
    NoNfsClient,
    #[error("cannot mount {export}: {output}")]
    Nfs { export: String, output: String },
    #[error("the volume helper failed: {0}")]
    Helper(io::Error),
    /// Any of the others, as the helper process returned it.
    #[error("{0}")]
    Reported(String),
}

impl Error {
    pub fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Error {
        move |source| Error::Io { path: path.to_owned(), source: source.into() }
    }
}
