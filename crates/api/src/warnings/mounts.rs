//! Warnings about mounts that keep a container from starting, or hide one of its files.

use proto::core_v1::{Container, PodSpec, VolumeMount};

use crate::field::Path;
use crate::volumes::mount;

/// `at` is the container.
pub(super) fn check(spec: &PodSpec, container: &Container, at: &Path<'_>, warnings: &mut Vec<String>) {
    for (i, asked) in container.volume_mounts.iter().enumerate() {
        if let Some(problem) = problem(spec, container, asked) {
            warnings.push(format!("{}: {problem}", at.child("volumeMounts").index(i)));
        }
    }
}

fn problem(spec: &PodSpec, container: &Container, asked: &VolumeMount) -> Option<String> {
    let target = mount::target(asked);
    if let Err(reserved) = mount::check_target(&target) {
        return Some(format!("the container will not start: {reserved}; choose another mountPath, such as /host"));
    }
    let source = spec.volumes.iter().find(|volume| volume.name == asked.name)?.volume_source.as_ref()?;
    let is_generated = source.config_map.is_some()
        || source.secret.is_some()
        || source.downward_api.is_some()
        || source.projected.is_some();
    let problem = match target.to_str()? {
        "/etc" if is_generated => {
            "the container will not start unless this read-only volume has the files hosts, hostname and resolv.conf; \
             mount single files in /etc with subPath"
        }
        "/dev" if ["", "/dev/termination-log"].contains(&container.termination_message_path.as_str()) => {
            "the volume hides /dev/termination-log; if the container writes a termination message or an output, set \
             terminationMessagePath to a path outside /dev"
        }
        "/dev/full" | "/dev/null" | "/dev/ptmx" | "/dev/random" | "/dev/tty" | "/dev/urandom" | "/dev/zero" => {
            "the container will not start, because it gets its own device at this path; remove the mount"
        }
        _ => return None,
    };
    Some(problem.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_mounts_that_cannot_work_get_a_warning() {
        for (volume, path, message_path, expected) in [
            ("host", "/a/..", "", Some("will not start: mountpoint is on the top")),
            ("host", "/proc/sys", "", Some("inside /proc")),
            ("host", "/process", "", None),
            ("map", "/etc/", "", Some("will not start unless")),
            ("host", "/dev/random", "", Some("its own device")),
            ("host", "/etc", "", None),
            ("host", "/dev", "", Some("terminationMessagePath")),
            ("host", "/dev", "/tmp/message", None),
        ] {
            let spec = json!({
                "volumes": [{"name": "host", "hostPath": {"path": "/x"}}, {"name": "map", "configMap": {"name": "m"}}],
                "containers": [{"terminationMessagePath": message_path, "volumeMounts": [{"name": volume, "mountPath": path}]}],
            });
            let spec: PodSpec = proto::json::decode(spec.to_string().as_bytes()).unwrap().value;
            let mut warnings = Vec::new();
            crate::warnings::pod_spec(&spec, &Path::new("spec"), &mut warnings);
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{path}: {warnings:?}");
            assert!(warnings.concat().contains(expected.unwrap_or_default()), "{path}: {warnings:?}");
        }
    }
}
