//! Which persistent volumes the Pods of this node hold. The records outlive the agent.
//!
//! ```text
//!  DATA/mounts/UID/volumes.json    the Pod's attachments, by volume name
//!  DATA/mounts/UID/NAME/           the mount point of an NFS volume
//! ```
//!
//! This is apart from `DATA/volumes`, which is measured for eviction and deleted recursively.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::error::Error;
use crate::volumes::driver::Driver;

const RECORD: &str = "volumes.json";

/// One persistent volume of one Pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attachment {
    pub driver: Driver,
    /// The claim's name and UID. Both are empty for an inline volume.
    pub claim: String,
    pub claim_uid: String,
    /// The claim is ReadWriteOncePod.
    pub is_exclusive: bool,
    pub is_read_only: bool,
    /// The claim has only the access mode ReadOnlyMany. That binds the agent, but as in Kubernetes, not the containers.
    #[serde(default)]
    pub is_for_readers: bool,
    /// The `mountOptions` of a volume that is a directory of the node.
    pub options: Vec<String>,
    /// The first set-up is complete. Later ones only check the volume, and need no API server.
    pub is_set_up: bool,
}

impl Attachment {
    /// Whether the agent must not change the volume, however it is mounted.
    pub fn is_protected(&self) -> bool {
        self.is_read_only || self.is_for_readers
    }
}

pub type PodAttachments = BTreeMap<String, Attachment>;

pub struct Attachments {
    directory: PathBuf,
    /// By Pod UID.
    pods: Mutex<HashMap<String, PodAttachments>>,
}

impl Attachments {
    pub fn open(data: &Path) -> io::Result<Attachments> {
        let directory = data.join("mounts");
        let mut pods = HashMap::new();
        for entry in entries(&directory)? {
            // Only a power loss damages a record. No container has survived that, so the volumes are simply set up again.
            let record = fs::read(entry.path().join(RECORD)).ok().and_then(|json| serde_json::from_slice(&json).ok());
            pods.insert(entry.file_name().to_string_lossy().into_owned(), record.unwrap_or_default());
        }
        Ok(Attachments { directory, pods: Mutex::new(pods) })
    }

    pub fn pod_uids(&self) -> Vec<String> {
        self.pods.lock().keys().cloned().collect()
    }

    pub fn of(&self, pod_uid: &str) -> Option<PodAttachments> {
        self.pods.lock().get(pod_uid).cloned()
    }

    /// When the set-up of the Pod's last volume ended, which is before its containers could write.
    pub fn recorded_at(&self, pod_uid: &str) -> Option<SystemTime> {
        fs::metadata(self.directory.join(pod_uid).join(RECORD)).ok()?.modified().ok()
    }

    /// Whether any Pod but `except` holds a volume that matches.
    pub fn any(&self, except: &str, matches: impl Fn(&Attachment) -> bool) -> bool {
        let pods = self.pods.lock();
        pods.iter().filter(|(uid, _)| *uid != except).any(|(_, attachments)| attachments.values().any(&matches))
    }

    /// Records all of a Pod's attachments or none, so that two Pods cannot each hold a claim that the other waits for.
    pub fn store(&self, pod_uid: &str, attachments: &PodAttachments) -> Result<(), (String, Error)> {
        let mut pods = self.pods.lock();
        for (name, attachment) in attachments.iter().filter(|(_, attachment)| attachment.is_exclusive) {
            let mut others = pods.iter().filter(|(uid, _)| *uid != pod_uid).flat_map(|(_, other)| other.values());
            if others.any(|other| other.claim_uid == attachment.claim_uid) {
                return Err((name.clone(), Error::InUse));
            }
        }
        if pods.get(pod_uid) == Some(attachments) {
            return Ok(());
        }
        // Even a failed write may leave the directory behind.
        let stored = pods.entry(pod_uid.to_owned()).or_default();
        let first = || attachments.keys().next().cloned().unwrap_or_default();
        self.write(pod_uid, attachments).map_err(|error| (first(), Error::Record(error)))?;
        stored.clone_from(attachments);
        Ok(())
    }

    fn write(&self, pod_uid: &str, attachments: &PodAttachments) -> io::Result<()> {
        let directory = self.directory.join(pod_uid);
        let create = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
        create(&directory)?;
        let mounted = attachments.iter().filter(|(_, attachment)| matches!(attachment.driver, Driver::Nfs(_)));
        for (name, _) in mounted {
            // Not `create`, which would stat an existing mount point, and hang with its server.
            match fs::create_dir(directory.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }
        write_atomic(&directory.join(RECORD), serde_json::to_vec(attachments)?, DEFAULT_MODE, Durability::Unsynced)
    }

    pub fn mount_point(&self, pod_uid: &str, volume: &str) -> PathBuf {
        self.directory.join(pod_uid).join(volume)
    }

    /// The Pod's mount points, whether or not something is mounted there. Touches none of them.
    pub fn mount_points(&self, pod_uid: &str) -> io::Result<Vec<PathBuf>> {
        let entries = entries(&self.directory.join(pod_uid))?.into_iter();
        // Volume names have no dots.
        let volumes = entries.filter(|entry| !entry.file_name().as_encoded_bytes().contains(&b'.'));
        Ok(volumes.map(|entry| entry.path()).collect())
    }

    /// Forgets a Pod whose volumes are unmounted. Nothing here is recursive: `rmdir` fails on a mount point.
    pub fn remove(&self, pod_uid: &str) -> io::Result<()> {
        let directory = self.directory.join(pod_uid);
        self.mount_points(pod_uid)?.iter().try_for_each(fs::remove_dir)?;
        entries(&directory)?.iter().try_for_each(|entry| fs::remove_file(entry.path()))?;
        match fs::remove_dir(&directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.pods.lock().remove(pod_uid);
        Ok(())
    }
}

fn entries(directory: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exclusive(claims: &[&str]) -> PodAttachments {
        let attachment = |claim: &str| Attachment {
            driver: Driver::Local("/srv".into()),
            claim: claim.into(),
            claim_uid: claim.into(),
            is_exclusive: true,
            is_read_only: false,
            is_for_readers: false,
            options: Vec::new(),
            is_set_up: false,
        };
        claims.iter().map(|claim| (claim.to_string(), attachment(claim))).collect()
    }

    #[test]
    fn an_exclusive_claim_has_one_holder_even_after_a_restart() {
        let data = tempfile::tempdir().unwrap();
        Attachments::open(data.path()).unwrap().store("first", &exclusive(&["b"])).unwrap();
        let attachments = Attachments::open(data.path()).unwrap();
        attachments.store("first", &exclusive(&["b"])).unwrap();
        let refused = attachments.store("second", &exclusive(&["a", "b"]));
        assert!(matches!(refused, Err((name, Error::InUse)) if name == "b"));
        attachments.store("third", &exclusive(&["a"])).unwrap();
        ["first", "third"].iter().for_each(|pod| attachments.remove(pod).unwrap());
        attachments.store("second", &exclusive(&["a", "b"])).unwrap();
        assert_eq!(Attachments::open(data.path()).unwrap().pod_uids(), ["second"]);
    }
}
