//! The devices of this node, for containers that may use them all.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use nix::sys::stat::{major, minor};
use serde_json::{Value, json};

/// Each container has its own of these.
const OWN: [&str; 5] = ["console", "mqueue", "ptmx", "pts", "shm"];

/// Every device under `/dev`, as an OCI runtime reads it.
pub fn all() -> Vec<Value> {
    let mut devices = Vec::new();
    collect(Path::new("/dev"), &mut devices);
    devices
}

fn collect(folder: &Path, devices: &mut Vec<Value>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        // It may have gone meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        let kind = metadata.file_type();
        if entry.file_name().to_str().is_some_and(|name| OWN.contains(&name)) {
            continue;
        }
        if kind.is_dir() {
            collect(&path, devices);
        } else if kind.is_block_device() || kind.is_char_device() {
            devices.push(json!({
                "path": path,
                "type": if kind.is_block_device() { "b" } else { "c" },
                "major": major(metadata.rdev()),
                "minor": minor(metadata.rdev()),
                "fileMode": metadata.mode() & 0o777,
                "uid": metadata.uid(),
                "gid": metadata.gid(),
            }));
        }
    }
}
