//! Provisioned volumes: directories on a node's disk, or on a file system that all nodes have mounted.
//!
//! ```text
//!  ROOT/.raftsman-local-root       the root's marker (or .raftsman-shared-root): the right file system is mounted here
//!  ROOT/pvc-UID/volume.json        the volume's marker: whose data this is. Containers cannot reach it
//!  ROOT/pvc-UID/data/              what containers see
//!  ROOT/pvc-UID/deleting/          the former data/, while it is being deleted
//! ```
//!
//! A volume appears by one rename, and its data disappears by one. After a crash it is therefore either complete or refused.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::volumes::SHARED_ROOT_MARKER;
use atomic_file::{DEFAULT_MODE, Durability, TempFile, sync_dir};
use images::tree;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::mount_table;

/// The default root, in the agent's data directory.
pub const DEFAULT_ROOT: &str = "persistent-volumes";
pub const LOCAL_ROOT_MARKER: &str = ".raftsman-local-root";
pub const MARKER: &str = "volume.json";
pub const DATA: &str = "data";
const DELETING: &str = "deleting";
const DRAFT_PREFIX: &str = ".raftsman-new-";
const DRAFT_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// How many claims a marker remembers.
const CLAIMS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum RootKind {
    /// [`DEFAULT_ROOT`], which the agent creates.
    Default,
    /// A class's directory on this node.
    Local,
    Shared,
}

/// One volume, as the API describes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Directory {
    pub root: PathBuf,
    pub root_kind: RootKind,
    /// This node has used the root before, so its marker must exist.
    pub is_root_known: bool,
    /// The `volumeHandle`, which contains the UID of the first claim.
    pub id: String,
    /// The API says that the directory exists. It is then never created.
    pub is_initialized: bool,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// `namespace/name` of the claim that it is bound to, or was released by.
    pub claim: String,
    pub claim_uid: String,
    pub node: String,
}

/// The content of [`MARKER`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Marker {
    pub id: String,
    pub volume: String,
    pub claim: String,
    /// The claims that have used the volume, oldest first.
    pub claim_uids: Vec<String>,
    /// The node that reports the directory if it is orphaned. In a shared root, that is the one that created it.
    pub node: String,
    pub shared: bool,
}

impl Directory {
    fn path(&self) -> PathBuf {
        self.root.join(&self.id)
    }

    /// Returns the directory that containers see. Creates the volume only if it was never initialized.
    pub fn open(&self, is_written: bool) -> Result<PathBuf, Error> {
        if self.root_kind == RootKind::Shared {
            self.require_root()?;
        }
        let (path, data) = (self.path(), self.path().join(DATA));
        if !self.is_initialized {
            self.prepare_root()?;
            if !exists(&path)? {
                self.create()?;
            }
        }
        let marker = self.marker()?.ok_or_else(|| Error::DataMissing { path: path.join(MARKER) })?;
        match fs::metadata(&data) {
            Ok(metadata) if metadata.is_dir() => {}
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::at(&data)(error)),
            _ => return Err(Error::DataMissing { path: data }),
        }
        let current = self.updated(marker.clone());
        if is_written && current != marker {
            write_marker(&path, &current).map_err(Error::at(&path))?;
        } else if (&current.volume, &current.node) != (&marker.volume, &marker.node) {
            // An adopted directory would still be reported as orphaned. A reader's file system may refuse this.
            let _ = write_marker(&path, &current);
        }
        if !self.is_initialized {
            // An earlier attempt may have been killed between its rename and this.
            sync(&self.root)?;
        }
        Ok(data)
    }

    /// Fails unless this node can see the volume and may delete it. Changes nothing.
    pub fn check_deletion(&self) -> Result<(), Error> {
        if self.deletable()? || !self.is_initialized {
            return Ok(());
        }
        Err(Error::DataMissing { path: self.path() })
    }

    /// Deletes the volume's data for good.
    pub fn delete(&self) -> Result<(), Error> {
        if !self.deletable()? {
            return Ok(());
        }
        let path = self.path();
        let (data, deleting) = (path.join(DATA), path.join(DELETING));
        if exists(&data)? {
            tree::remove(&deleting).map_err(Error::at(&deleting))?;
            fs::rename(&data, &deleting).map_err(Error::at(&data))?;
            sync(&path)?;
        }
        tree::remove(&deleting).map_err(Error::at(&deleting))?;
        // The marker must not go before the data, or nothing would identify what is left.
        sync(&path)?;
        tree::remove(&path).map_err(Error::at(&path))?;
        sync(&self.root)
    }

    /// Whether there is anything to delete. Fails if that cannot be known, or if it is not this volume's.
    fn deletable(&self) -> Result<bool, Error> {
        let path = self.path();
        if !exists(&path)? {
            if self.is_initialized || self.is_root_known || self.root_kind == RootKind::Shared {
                self.require_root()?;
            }
            return Ok(false);
        }
        let resolved = fs::canonicalize(&path).map_err(Error::at(&path))?;
        if let Some(mount) = mount_table::read()?.into_iter().find(|mount| mount.path.starts_with(&resolved)) {
            return Err(Error::MountPoint(mount.path));
        }
        if self.marker()?.is_none() && (exists(&path.join(DATA))? || exists(&path.join(DELETING))?) {
            return Err(self.invalid_marker("it does not exist"));
        }
        Ok(true)
    }

    fn root_marker(&self) -> PathBuf {
        self.root.join(if self.root_kind == RootKind::Shared { SHARED_ROOT_MARKER } else { LOCAL_ROOT_MARKER })
    }

    fn require_root(&self) -> Result<(), Error> {
        let marker = self.root_marker();
        match self.root_kind {
            _ if exists(&marker)? => Ok(()),
            RootKind::Shared => Err(Error::SharedRootMissing { marker }),
            RootKind::Default | RootKind::Local => Err(Error::LocalRootMissing { marker }),
        }
    }

    /// Marks a local root at its first use. Only an administrator can tell that a shared root is the right one.
    fn prepare_root(&self) -> Result<(), Error> {
        let (root, marker) = (&self.root, self.root_marker());
        if self.is_root_known || self.root_kind == RootKind::Shared || exists(&marker)? {
            return self.require_root();
        }
        if self.root_kind == RootKind::Default {
            DirBuilder::new().recursive(true).mode(0o700).create(root).map_err(Error::at(root))?;
            root.parent().map_or(Ok(()), sync)?;
        } else if !exists(root)? {
            return Err(Error::RootMissing { root: root.clone() });
        }
        File::create(&marker).and_then(|file| file.sync_all()).map_err(Error::at(&marker))?;
        sync(root)
    }

    fn create(&self) -> Result<(), Error> {
        let (path, draft) = (self.path(), self.root.join(temporary_name().map_err(Error::at(&self.root))?));
        let marker = self.updated(Marker { id: self.id.clone(), ..Marker::default() });
        let build = || {
            // Any user of a container may write the data. The directory above it keeps the node's users out.
            DirBuilder::new().mode(0o700).create(&draft)?;
            fs::create_dir(draft.join(DATA))?;
            fs::set_permissions(draft.join(DATA), Permissions::from_mode(0o777))?;
            sync_dir(&draft.join(DATA))?;
            write_marker(&draft, &marker)?;
            fs::rename(&draft, &path)
        };
        let Err(error) = build() else { return Ok(()) };
        let _ = tree::remove(&draft);
        // Another Pod or node may have been faster.
        if exists(&path)? { Ok(()) } else { Err(Error::at(&path)(error)) }
    }

    /// Reads the marker, and fails if it is another volume's or names a later claim.
    fn marker(&self) -> Result<Option<Marker>, Error> {
        let path = self.path().join(MARKER);
        let marker = match read_marker(&path) {
            Ok(marker) if marker.id == self.id => marker,
            Ok(marker) => return Err(self.invalid_marker(format!("its id is {:?}", marker.id))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.invalid_marker(error)),
        };
        // UIDs are never reused, so only a restore can bind the volume to one of its earlier claims again.
        match marker.claim_uids.split_last() {
            Some((last, earlier)) if earlier.contains(&self.claim_uid) => {
                Err(Error::Superseded { successor: last.clone(), marker: path })
            }
            _ => Ok(Some(marker)),
        }
    }

    fn invalid_marker(&self, problem: impl ToString) -> Error {
        Error::InvalidMarker { path: self.path().join(MARKER), id: self.id.clone(), problem: problem.to_string() }
    }

    fn updated(&self, mut marker: Marker) -> Marker {
        if marker.claim_uids.last() != Some(&self.claim_uid) {
            marker.claim_uids.drain(..marker.claim_uids.len().saturating_sub(CLAIMS_MAX - 1));
            marker.claim_uids.push(self.claim_uid.clone());
        }
        let shared = self.root_kind == RootKind::Shared;
        let node = if shared && !marker.node.is_empty() { marker.node } else { self.node.clone() };
        Marker { volume: self.volume.clone(), claim: self.claim.clone(), node, shared, ..marker }
    }
}

/// The markers of the volumes in a root. Also removes the drafts that crashes have left.
pub fn list(root: &Path) -> Result<Vec<Marker>, Error> {
    let mut markers = Vec::new();
    for entry in fs::read_dir(root).map_err(Error::at(root))? {
        let entry = entry.map_err(Error::at(root))?;
        if entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX) {
            remove_abandoned(&entry.path());
            continue;
        }
        let marker = read_marker(&entry.path().join(MARKER)).ok();
        markers.extend(marker.filter(|marker| entry.file_name() == marker.id.as_str()));
    }
    Ok(markers)
}

/// A draft was never mounted, so its `data` is empty. Anything else is left alone.
fn remove_abandoned(draft: &Path) {
    let age =
        fs::symlink_metadata(draft).and_then(|metadata| metadata.modified()).ok().and_then(|at| at.elapsed().ok());
    let data = draft.join(DATA);
    if age > Some(DRAFT_AGE_MAX) && (fs::remove_dir(&data).is_ok() || matches!(exists(&data), Ok(false))) {
        let _ = tree::remove(draft);
    }
}

fn read_marker(path: &Path) -> io::Result<Marker> {
    Ok(serde_json::from_str(text_file::decode(&shim::disk::read(path)?).strict()?)?)
}

/// Atomic, durable, and safe when several nodes write at once.
fn write_marker(directory: &Path, marker: &Marker) -> io::Result<()> {
    let (path, json) = (directory.join(MARKER), serde_json::to_string_pretty(marker)? + "\n");
    TempFile::unique(&path, DEFAULT_MODE)?.replace(&path, json.as_bytes(), Durability::Synced)
}

fn temporary_name() -> io::Result<String> {
    Ok(format!("{DRAFT_PREFIX}{}", fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim()))
}

/// Unlike `Path::exists`, does not take an I/O error for absence.
fn exists(path: &Path) -> Result<bool, Error> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::at(path)(error)),
    }
}

fn sync(directory: &Path) -> Result<(), Error> {
    sync_dir(directory).map_err(Error::at(directory))
}
