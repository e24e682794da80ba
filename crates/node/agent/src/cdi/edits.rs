//! How a device changes the `config.json` of the container that gets it.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use nix::sys::stat::{major, minor};
use serde_json::{Value, json};

use super::spec::{DeviceNode, Edits, Hook, Mount};

/// Errors say which device is not there.
pub fn apply(config: &mut Value, edits: &Edits, is_rootless: bool) -> io::Result<()> {
    for variable in &edits.env {
        let name = variable.split_once('=').map_or(variable.as_str(), |(name, _)| name);
        let is_it =
            |known: &Value| known.as_str().and_then(|known| known.split_once('=')).is_some_and(|(own, _)| own == name);
        replace(list(&mut config["process"], "env"), is_it, json!(variable));
    }
    for node in &edits.device_nodes {
        add_node(config, node).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", node.path)))?;
        if is_rootless && !node.host_path.is_empty() && node.host_path != node.path {
            // Without mknod, libcontainer would bind what the node has at the container's path, which may be another device.
            let mount =
                json!({ "type": "bind", "source": node.host_path, "destination": node.path, "options": ["bind"] });
            replace(list(config, "mounts"), |known| known["destination"] == *node.path, mount);
        }
    }
    for Mount { host_path, container_path, r#type, options } in &edits.mounts {
        let kind = if r#type.is_empty() { "bind" } else { r#type };
        let options = if options.is_empty() { json!(["rbind", "rprivate"]) } else { json!(options) };
        let mount = json!({ "type": kind, "source": host_path, "destination": container_path, "options": options });
        replace(list(config, "mounts"), |known| known["destination"] == *container_path, mount);
    }
    for Hook { hook_name, path, args, env, timeout } in &edits.hooks {
        let mut hook = json!({ "path": path, "args": args, "env": env });
        if let Some(seconds) = timeout {
            hook["timeout"] = json!(seconds);
        }
        list(&mut config["hooks"], hook_name).push(hook);
    }
    // A rootless container cannot call setgroups(2). It keeps the groups of the agent's user.
    if !is_rootless {
        // CDI says to ignore the group 0.
        for &gid in edits.additional_gids.iter().filter(|gid| **gid != 0) {
            replace(list(&mut config["process"]["user"], "additionalGids"), |known| *known == gid, json!(gid));
        }
    }
    Ok(())
}

fn add_node(config: &mut Value, node: &DeviceNode) -> io::Result<()> {
    let (kind, numbers) = match node.source() {
        // The kernel has no separate type for unbuffered character devices.
        None if node.r#type == "u" => ("c".to_owned(), [node.major, node.minor]),
        None => (node.r#type.clone(), [node.major, node.minor]),
        Some(path) => on_this_node(path)?,
    };
    let user = &config["process"]["user"];
    let owner = |own: Option<u32>, field: &str| own.map_or_else(|| user[field].clone(), |id| json!(id));
    let device = json!({
        "path": node.path,
        "type": kind,
        "major": numbers[0],
        "minor": numbers[1],
        "fileMode": node.file_mode.unwrap_or(0o666),
        "uid": owner(node.uid, "uid"),
        "gid": owner(node.gid, "gid"),
    });
    replace(list(&mut config["linux"], "devices"), |known| known["path"] == *node.path, device);
    let access = match node.permissions.as_str() {
        "" => "rwm",
        "none" => return Ok(()),
        some => some,
    };
    // Containers of an agent that is not root have no limits, and nothing that keeps them from a device.
    if let Some(resources) = config["linux"].get_mut("resources") {
        let rule = json!({ "allow": true, "type": kind, "major": numbers[0], "minor": numbers[1], "access": access });
        list(resources, "devices").push(rule);
    }
    Ok(())
}

/// Type and numbers of a device as the node has it.
fn on_this_node(path: &str) -> io::Result<(String, [i64; 2])> {
    let about = std::fs::metadata(path)?;
    let kind = match about.file_type() {
        kind if kind.is_char_device() => "c",
        kind if kind.is_block_device() => "b",
        _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a device node")),
    };
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    Ok((kind.to_owned(), [number(major(about.rdev())), number(minor(about.rdev()))]))
}

/// The list of this name, which is made where it is missing.
fn list<'a>(of: &'a mut Value, name: &str) -> &'a mut Vec<Value> {
    let list = &mut of[name];
    if !list.is_array() {
        *list = json!([]);
    }
    list.as_array_mut().expect("it is one now")
}

fn replace(list: &mut Vec<Value>, is_it: impl Fn(&Value) -> bool, new: Value) {
    list.retain(|known| !is_it(known));
    list.push(new);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_brings_its_variables_nodes_mounts_and_hooks() {
        let mut config = json!({
            "process": { "env": ["PATH=/bin", "GPU=none"], "user": { "uid": 7, "gid": 8 } },
            "mounts": [{ "destination": "/proc" }],
            "linux": { "resources": { "devices": [{ "allow": false, "access": "rwm" }] } },
        });
        let edits: Edits = serde_json::from_value(json!({
            "env": ["GPU=0"],
            "deviceNodes": [
                { "path": "/dev/gpu0", "hostPath": "/dev/null" },
                { "path": "/dev/ctl", "type": "c", "major": 195, "minor": 255, "permissions": "rw", "gid": 44 },
            ],
            "mounts": [{ "hostPath": "/usr/lib/libgpu.so", "containerPath": "/lib/libgpu.so", "options": ["ro", "bind"] }],
            "hooks": [{ "hookName": "createContainer", "path": "/bin/hook", "args": ["hook", "x"] }],
            "additionalGids": [44, 0, 44],
        }))
        .unwrap();
        apply(&mut config, &edits, false).unwrap();
        let expected = json!({
            "process": { "env": ["PATH=/bin", "GPU=0"], "user": { "uid": 7, "gid": 8, "additionalGids": [44] } },
            "mounts": [
                { "destination": "/proc" },
                { "type": "bind", "source": "/usr/lib/libgpu.so", "destination": "/lib/libgpu.so", "options": ["ro", "bind"] },
            ],
            "hooks": { "createContainer": [{ "path": "/bin/hook", "args": ["hook", "x"], "env": [] }] },
            "linux": {
                "devices": [
                    { "path": "/dev/gpu0", "type": "c", "major": 1, "minor": 3, "fileMode": 0o666, "uid": 7, "gid": 8 },
                    { "path": "/dev/ctl", "type": "c", "major": 195, "minor": 255, "fileMode": 0o666, "uid": 7, "gid": 44 },
                ],
                "resources": { "devices": [
                    { "allow": false, "access": "rwm" },
                    { "allow": true, "type": "c", "major": 1, "minor": 3, "access": "rwm" },
                    { "allow": true, "type": "c", "major": 195, "minor": 255, "access": "rw" },
                ] },
            },
        });
        assert_eq!(config, expected);
        let missing =
            Edits { device_nodes: vec![DeviceNode { path: "/dev/gone".into(), ..Default::default() }], ..edits };
        assert!(apply(&mut config, &missing, false).unwrap_err().to_string().starts_with("/dev/gone: No such file"));
    }
}
