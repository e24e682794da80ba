//! Which places of the node a container sees where: its `volumeMounts`, worked out.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use api::volumes::mount::{self, check_target};
use proto::core_v1::{Container, Pod, Volume, VolumeMount};

use super::files::is_made_of_files;
use super::persistent::{Available, is_persistent};
use crate::launch::config_error;
use crate::launch::expand::expand;
use crate::launch::{Access, CannotLaunch, Mount};
use crate::types::{CANNOT_RUN, spec};

/// All mounts with their volumes, in an order in which none hides another. `pod_folder` is where the Pod's own volumes lie, `env` has the
/// container's variables.
pub fn mounts<'a>(
    pod: &'a Pod,
    container: &Container,
    pod_folder: &Path,
    persistent: &BTreeMap<String, Available>,
    env: &[(String, String)],
) -> Result<Vec<(&'a Volume, Mount)>, CannotLaunch> {
    let mut mounts = Vec::with_capacity(container.volume_mounts.len());
    for asked in &container.volume_mounts {
        let volume = spec(pod).volumes.iter().find(|volume| volume.name == asked.name);
        let volume = volume.ok_or_else(|| config_error(format!("volume {:?} not found", asked.name)))?;
        let available = persistent.get(&volume.name);
        if available.is_none() && is_persistent(volume) {
            return Err(config_error(format!("volume {:?} is not mounted yet", asked.name)));
        }
        let is_read_only = available.map_or_else(|| is_made_of_files(volume), |available| available.is_read_only);
        let mount = Mount {
            source: available.map_or_else(|| source(volume, pod_folder), |available| available.path.clone()),
            inside: inside(asked, env).map_err(config_error)?,
            target: target(asked)?,
            access: access(asked, is_read_only),
            options: available.map(|available| available.options.clone()).unwrap_or_default(),
            follows_node: asked.mount_propagation.as_deref().is_some_and(|how| how != "None"),
        };
        mounts.push((volume, mount));
    }
    mounts.sort_by_key(|(_, mount)| Path::new(&mount.target).components().count());
    Ok(mounts)
}

/// Where a volume lies on the node.
fn source(volume: &Volume, pod_folder: &Path) -> PathBuf {
    let host_path = volume.volume_source.as_ref().and_then(|source| source.host_path.as_ref());
    host_path.map_or_else(|| pod_folder.join(&volume.name), |host_path| PathBuf::from(&host_path.path))
}

fn access(asked: &VolumeMount, is_volume_read_only: bool) -> Access {
    match asked.recursive_read_only.as_deref() {
        _ if !asked.read_only && !is_volume_read_only => Access::ReadWrite,
        Some("Enabled" | "IfPossible") => Access::ReadOnlyThroughout,
        _ => Access::ReadOnly,
    }
}

/// The path in the volume that is mounted instead of all of it; empty: all of it.
fn inside(asked: &VolumeMount, env: &[(String, String)]) -> Result<String, String> {
    let missing = Cell::new(None);
    let value_of = |name: &str| {
        let value = env.iter().find(|(own, value)| own == name && !value.is_empty()).map(|(_, value)| value.as_str());
        if value.is_none() {
            missing.set(Some(name.to_owned()));
        }
        value
    };
    let inside = match asked.sub_path_expr.as_str() {
        "" => asked.sub_path.clone(),
        text => expand(text, value_of).ok_or("subPathExpr is longer than 128 KiB")?,
    };
    if let Some(name) = missing.take() {
        return Err(format!("missing value for {name}"));
    }
    if inside.starts_with('/') {
        return Err(format!("error SubPath `{inside}` must not be an absolute path"));
    }
    if Path::new(&inside).components().any(|part| part == Component::ParentDir) {
        return Err(format!("unable to provision SubPath `{inside}`: must not contain '..'"));
    }
    Ok(inside)
}

/// The absolute path in the container.
fn target(asked: &VolumeMount) -> Result<String, CannotLaunch> {
    let target = mount::target(asked);
    check_target(&target).map_err(|why| {
        let message = format!("error mounting volume {:?} to rootfs at {target:?}: {why}", asked.name);
        CannotLaunch { reason: CANNOT_RUN, why: message.into() }
    })?;
    Ok(target.display().to_string())
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{ConfigMapVolumeSource, HostPathVolumeSource, PodSpec, VolumeSource};

    use super::*;

    fn mount(name: &str, path: &str) -> VolumeMount {
        VolumeMount { name: name.into(), mount_path: path.into(), ..VolumeMount::default() }
    }

    fn of(volume_mounts: Vec<VolumeMount>) -> Result<Vec<Mount>, String> {
        let volume = |name: &str, source| Volume { name: name.into(), volume_source: Some(source) };
        let host_path = HostPathVolumeSource { path: "/srv/x".into(), r#type: None };
        let volumes = vec![
            volume("empty", VolumeSource::default()),
            volume("map", VolumeSource { config_map: Some(ConfigMapVolumeSource::default()), ..Default::default() }),
            volume("host", VolumeSource { host_path: Some(host_path), ..Default::default() }),
        ];
        let pod = Pod { spec: Some(PodSpec { volumes, ..PodSpec::default() }), ..Pod::default() };
        let env =
            [("NAME", "p-1"), ("UP", ".."), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let container = Container { volume_mounts, ..Container::default() };
        let mounts = mounts(&pod, &container, Path::new("/data"), &BTreeMap::new(), &env);
        Ok(mounts.map_err(|error| error.why.message)?.into_iter().map(|(_, mount)| mount).collect())
    }

    #[test]
    fn each_volume_is_found_at_its_place() {
        let read_only = VolumeMount { read_only: true, ..mount("host", "/b") };
        let throughout = VolumeMount { recursive_read_only: Some("Enabled".into()), ..read_only.clone() };
        let throughout = VolumeMount { mount_path: "/c/../d".into(), ..throughout };
        let found = of(vec![mount("map", "/a/b/c"), read_only, mount("empty", "a/b"), throughout]).unwrap();
        let shown: Vec<_> =
            found.iter().map(|mount| (mount.source.to_str().unwrap(), mount.target.as_str(), mount.access)).collect();
        let expected = [
            ("/srv/x", "/b", Access::ReadOnly),
            ("/srv/x", "/d", Access::ReadOnlyThroughout),
            ("/data/empty", "/a/b", Access::ReadWrite),
            ("/data/map", "/a/b/c", Access::ReadOnly),
        ];
        assert_eq!(shown, expected);
    }

    #[test]
    fn a_path_in_the_volume_may_name_variables() {
        let expression = |text: &str| of(vec![VolumeMount { sub_path_expr: text.into(), ..mount("empty", "/a") }]);
        assert_eq!(expression("logs/$(NAME)").unwrap()[0].inside, "logs/p-1");
        assert_eq!(expression("$(NONE)").unwrap_err(), "missing value for NONE");
        assert_eq!(expression("$(EMPTY)").unwrap_err(), "missing value for EMPTY");
        assert_eq!(
            expression("a/$(UP)/..").unwrap_err(),
            "unable to provision SubPath `a/../..`: must not contain '..'"
        );
        assert_eq!(expression("/$(NAME)").unwrap_err(), "error SubPath `/p-1` must not be an absolute path");
    }

    #[test]
    fn neither_the_root_nor_the_kernels_files_are_covered() {
        for path in ["/", "", "/a/..", "/../..", "/proc", "//proc/self", "/x/../proc/1"] {
            assert!(of(vec![mount("empty", path)]).is_err(), "{path}");
        }
        assert!(of(vec![mount("none", "/a")]).is_err());
    }
}
