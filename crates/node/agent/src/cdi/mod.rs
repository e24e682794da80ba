//! Devices by the Container Device Interface: vendors describe in files what a container needs for each of them.
//!
//! ```text
//!  /etc/cdi/nvidia.yaml: nvidia.com/gpu has 0 and 1 ──▶ the node offers nvidia.com/gpu: 2
//!  a container asks for nvidia.com/gpu: 1 ──▶ one that no other container has ──▶ edits of its config.json
//! ```
//!
//! Which devices a container has lies in the folder of its start, for as long as it runs. So another agent knows it, too.

mod edits;
mod host_root;
mod spec;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use api::devices::{self, DISABLED, ENABLED, LISTED_MAX, MISSING};
use api::meta::Object;
use api::node_health::MESSAGE_MAX;
use atomic_file::Durability;
use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use proto::core_v1::{AvoidedDevice, Node, NodeDevice};
use tokio::sync::Notify;

pub use edits::apply;
pub use host_root::for_host_root;
use spec::Device;
pub use spec::Edits;

/// The file with the devices of a container, one a line. It is removed when the container has ended.
pub(crate) const HELD: &str = "devices";
/// A copy of [`HELD`] that stays, for the Pod's status.
pub(crate) const GIVEN: &str = "devices.given";
/// The Node's UID and its `spec.disabledDevices`, one per line. They apply before a new agent has read the Node, and outlive it.
const DISABLED_FILE: &str = "disabled-devices";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("not enough {kind} devices: {requested} requested, {available} available")]
    TooFew { kind: String, requested: usize, available: usize },
    #[error("Waiting for a device other than {0}, on which a Pod of this Job has failed")]
    Avoided(String),
    #[error("Waiting for a device that another container uses as {0}")]
    HeldAsAlias(String),
    #[error("{path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
}

impl Error {
    /// Whether the Pod only has to wait for another container to end.
    pub fn is_wait(&self) -> bool {
        matches!(self, Error::Avoided(_) | Error::HeldAsAlias(_))
    }
}

/// The devices in the Node's status. The counts are by kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inventory {
    pub capacity: BTreeMap<String, usize>,
    pub allocatable: BTreeMap<String, usize>,
    pub listed: Vec<NodeDevice>,
}

/// The CDI specs, compared with the node's files.
struct Scan {
    /// The devices whose files all exist, by kind.
    usable: BTreeMap<String, Vec<Device>>,
    /// What each other device lacks, by its full name.
    unusable: BTreeMap<String, String>,
    /// Why specs were skipped.
    problems: Vec<String>,
}

#[derive(Default)]
struct Ledger {
    disabled: BTreeSet<String>,
    /// The Node that `disabled` is from.
    node_uid: String,
    /// Every device that the node has had, with the number of its latest allocation.
    known: BTreeMap<String, u64>,
    allocations: u64,
    has_seen_node: bool,
}

fn full_name(kind: &str, device: &Device) -> String {
    format!("{kind}={}", device.names[0])
}

fn is_among(names: &BTreeSet<String>, kind: &str, device: &Device) -> bool {
    device.names.iter().any(|name| names.contains(&format!("{kind}={name}")))
        || device.aliases.iter().any(|alias| names.contains(alias))
}

/// The devices of this node.
pub struct Devices {
    /// Where vendors describe them. What a later directory says of a kind counts.
    descriptions: Vec<PathBuf>,
    /// The folders of the Pods, each with those of its containers and their starts.
    pods: PathBuf,
    /// Locked during an allocation.
    ledger: Mutex<Ledger>,
    /// As of the last scan.
    has_aliases: AtomicBool,
    /// Wakes the Pods that wait for a device, so that they get it before a Pod that is scheduled later.
    pub(crate) freed: Notify,
}

impl Devices {
    pub fn new(descriptions: Vec<PathBuf>, data: &Path) -> Devices {
        let disabled = fs::read_to_string(data.join(DISABLED_FILE)).unwrap_or_default();
        let mut lines = disabled.lines().map(str::to_owned);
        let ledger =
            Ledger { node_uid: lines.next().unwrap_or_default(), disabled: lines.collect(), ..Ledger::default() };
        Devices {
            descriptions,
            pods: data.join("pods"),
            ledger: Mutex::new(ledger),
            has_aliases: AtomicBool::new(false),
            freed: Notify::new(),
        }
    }

    /// If the Node was deleted and registered again, adds the disabled devices that it has lost. Returns whether there are any.
    pub fn restore(&self, node: &mut Node) -> bool {
        let ledger = self.ledger.lock();
        let is_lost = |name: &&String| node.uid() != ledger.node_uid && !devices::disabled(node).contains(name);
        let lost: Vec<String> = ledger.disabled.iter().filter(is_lost).cloned().collect();
        node.spec.get_or_insert_default().disabled_devices.extend_from_slice(&lost);
        !lost.is_empty()
    }

    /// Applies the Node's disabled devices, and returns whether the inventory may have changed.
    pub fn observe(&self, node: &Node) -> bool {
        let mut ledger = self.ledger.lock();
        let is_first = !std::mem::replace(&mut ledger.has_seen_node, true);
        // A device may not have come back from a reboot. One that was already reported as missing is forgotten.
        for device in devices::reported(node).iter().filter(|it| is_first && it.state != MISSING) {
            ledger.known.entry(device.name.clone()).or_default();
        }
        let disabled: BTreeSet<String> = devices::disabled(node).iter().cloned().collect();
        if disabled == ledger.disabled && (disabled.is_empty() || node.uid() == ledger.node_uid) {
            return is_first;
        }
        (ledger.disabled, ledger.node_uid) = (disabled, node.uid().to_owned());
        let (file, text) = (
            self.pods.with_file_name(DISABLED_FILE),
            format!("{}\n{}", node.uid(), devices::disabled(node).join("\n")),
        );
        if let Err(error) = atomic_file::write_atomic(&file, text, 0o600, Durability::Unsynced) {
            tracing::warn!(%error, "cannot record the disabled devices");
        }
        true
    }

    /// What the node has now, and what is wrong with the descriptions.
    pub fn inventory(&self) -> (Inventory, Vec<String>) {
        let Scan { usable, unusable, mut problems } = self.scan();
        let (mut ledger, mut inventory, mut states) = (self.ledger.lock(), Inventory::default(), BTreeMap::new());
        for (kind, devices) in usable {
            let enabled = inventory.allocatable.entry(kind.clone()).or_default();
            for device in &devices {
                let is_enabled = !is_among(&ledger.disabled, &kind, device);
                *enabled += usize::from(is_enabled);
                ledger.known.entry(full_name(&kind, device)).or_default();
                states.insert(full_name(&kind, device), if is_enabled { ENABLED } else { DISABLED });
            }
            inventory.capacity.insert(kind, devices.len());
        }
        let listed = |name: &String| NodeDevice {
            name: name.clone(),
            state: states.remove(name).unwrap_or(MISSING).into(),
            message: unusable.get(name).map(|message| api::text::line(message, MESSAGE_MAX)).unwrap_or_default(),
        };
        let names: BTreeSet<&String> = ledger.known.keys().chain(unusable.keys()).collect();
        inventory.listed = names.into_iter().take(LISTED_MAX).map(listed).collect();
        problems.extend(unusable.iter().map(|(name, message)| format!("{name}: {message}")));
        (inventory, problems)
    }

    /// Whether a device of this kind has `permissions` that forbid reading or writing.
    pub fn has_restricted(&self, kind: &str) -> bool {
        let devices = self.scan().usable.remove(kind).unwrap_or_default();
        let mut nodes =
            devices.iter().flat_map(|device| device.own.device_nodes.iter().chain(&device.shared.device_nodes));
        nodes.any(|node| !node.permissions.is_empty() && "rw".chars().any(|access| !node.permissions.contains(access)))
    }

    /// Whether a Pod that avoids these devices may have to wait for one, although the scheduler has counted it as free.
    pub fn may_wait(&self, avoided: &[AvoidedDevice]) -> bool {
        !avoided.is_empty() || self.has_aliases.load(Ordering::Relaxed)
    }

    fn scan(&self) -> Scan {
        let (mut usable, problems) = spec::read(&self.descriptions);
        self.has_aliases.store(usable.values().flatten().any(|device| !device.aliases.is_empty()), Ordering::Relaxed);
        let mut unusable = BTreeMap::new();
        for (kind, devices) in &mut usable {
            devices.retain(|device| {
                let Some(file) = device.own.missing_file().or_else(|| device.shared.missing_file()) else {
                    return true;
                };
                unusable
                    .insert(full_name(kind, device), format!("the CDI spec {} needs {file}", device.spec.display()));
                false
            });
        }
        Scan { usable, unusable, problems }
    }

    /// Gives the container that starts in this directory whole devices that no other has, and returns their edits.
    pub fn hand_out(
        &self,
        start: &Path,
        wanted: &BTreeMap<String, usize>,
        avoided: &[AvoidedDevice],
    ) -> Result<Vec<Edits>, Error> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let mut ledger = self.ledger.lock();
        let (mut given, mut edits) = (Vec::new(), Vec::<Edits>::new());
        let chosen = self.choose(&ledger, start, wanted, avoided, Utc::now())?;
        ledger.allocations += 1;
        let number = ledger.allocations;
        for (name, device) in chosen {
            ledger.known.insert(name.clone(), number);
            given.push(name);
            // What all devices of a file need is done once.
            if !edits.contains(&device.shared) {
                edits.push(device.shared);
            }
            edits.push(device.own);
        }
        for path in [GIVEN, HELD].map(|file| start.join(file)) {
            fs::write(&path, given.join("\n")).map_err(|source| Error::File { path, source })?;
        }
        Ok(edits)
    }

    /// The error that [`Devices::hand_out`] would return now, if waiting ends it.
    pub fn reason_to_wait(&self, wanted: &BTreeMap<String, usize>, avoided: &[AvoidedDevice]) -> Option<Error> {
        let chosen = self.choose(&self.ledger.lock(), &self.pods, wanted, avoided, Utc::now());
        chosen.err().filter(Error::is_wait)
    }

    /// Takes the least recently allocated devices, and avoided ones last.
    fn choose(
        &self,
        ledger: &Ledger,
        start: &Path,
        wanted: &BTreeMap<String, usize>,
        avoided: &[AvoidedDevice],
        now: DateTime<Utc>,
    ) -> Result<Vec<(String, Device)>, Error> {
        let mut kinds = self.scan().usable;
        let mut chosen: Vec<(String, Device)> = Vec::new();
        let held = self.held(start).map_err(|source| Error::File { path: self.pods.clone(), source })?;
        let excluded = avoided.iter().filter(|device| api::time::opt(&device.until) > Some(now));
        let excluded: BTreeSet<String> = excluded.map(|device| device.name.clone()).collect();
        let avoided: BTreeSet<String> = avoided.iter().map(|device| device.name.clone()).collect();
        for (kind, &requested) in wanted {
            let enabled = kinds.remove(kind).into_iter().flatten().filter(|it| !is_among(&ledger.disabled, kind, it));
            let mut devices: Vec<_> = enabled.map(|device| (full_name(kind, &device), device)).collect();
            devices.retain(|(_, device)| !chosen.iter().any(|(name, _)| device.aliases.contains(name)));
            let held_alias = devices.iter().flat_map(|(_, device)| &device.aliases).find(|alias| held.contains(*alias));
            let wait = held_alias.filter(|_| devices.len() >= requested).cloned().map(Error::HeldAsAlias);
            let is_excluded = |device: &Device| is_among(&excluded, kind, device);
            let can_wait = devices.iter().filter(|(_, device)| !is_excluded(device)).count() >= requested;
            devices.retain(|(_, device)| !is_among(&held, kind, device));
            if devices.len() < requested {
                return Err(wait.unwrap_or_else(|| Error::TooFew {
                    kind: kind.clone(),
                    requested,
                    available: devices.len(),
                }));
            }
            devices.sort_by_cached_key(|(name, device)| {
                (is_excluded(device), is_among(&avoided, kind, device), ledger.known.get(name).copied())
            });
            devices.truncate(requested);
            if let Some((name, _)) = devices.last().filter(|(_, device)| can_wait && is_excluded(device)) {
                return Err(Error::Avoided(name.clone()));
            }
            chosen.append(&mut devices);
        }
        Ok(chosen)
    }

    /// What all containers but one have, such as `nvidia.com/gpu=0`.
    fn held(&self, but: &Path) -> io::Result<BTreeSet<String>> {
        let mut held = BTreeSet::new();
        let starts = inside(vec![self.pods.clone()]).and_then(inside).and_then(inside)?;
        for start in starts.iter().filter(|start| *start != but) {
            match fs::read_to_string(start.join(HELD)) {
                Ok(text) => held.extend(text.lines().map(str::to_owned)),
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(held)
    }
}

/// All that lies in these folders. A Pod may be removed meanwhile.
fn inside(folders: Vec<PathBuf>) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for folder in folders {
        match fs::read_dir(folder) {
            Ok(entries) => found.extend(entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?),
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests;
