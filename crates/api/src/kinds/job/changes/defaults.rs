//! What follows from the resources of a Job that was built from flags: its number of threads and the size of its `/dev/shm`.
//!
//! The template states neither amount. The agent takes them from the container's limits, so they follow every change of those.

use std::path::Path;

use proto::core_v1::{
    Container, EmptyDirVolumeSource, EnvVar, EnvVarSource, Pod, PodSpec, ResourceFieldSelector, Volume, VolumeMount,
    VolumeSource,
};
use proto::meta_v1::ObjectMeta;

use crate::resources::{Amounts, parse_amounts};

/// The annotation of a Pod template, with the value `true`. Without it, Kubernetes' defaults apply.
pub const ANNOTATION: &str = "raftsman.io/resource-defaults";
/// The variable that sizes the thread pools of OpenMP, OpenBLAS, MKL and PyTorch.
pub const THREADS: &str = "OMP_NUM_THREADS";
/// The variable with the size of an array.
pub const COMPLETIONS: &str = "JOB_COMPLETIONS";
/// Its source. If a template has this annotation, the Job controller sets it to `spec.completions` in each Pod.
pub const COMPLETIONS_ANNOTATION: &str = "raftsman.io/completions";
/// The mount path of POSIX shared memory.
pub const SHM_PATH: &str = "/dev/shm";
/// The name of [`shm_volume`].
pub const SHM_VOLUME: &str = "default-shm";

/// Whether a Pod or a Pod template has the [`ANNOTATION`].
pub fn are_enabled(metadata: Option<&ObjectMeta>) -> bool {
    metadata.and_then(|metadata| metadata.annotations.get(ANNOTATION)).is_some_and(|value| value == "true")
}

fn limits(container: &Container) -> Amounts {
    container.resources.as_ref().map(|own| parse_amounts(&own.limits)).unwrap_or_default()
}

/// Whether the container has a memory limit or devices.
pub fn needs_shm(container: &Container) -> bool {
    limits(container).keys().any(|name| name == "memory" || name.contains('/'))
}

/// What the container mounts at [`SHM_PATH`].
pub fn shm_mount(container: &Container) -> Option<&VolumeMount> {
    container.volume_mounts.iter().find(|mount| Path::new(&mount.mount_path) == Path::new(SHM_PATH))
}

/// A tmpfs without a size of its own.
pub fn shm_volume() -> Volume {
    let empty_dir = Some(EmptyDirVolumeSource { medium: "Memory".into(), size_limit: None });
    Volume { name: SHM_VOLUME.into(), volume_source: Some(VolumeSource { empty_dir, ..Default::default() }) }
}

/// Removes [`shm_volume`] and its mounts, unless the user has edited it.
pub fn remove_shm(pod: &mut PodSpec) {
    if pod.volumes.extract_if(.., |volume| *volume == shm_volume()).count() > 0 {
        for container in pod.containers.iter_mut().chain(&mut pod.init_containers) {
            container.volume_mounts.retain(|mount| mount.name != SHM_VOLUME);
        }
    }
}

/// An entry in `env` would override a Secret in `envFrom`, so for such a container the agent sets the default, before it.
pub fn threads_before_env_from(pod: &Pod, container: &Container) -> Option<i64> {
    let applies = are_enabled(pod.metadata.as_ref()) && !container.env_from.is_empty();
    applies.then(|| limits(container))?.get("cpu").map(crate::quantity::Quantity::value)
}

/// Whether the container should get [`THREADS`] in its `env`. `columns`: the parameters of its sweep.
pub fn lacks_threads(container: &Container, columns: &[String]) -> bool {
    let mut names = container.env.iter().map(|variable| &variable.name).chain(columns);
    limits(container).contains_key("cpu") && container.env_from.is_empty() && names.all(|name| name != THREADS)
}

/// Whether the Pod should get [`shm_volume`].
pub fn lacks_shm(pod: &PodSpec) -> bool {
    let all = || pod.containers.iter().chain(&pod.init_containers);
    let is_taken = all().any(|it| shm_mount(it).is_some()) || pod.volumes.iter().any(|it| it.name == SHM_VOLUME);
    all().any(needs_shm) && !is_taken && !pod.host_ipc
}

/// For a container whose CPU limit was set.
pub(super) fn add_threads(container: &mut Container, columns: &[String]) {
    if lacks_threads(container, columns) {
        let resource_field_ref = Some(ResourceFieldSelector { resource: "limits.cpu".into(), ..Default::default() });
        let value_from = Some(EnvVarSource { resource_field_ref, ..Default::default() });
        container.env.push(EnvVar { name: THREADS.into(), value_from, ..Default::default() });
    }
}

/// For a Pod whose memory or GPUs were set. Its containers go on sharing one `/dev/shm`.
pub(super) fn update_shm(pod: &mut PodSpec) {
    if !pod.containers.iter().chain(&pod.init_containers).any(needs_shm) {
        remove_shm(pod);
    } else if lacks_shm(pod) {
        pod.volumes.push(shm_volume());
        let mount = VolumeMount { name: SHM_VOLUME.into(), mount_path: SHM_PATH.into(), ..Default::default() };
        pod.containers.iter_mut().chain(&mut pod.init_containers).for_each(|it| it.volume_mounts.push(mount.clone()));
    }
}
