//! The directories in which this node has used provisioned volumes, kept in `DATA/storage-roots.json`.
//!
//! A root that is listed here and has no marker is a disk that is not mounted. Orphaned volumes are searched for in these roots.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use api::volumes::Backend;
use parking_lot::Mutex;
use proto::core_v1::PersistentVolume;
use shim::disk::{read_text, write_durably};

use crate::volumes::driver::directory::{DEFAULT_ROOT, Directory, RootKind};

const FILE: &str = "storage-roots.json";

pub struct Roots {
    data: PathBuf,
    /// The default root is relative, so that the data directory can be moved.
    known: Mutex<BTreeSet<PathBuf>>,
}

impl Roots {
    pub fn open(data: &Path) -> io::Result<Roots> {
        let known = match read_text(&data.join(FILE)) {
            Ok(text) => serde_json::from_str(&text).unwrap_or_else(|error| {
                tracing::warn!(%error, "ignoring a damaged {FILE}");
                BTreeSet::new()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
            Err(error) => return Err(error),
        };
        Ok(Roots { data: data.to_owned(), known: Mutex::new(known) })
    }

    pub fn all(&self) -> Vec<PathBuf> {
        self.known.lock().iter().map(|root| self.data.join(root)).collect()
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Adds what only this node knows to the result of [`directory`].
    pub fn locate(&self, directory: &Directory) -> Directory {
        let is_root_known = self.known.lock().contains(&directory.root);
        Directory { root: self.data.join(&directory.root), is_root_known, ..directory.clone() }
    }

    pub fn remember(&self, directory: &Directory) -> io::Result<()> {
        let mut known = self.known.lock();
        if known.contains(&directory.root) {
            return Ok(());
        }
        let all: Vec<&PathBuf> = known.iter().chain([&directory.root]).collect();
        write_durably(&self.data, FILE, &serde_json::to_string(&all)?)?;
        known.insert(directory.root.clone());
        Ok(())
    }
}

/// The directory of a provisioned volume, or `None` for a static one.
pub fn directory(volume: &PersistentVolume, backend: &Backend<'_>, node: &str) -> Option<Directory> {
    let (id, root, root_kind) = match *backend {
        Backend::Local { id, root: None, .. } => (id, DEFAULT_ROOT, RootKind::Default),
        Backend::Local { id, root: Some(root), .. } => (id, root, RootKind::Local),
        Backend::Shared { id, root } => (id, root, RootKind::Shared),
        _ => return None,
    };
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
    Some(Directory {
        root: root.into(),
        root_kind,
        is_root_known: false,
        id: id.to_owned(),
        is_initialized: api::volumes::is_initialized(volume),
        volume: volume.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default(),
        claim: format!("{}/{}", claim.namespace, claim.name),
        claim_uid: claim.uid,
        node: node.to_owned(),
    })
}
