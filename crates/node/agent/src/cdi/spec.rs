//! The vendors' files, and which devices follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

const HOOK_NAMES: [&str; 6] =
    ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"];

/// What changes for a container that gets a device.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Edits {
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub device_nodes: Vec<DeviceNode>,
    #[serde(deserialize_with = "or_default")]
    pub mounts: Vec<Mount>,
    #[serde(deserialize_with = "or_default")]
    pub hooks: Vec<Hook>,
    #[serde(deserialize_with = "or_default")]
    pub additional_gids: Vec<u32>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct DeviceNode {
    pub path: String,
    /// Where it is on the node; empty: at the same path.
    pub host_path: String,
    /// `b` or `c`; empty: as on the node, and its numbers too.
    pub r#type: String,
    pub major: i64,
    pub minor: i64,
    pub file_mode: Option<u32>,
    /// Some of `rwm`, or `none`; empty: all.
    pub permissions: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

impl DeviceNode {
    /// The file of the node from which its type and numbers are taken. `None`: the description has them.
    pub fn source(&self) -> Option<&str> {
        let path = if self.host_path.is_empty() { &self.path } else { &self.host_path };
        (self.r#type.is_empty() || self.major == 0).then_some(path)
    }
}

/// A file that a device needs, and that the agent cannot find.
#[derive(Debug, thiserror::Error)]
pub enum MissingFile {
    #[error("{0}, which does not exist")]
    NotFound(String),
    #[error("{0}, which the agent cannot access: {1}")]
    Inaccessible(String, io::Error),
}

impl Edits {
    /// A file that the node lacks, and without which no container with these edits can start.
    pub fn missing_file(&self) -> Option<MissingFile> {
        let nodes = self.device_nodes.iter().filter_map(DeviceNode::source);
        let is_bind = |mount: &&Mount| {
            matches!(&*mount.r#type, "" | "bind")
                || mount.options.iter().any(|option| option == "bind" || option == "rbind")
        };
        let mounts = self.mounts.iter().filter(is_bind).map(|mount| mount.host_path.as_str());
        // The path of a startContainer hook is one in the container.
        let hooks = self.hooks.iter().filter(|hook| hook.hook_name != "startContainer").map(|hook| hook.path.as_str());
        nodes.chain(mounts).chain(hooks).find_map(|path| match fs::exists(path) {
            Ok(true) => None,
            Ok(false) => Some(MissingFile::NotFound(path.to_owned())),
            Err(error) => Some(MissingFile::Inaccessible(path.to_owned(), error)),
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Mount {
    pub host_path: String,
    pub container_path: String,
    pub r#type: String,
    #[serde(deserialize_with = "or_default")]
    pub options: Vec<String>,
}

/// A program that the runtime runs while it makes the container.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Hook {
    /// At which step, as an OCI runtime calls it.
    pub hook_name: String,
    pub path: String,
    #[serde(deserialize_with = "or_default")]
    pub args: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    pub timeout: Option<i64>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "camelCase")]
struct Description {
    kind: String,
    #[serde(deserialize_with = "or_default")]
    devices: Vec<Described>,
    #[serde(default, deserialize_with = "or_default")]
    container_edits: Edits,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "camelCase")]
struct Described {
    name: String,
    #[serde(default, deserialize_with = "or_default")]
    container_edits: Edits,
}

/// Go writes an empty list as null.
fn or_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// A whole device.
#[derive(Clone, Debug, PartialEq)]
pub struct Device {
    /// Vendors give some of them several, such as a number and a serial number.
    pub names: Vec<String>,
    /// Its full names under other kinds, such as `nvidia.com/gpu.coherent=0`.
    pub aliases: Vec<String>,
    pub own: Edits,
    /// What all devices of its file need.
    pub shared: Edits,
    /// The file that describes it.
    pub spec: PathBuf,
}

impl Device {
    fn nodes(&self) -> BTreeSet<&str> {
        self.own.device_nodes.iter().map(|node| node.path.as_str()).collect()
    }
}

/// All devices by their kind, and what is wrong with which file. A later directory replaces all devices of the kinds that it
/// describes, because a stale file would otherwise hide the partitions of a device behind the whole.
pub fn read(folders: &[PathBuf]) -> (BTreeMap<String, Vec<Device>>, Vec<String>) {
    let mut kinds: BTreeMap<String, Vec<Device>> = BTreeMap::new();
    let mut problems = Vec::new();
    for folder in folders {
        let mut of_folder: BTreeMap<String, Vec<Device>> = BTreeMap::new();
        let paths = files(folder).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                problems.push(format!("{}: {error}", folder.display()));
            }
            Vec::new()
        });
        for path in paths {
            let description = match parse(&path) {
                Ok(description) => description,
                Err(problem) => {
                    problems.push(format!("{}: {problem}", path.display()));
                    continue;
                }
            };
            let devices = of_folder.entry(description.kind).or_default();
            for Described { name, container_edits: own } in description.devices {
                devices.retain(|device| device.names != [name.as_str()]);
                devices.push(Device {
                    names: vec![name],
                    aliases: Vec::new(),
                    own,
                    shared: description.container_edits.clone(),
                    spec: path.clone(),
                });
            }
        }
        kinds.extend(of_folder);
    }
    let mut distinct = BTreeMap::new();
    for (kind, described) in &kinds {
        let with_aliases = |device: Device| Device { aliases: aliases(kind, &device, &kinds), ..device };
        distinct.insert(kind.clone(), whole(described).into_iter().map(with_aliases).collect());
    }
    (distinct, problems)
}

/// A vendor may list a device again under a subclass, such as `gpu.coherent`. Unrelated kinds may share a device on purpose.
fn aliases(kind: &str, device: &Device, kinds: &BTreeMap<String, Vec<Device>>) -> Vec<String> {
    let nodes = &device.own.device_nodes;
    let related = kinds.iter().filter(|(other, _)| *other != kind && base_class(other) == base_class(kind));
    let mut aliases = Vec::new();
    for (other, devices) in related {
        let same = devices.iter().filter(|listed| !nodes.is_empty() && listed.own.device_nodes == *nodes);
        aliases.extend(same.flat_map(|listed| &listed.names).map(|name| format!("{other}={name}")));
    }
    aliases
}

/// The vendor, and the class up to its first dot.
fn base_class(kind: &str) -> Option<(&str, &str)> {
    let (vendor, class) = kind.split_once('/')?;
    Some((vendor, class.split('.').next()?))
}

/// In the order in which they count. Most nodes have none.
fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let is_description = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "json" || kind == "yaml");
    let entries = fs::read_dir(folder)?.flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(is_description).collect();
    files.sort();
    Ok(files)
}

fn parse(path: &Path) -> Result<Description, String> {
    let bytes = fs::read(path).map_err(|error| error.to_string())?;
    let deserialize = |text: &str| match path.extension().is_some_and(|kind| kind == "json") {
        true => serde_json::from_str::<Description>(text).map_err(|error| error.to_string()),
        false => {
            let options = serde_saphyr::options! { legacy_octal_numbers: true, coerce_quoted_scalars: true, reject_tagged_field_names: false };
            serde_saphyr::from_str_with_options(text, options).map_err(|error| error.to_string())
        }
    };
    let description = text_file::decode(&bytes).parse(deserialize).map_err(|error| error.to_string())??;
    // It becomes the name of a resource, and Kubernetes' own are no devices.
    let kind = &description.kind;
    if !kind.contains('/') || kind.contains("kubernetes.io/") || !api::names::label_key(kind).is_empty() {
        return Err(format!("invalid kind {kind:?}: expected VENDOR/CLASS, such as vendor.com/device"));
    }
    let edits = description.devices.iter().map(|device| &device.container_edits).chain([&description.container_edits]);
    if let Some(hook) = edits.flat_map(|edits| &edits.hooks).find(|hook| !HOOK_NAMES.contains(&&*hook.hook_name)) {
        return Err(format!("invalid hookName {:?}; expected one of {}", hook.hook_name, HOOK_NAMES.join(", ")));
    }
    Ok(description)
}

/// Vendors also describe sets of devices, such as `all`, and give one device several names. What several descriptions have in
/// common is one device, and who would get several devices at once is none.
fn whole(described: &[Device]) -> Vec<Device> {
    let mut devices: Vec<Device> = Vec::new();
    for device in described {
        let nodes = device.nodes();
        let is_part = |other: &Device| {
            let others = other.nodes();
            !others.is_empty() && others.len() < nodes.len() && others.is_subset(&nodes)
        };
        if described.iter().any(is_part) {
            continue;
        }
        match devices.iter_mut().find(|known| !nodes.is_empty() && known.nodes() == nodes) {
            Some(known) => known.names.extend(device.names.iter().cloned()),
            None => devices.push(device.clone()),
        }
    }
    devices
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path, kind: &str) -> Vec<String> {
        let (kinds, problems) = read(&[folder.join("low"), folder.join("missing"), folder.join("high")]);
        assert_eq!(problems, Vec::<String>::new());
        kinds[kind].iter().map(|device| device.names.join("=")).collect()
    }

    #[test]
    fn sets_and_second_names_are_no_devices_of_their_own() {
        let folder = tempfile::tempdir().unwrap();
        let (low, high) = (folder.path().join("low"), folder.path().join("high"));
        fs::create_dir_all(&low).unwrap();
        fs::create_dir_all(&high).unwrap();
        // As a vendor's tool writes it.
        let yaml = r#"
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
- name: "0"
  containerEdits: {deviceNodes: [{path: /dev/nvidia0}, {path: /dev/dri/card1}]}
- name: "1"
  containerEdits: {deviceNodes: [{path: /dev/nvidia1}, {path: /dev/dri/card2}]}
- name: GPU-8f2
  containerEdits: {deviceNodes: [{path: /dev/nvidia1}, {path: /dev/dri/card2}]}
- name: all
  containerEdits:
    deviceNodes: [{path: /dev/nvidia0}, {path: /dev/nvidia1}, {path: /dev/dri/card1}, {path: /dev/dri/card2}]
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  deviceNodes: [{path: /dev/nvidiactl, fileMode: 0666}]
  hooks: [{hookName: createContainer, path: /usr/bin/nvidia-cdi-hook, args: [nvidia-cdi-hook, update-ldcache]}]
"#;
        fs::write(low.join("nvidia.yaml"), yaml).unwrap();
        assert_eq!(names(folder.path(), "nvidia.com/gpu"), ["0", "1=GPU-8f2"]);
        let (kinds, _) = read(std::slice::from_ref(&low));
        assert_eq!(kinds["nvidia.com/gpu"][0].shared.device_nodes[0].file_mode, Some(0o666));
        // The later directory replaces the kind.
        let json = r#"{"kind": "nvidia.com/gpu", "devices": [{"name": "0"}, {"name": "2"}]}"#;
        fs::write(high.join("more.json"), json).unwrap();
        fs::write(high.join("notes.txt"), "not for us").unwrap();
        assert_eq!(names(folder.path(), "nvidia.com/gpu"), ["0", "2"]);
    }

    #[test]
    fn null_lists_and_quoted_numbers_are_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let yaml = "kind: x.com/yaml\ncontainerEdits:\ndevices:\n- name: 0\n  containerEdits:\n    env:\n    deviceNodes: [{path: /dev/a, major: '7'}]";
        let json = r#"{"kind": "x.com/json", "devices": [{"name": "0", "containerEdits": {"hooks": null}}]}"#;
        fs::write(folder.path().join("a.yaml"), yaml).and(fs::write(folder.path().join("b.json"), json)).unwrap();
        let (kinds, problems) = read(&[folder.path().to_owned()]);
        assert_eq!((problems, kinds["x.com/json"].len()), (vec![], 1));
        let device = &kinds["x.com/yaml"][0];
        assert_eq!((&*device.names[0], device.own.device_nodes[0].major), ("0", 7));
    }

    #[test]
    fn a_file_that_is_wrong_is_named_and_spoils_no_other() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("a.json", r#"{"kind": "x.com/good", "devices": [{"name": "a"}]}"#),
            ("b.json", "{"),
            ("c.json", r#"{"kind": "cpu", "devices": []}"#),
            ("d.yaml", "kind: x.kubernetes.io/y\ndevices: []"),
            ("e.yaml", "kind: x.com/y\ndevices: []\ncontainerEdits: {hooks: [{hookName: postStop}]}"),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let (kinds, problems) = read(&[folder.path().to_owned()]);
        assert_eq!(kinds.keys().collect::<Vec<_>>(), ["x.com/good"]);
        assert_eq!(problems.len(), 4, "{problems:?}");
        let (_, unreadable) = read(&[folder.path().join("a.json")]);
        assert!(unreadable[0].contains("a.json: Not a directory"), "{unreadable:?}");
        assert!(problems[1].ends_with(r#"invalid kind "cpu": expected VENDOR/CLASS, such as vendor.com/device"#));
    }

    #[test]
    fn a_file_may_come_from_any_editor() {
        let folder = tempfile::tempdir().unwrap();
        let kind = |name: &str, bytes: &[u8]| {
            fs::write(folder.path().join(name), bytes).unwrap();
            parse(&folder.path().join(name)).map(|description| description.kind)
        };
        for bytes in text_file::samples::saved_forms("{\"kind\": \"x.com/y\",\n \"devices\": []}\n") {
            assert_eq!(kind("a.json", &bytes).unwrap(), "x.com/y");
            assert_eq!(kind("a.yaml", &bytes).unwrap(), "x.com/y");
        }
        assert_eq!(kind("a.yaml", b"# caf\xe9\nkind: x.com/y\ndevices: []").unwrap(), "x.com/y");
        let error = kind("a.yaml", b"kind: x.com/y\ndevices: [{name: caf\xe9}]").unwrap_err();
        assert!(error.starts_with("line 2, column 21: the text is not valid UTF-8"), "{error}");
    }
}
