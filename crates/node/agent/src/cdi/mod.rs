//! Devices by the Container Device Interface: vendors describe in files what a container needs for each of them.
//!
//! ```text
//!  /etc/cdi/nvidia.yaml: nvidia.com/gpu has 0 and 1 ──▶ the node offers nvidia.com/gpu: 2
//!  a container asks for nvidia.com/gpu: 1 ──▶ one that no other container has ──▶ edits of its config.json
//! ```
//!
//! Which devices a container has lies in the folder of its start, for as long as it runs. So another agent knows it, too.

mod edits;
mod spec;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

pub use edits::apply;
use spec::Device;
pub use spec::Edits;

/// The file with the devices of a container, one a line. It is removed when the container has ended.
pub(crate) const HELD: &str = "devices";

/// The devices of this node.
pub struct Devices {
    /// Where vendors describe them. What a later directory says of a kind counts.
    descriptions: Vec<PathBuf>,
    /// The folders of the Pods, each with those of its containers and their starts.
    pods: PathBuf,
    /// Had by who chooses.
    turn: Mutex<()>,
}

impl Devices {
    pub fn new(descriptions: Vec<PathBuf>, data: &Path) -> Devices {
        Devices { descriptions, pods: data.join("pods"), turn: Mutex::default() }
    }

    /// How many there are of each kind now, and what is wrong with the descriptions.
    pub fn count(&self) -> (BTreeMap<String, usize>, Vec<String>) {
        let (kinds, problems) = self.usable();
        (kinds.into_iter().map(|(kind, devices)| (kind, devices.len())).collect(), problems)
    }

    /// The described devices whose files all exist, and why the others are left out.
    fn usable(&self) -> (BTreeMap<String, Vec<Device>>, Vec<String>) {
        let (mut kinds, mut problems) = spec::read(&self.descriptions);
        for (kind, devices) in &mut kinds {
            devices.retain(|device| {
                let missing = device.own.missing_file().or_else(|| device.shared.missing_file());
                problems.extend(missing.map(|path| format!("{kind}={}: {path} does not exist", device.names[0])));
                missing.is_none()
            });
        }
        (kinds, problems)
    }

    /// Gives the container that starts in this folder whole devices that no other has: what changes for it. Errors say what is
    /// missing.
    pub fn hand_out(&self, start: &Path, wanted: &BTreeMap<String, usize>) -> Result<Vec<Edits>, String> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let _turn = self.turn.lock();
        let (kinds, _) = self.usable();
        let held = self.held(start).map_err(|error| format!("{}: {error}", self.pods.display()))?;
        let (mut given, mut edits) = (Vec::new(), Vec::<Edits>::new());
        for (kind, count) in wanted {
            let is_free = |device: &&Device| !device.names.iter().any(|name| held.contains(&format!("{kind}={name}")));
            let free: Vec<&Device> = kinds.get(kind).into_iter().flatten().filter(is_free).collect();
            if free.len() < *count {
                return Err(format!("not enough {kind} devices: {count} requested, {} available", free.len()));
            }
            for device in &free[..*count] {
                given.push(format!("{kind}={}", device.names[0]));
                // What all devices of a file need is done once.
                if !edits.contains(&device.shared) {
                    edits.push(device.shared.clone());
                }
                edits.push(device.own.clone());
            }
        }
        let file = start.join(HELD);
        fs::write(&file, given.join("\n")).map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(edits)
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
mod tests {
    use super::*;

    #[test]
    fn a_device_has_one_container_until_that_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let start = |pod: &str| {
            let start = folder.path().join("pods").join(pod).join("main/0");
            fs::create_dir_all(&start).unwrap();
            start
        };
        let description = r#"{"cdiVersion": "0.6.0", "kind": "a.com/x", "containerEdits": {"env": ["ALL=1"]}, "devices": [
            {"name": "one", "containerEdits": {"env": ["X=1"]}}, {"name": "two", "containerEdits": {"env": ["X=2"]}}]}"#;
        fs::write(folder.path().join("x.json"), description).unwrap();
        let devices = Devices::new(vec![folder.path().to_owned()], folder.path());
        assert_eq!(devices.count(), ([("a.com/x".to_owned(), 2)].into(), Vec::new()));
        let wanted = |count| BTreeMap::from([("a.com/x".to_owned(), count)]);
        let hand_out = |pod: &str, count| {
            let edits = devices.hand_out(&start(pod), &wanted(count))?;
            Ok::<Vec<String>, String>(edits.into_iter().flat_map(|edits| edits.env).collect())
        };
        assert_eq!(hand_out("a", 1).unwrap(), ["ALL=1", "X=1"]);
        assert_eq!(hand_out("a", 1).unwrap(), ["ALL=1", "X=1"], "a start that is tried again");
        assert_eq!(hand_out("b", 2).unwrap_err(), "not enough a.com/x devices: 2 requested, 1 available");
        assert_eq!(hand_out("b", 1).unwrap(), ["ALL=1", "X=2"]);
        assert!(hand_out("c", 1).is_err());
        fs::remove_file(start("a").join(HELD)).unwrap();
        assert_eq!(hand_out("c", 1).unwrap(), ["ALL=1", "X=1"]);
        assert!(devices.hand_out(&start("d"), &[("b.com/y".to_owned(), 1)].into()).is_err(), "no such kind");
    }
}
