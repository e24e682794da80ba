//! What a Pod's `volumeMounts` mean: where they are, and what they can write.

use std::path::{Component, Path, PathBuf};

use proto::core_v1::{PodSpec, VolumeMount};

/// Why nothing can be mounted at a path. The texts are those of container engines.
#[derive(Debug, thiserror::Error)]
pub enum ReservedPath {
    #[error("mountpoint is on the top of rootfs")]
    Root,
    #[error("{0:?} cannot be mounted because it is inside /proc")]
    Proc(PathBuf),
}

/// The absolute, normalized form of a `mountPath`.
pub fn target(mount: &VolumeMount) -> PathBuf {
    let mut target = PathBuf::from("/");
    for part in Path::new(&mount.mount_path).components() {
        match part {
            Component::Normal(name) => target.push(name),
            Component::ParentDir => drop(target.pop()),
            _ => {}
        }
    }
    target
}

/// # Errors
/// If no container can start with a volume at this [`target`].
pub fn check_target(target: &Path) -> Result<(), ReservedPath> {
    if target == Path::new("/") {
        return Err(ReservedPath::Root);
    }
    if target.starts_with("/proc") { Err(ReservedPath::Proc(target.to_owned())) } else { Ok(()) }
}

/// Whether a mount without `readOnly` contains `path` of the volume, or is inside it. The empty path is the whole volume.
pub fn is_writable(spec: &PodSpec, volume: &str, path: &str) -> bool {
    fn parts(path: &str) -> impl Iterator<Item = &str> {
        path.split('/').filter(|part| !["", "."].contains(part))
    }
    let mounts = spec.init_containers.iter().chain(&spec.containers).flat_map(|container| &container.volume_mounts);
    mounts.filter(|mount| mount.name == volume && !mount.read_only).any(|mount| {
        // Another container's variables are unknown, so they may have any value.
        let known = parts(&mount.sub_path).chain(parts(&mount.sub_path_expr).take_while(|part| !part.contains("$(")));
        known.zip(parts(path)).all(|(written, wanted)| written == wanted)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_is_writable_through_a_mount_that_overlaps_it() {
        for (mount, expected) in [
            (json!({"name": "v"}), true),
            (json!({"name": "other"}), false),
            (json!({"name": "v", "readOnly": true}), false),
            (json!({"name": "v", "subPath": "./in/"}), true),
            (json!({"name": "v", "subPath": "in/monday/part"}), true),
            (json!({"name": "v", "subPath": "in/mon"}), false),
            (json!({"name": "v", "subPathExpr": "in/$(DAY)"}), true),
            (json!({"name": "v", "subPathExpr": "out/$(DAY)"}), false),
        ] {
            let spec = json!({"initContainers": [{"volumeMounts": [mount]}]}).to_string();
            let spec: PodSpec = proto::json::decode(spec.as_bytes()).unwrap().value;
            assert_eq!(is_writable(&spec, "v", "in/monday"), expected, "{mount}");
        }
    }
}
