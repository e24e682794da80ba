//! Measures the claims on the disk of the data directory, while that disk is short.
//!
//! Helpers walk the directories. One that needs longer than a check goes on, and a later check takes its result.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::meta::{Object, key_of, split_key};
use api::quantity::Quantity;
use api::volumes::{self, mount};
use client::Client;
use images::tree::Size;
use proto::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use tokio::time::{Instant, timeout};

use super::pressure::{response, unreleased};
use super::set_up::Storage;
use crate::types::spec;
use crate::volumes::driver::directory::{DATA, Marker};
use crate::volumes::driver::{self, Content, Disk, Driver};
use crate::volumes::subprocess::{Call, Request};

/// How long one check waits for all helpers.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The same for one helper, or for one request to the API server.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
const HELPERS_MAX: usize = 8;
/// No Pod can change a volume that none has mounted for writing, but an administrator can.
const IDLE_VALID_FOR: Duration = Duration::from_secs(300);

/// One claim's data.
#[derive(Debug)]
pub struct ClaimUsage {
    /// `namespace/name`.
    pub key: String,
    pub size: Size,
    /// `None` if the API server has not told it, as for an orphaned volume.
    pub capacity: Option<Quantity>,
    /// The UIDs of the Pods that may write it, if it has changed since their start.
    pub writers: Vec<String>,
    pub fate: Fate,
}

/// What frees a claim's space.
#[derive(Debug, PartialEq)]
pub enum Fate {
    /// Only its owner.
    Lasting,
    /// The end of the Pod with this UID.
    EndsWith(String),
    /// The [`super::Releaser`].
    Releasable,
}

pub struct ClaimMeter<'a> {
    storage: &'a Storage,
    node: &'a str,
    inspections: HashMap<PathBuf, Call<Disk>>,
    listings: HashMap<PathBuf, Call<Vec<Marker>>>,
    /// By the directory that containers see.
    volumes: BTreeMap<PathBuf, Entry>,
}

#[derive(Default)]
struct Entry {
    key: String,
    /// The root and the name of a provisioned volume.
    provisioned: Option<(PathBuf, String)>,
    users: Vec<User>,
    capacity: Option<Quantity>,
    is_retained: bool,
    call: Option<Call<Option<Content>>>,
    /// `None` before the first result, and for a volume that is on another disk or cannot be read.
    content: Option<Content>,
    has_result: bool,
    /// Until then it needs no further measurement, unless a Pod may write it.
    valid_until: Option<Instant>,
}

struct User {
    uid: String,
    /// `None` if its mounts are read-only.
    writes_since: Option<SystemTime>,
    is_owner: bool,
}

impl<'a> ClaimMeter<'a> {
    pub fn new(storage: &'a Storage, node: &'a str) -> Self {
        ClaimMeter { storage, node, inspections: HashMap::new(), listings: HashMap::new(), volumes: BTreeMap::new() }
    }

    /// Forgets all results, and stops the measurements.
    pub fn reset(&mut self) {
        self.volumes.clear();
    }

    /// Whether a volume that some Pod may write has no result yet.
    pub fn is_incomplete(&self) -> bool {
        self.volumes.values().any(|entry| entry.is_writable() && !entry.has_result)
    }

    /// The latest results. `pods` are those that run, with their UIDs.
    pub async fn measure(&mut self, pods: &[(String, Arc<Pod>)]) -> Vec<ClaimUsage> {
        let storage = self.storage;
        let Ok(Disk { device, .. }) = driver::inspect(storage.roots.data()) else { return Vec::new() };
        self.find_provisioned(device).await;
        self.find_users(pods);
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let mut helpers = self.volumes.values().filter(|entry| entry.call.is_some()).count();
        let mut entries: Vec<(&PathBuf, &mut Entry)> = self.volumes.iter_mut().collect();
        // Among those that Pods may write, the one that has waited longest comes first.
        entries.sort_by_key(|(_, entry)| (!entry.is_writable(), entry.valid_until));
        for (path, entry) in entries {
            let mut wait = Duration::ZERO;
            if entry.is_due() && helpers < HELPERS_MAX && Instant::now() < deadline {
                entry.start(path, device);
                entry.read_terms(&storage.client).await;
                helpers += 1;
                wait = STEP_TIMEOUT;
            }
            let Some(call) = &mut entry.call else { continue };
            let Some(result) = call.within(wait).await else { continue };
            entry.content = result.ok().flatten();
            entry.has_result = true;
            entry.call = None;
            helpers -= 1;
        }
        let releasable = self.releasable().await;
        self.volumes.values().filter_map(|entry| entry.usage(&releasable)).collect()
    }

    async fn find_provisioned(&mut self, device: u64) {
        for root in self.storage.roots.all() {
            let disk = response(&mut self.inspections, &root, Request::Inspect).await;
            if disk.is_none_or(|disk| disk.device != device) {
                continue;
            }
            let Some(markers) = response(&mut self.listings, &root, Request::List).await else { continue };
            let listed: HashMap<PathBuf, Marker> =
                markers.into_iter().map(|marker| (root.join(&marker.id).join(DATA), marker)).collect();
            self.volumes.retain(|path, entry| {
                listed.contains_key(path) || entry.provisioned.as_ref().is_none_or(|(other, _)| *other != root)
            });
            for (path, marker) in listed {
                let entry = self.volumes.entry(path).or_default();
                entry.key = marker.claim;
                entry.provisioned = Some((root.clone(), marker.volume));
            }
        }
    }

    /// A static volume becomes known through its first user.
    fn find_users(&mut self, pods: &[(String, Arc<Pod>)]) {
        let storage = self.storage;
        self.volumes.values_mut().for_each(|entry| entry.users.clear());
        for (uid, pod) in pods {
            let attachments = storage.attachments.of(uid).unwrap_or_default();
            for volume in &spec(pod).volumes {
                let Some(attachment) = attachments.get(&volume.name).filter(|held| held.is_set_up) else { continue };
                let path = match &attachment.driver {
                    Driver::Directory(directory) => storage.roots.locate(directory).root.join(&directory.id).join(DATA),
                    Driver::HostPath { path, .. } => PathBuf::from(path),
                    Driver::Local(path) => path.clone(),
                    Driver::Nfs(_) => continue,
                };
                // A directory that contains the agent's would be charged with everything on the node.
                if !matches!(attachment.driver, Driver::Directory(_)) && !storage.roots.data().starts_with(&path) {
                    self.volumes.entry(path.clone()).or_default().key = key_of(pod.namespace(), &attachment.claim);
                }
                let Some(entry) = self.volumes.get_mut(&path) else { continue };
                let may_write = !attachment.is_read_only && mount::is_writable(spec(pod), &volume.name, "");
                let since = storage.attachments.recorded_at(uid).unwrap_or(SystemTime::UNIX_EPOCH);
                let is_owner = volumes::is_ephemeral(volume);
                entry.users.push(User { uid: uid.clone(), writes_since: may_write.then_some(since), is_owner });
            }
        }
    }

    /// The keys of the ephemeral claims of failed Pods.
    async fn releasable(&self) -> HashSet<String> {
        if !self.volumes.values().any(|entry| entry.users.is_empty()) {
            return HashSet::new();
        }
        let Ok(Ok(pods)) = timeout(STEP_TIMEOUT, self.storage.failed_pods(self.node)).await else {
            return HashSet::new();
        };
        pods.iter().flat_map(unreleased).map(|(_, claim)| claim).collect()
    }
}

impl Entry {
    fn is_writable(&self) -> bool {
        self.users.iter().any(|user| user.writes_since.is_some())
    }

    fn is_due(&self) -> bool {
        self.call.is_none() && (self.is_writable() || self.valid_until.is_none_or(|until| until <= Instant::now()))
    }

    fn start(&mut self, path: &Path, device: u64) {
        self.call = Some(Call::start(&Request::Measure { volume: path.to_owned(), device }));
        self.valid_until = Some(Instant::now() + if self.is_writable() { Duration::ZERO } else { IDLE_VALID_FOR });
    }

    /// Reads the capacity and the reclaim policy, which can change. Without a server, the last ones stay.
    async fn read_terms(&mut self, client: &Client) {
        if let Some((_, name)) = &self.provisioned {
            let read = timeout(STEP_TIMEOUT, client.get::<PersistentVolume>("", name)).await;
            if let Ok(Ok(volume)) = read {
                self.capacity = Some(volumes::capacity(&volume));
                self.is_retained = !volumes::is_disposable(&volume);
            }
            return;
        }
        self.is_retained = true;
        let (namespace, name) = split_key(&self.key);
        let read = timeout(STEP_TIMEOUT, client.get::<PersistentVolumeClaim>(namespace, name)).await;
        if let Ok(Ok(claim)) = read {
            let granted = claim.status.as_ref().map_or(Quantity::ZERO, |status| volumes::size(&status.capacity));
            let requested = volumes::request(&claim);
            self.capacity = Some(if granted > requested { granted } else { requested });
        }
    }

    fn usage(&self, releasable: &HashSet<String>) -> Option<ClaimUsage> {
        let content = self.content?;
        let has_written = |user: &&User| user.writes_since.is_some_and(|since| since <= content.changed_at);
        let mut writers: Vec<String> = self.users.iter().filter(has_written).map(|user| user.uid.clone()).collect();
        // A Pod may name one claim in several volumes.
        writers.dedup();
        let fate = match &self.users[..] {
            _ if self.is_retained => Fate::Lasting,
            [] if releasable.contains(&self.key) => Fate::Releasable,
            [user] if user.is_owner => Fate::EndsWith(user.uid.clone()),
            _ => Fate::Lasting,
        };
        let size = Size { bytes: content.bytes, files: content.files };
        Some(ClaimUsage { key: self.key.clone(), size, capacity: self.capacity, writers, fate })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_a_pod_that_may_have_changed_a_claim_counts_as_its_writer() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("file"), "data").unwrap();
        let device = directory.path().metadata().unwrap().dev();
        assert!(driver::measure(directory.path(), device + 1).unwrap().is_none());
        let content = driver::measure(directory.path(), device).unwrap().unwrap();
        let second = Duration::from_secs(1);
        let user = |uid: &str, writes_since| User { uid: uid.to_owned(), writes_since, is_owner: false };
        let users = vec![
            user("writer", Some(content.changed_at - second)),
            user("later", Some(content.changed_at + second)),
            user("reader", None),
        ];
        let usage = Entry { users, content: Some(content), ..Entry::default() }.usage(&HashSet::new()).unwrap();
        assert_eq!(usage.writers, ["writer"]);
        assert_eq!((usage.size.files, usage.fate), (1, Fate::Lasting));
    }
}
