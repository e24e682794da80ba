//! Volumes that a Pod has without naming them. They are added to the Pod as this agent knows it; its object stays as it is.

use api::job_changes::defaults;
use proto::core_v1::{
    Container, DownwardApiProjection, DownwardApiVolumeFile, EmptyDirVolumeSource, HostPathVolumeSource,
    ObjectFieldSelector, Pod, PodSpec, ProjectedVolumeSource, ServiceAccountTokenProjection, Volume, VolumeMount,
    VolumeProjection, VolumeSource,
};
use proto::resource::Quantity;

use crate::launch::sharing::{has_company, runs_once_alone};

/// With a token, the authority's certificate and the namespace, client libraries find the API server. No volume of a Pod can be called so.
pub const ACCESS: &str = "Access";
pub const ACCESS_AT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// As Kubernetes has it: an hour, and a moment more.
const TOKEN_LIFE_S: i64 = 3607;

const MEMORY: &str = "Memory";
const MEMORY_AT: &str = "/dev/shm";
const MEMORY_SIZE: &str = "64Mi";

/// `is_on_node`: containers of this image run on the node's own root. Mounting the token there needs a mount point on the
/// node, so they get it only if the Pod asks for a token.
pub fn add(spec: &mut PodSpec, is_on_node: impl Fn(&str) -> bool) {
    if spec.automount_service_account_token != Some(false) {
        let also_on_node = asks_for_token(spec);
        add_one(spec, ACCESS, ACCESS_AT, access(), |container| also_on_node || !is_on_node(&container.image));
    }
    if spec.host_ipc {
        let of_node = HostPathVolumeSource { path: MEMORY_AT.to_owned(), r#type: None };
        let source = VolumeSource { host_path: Some(of_node), ..VolumeSource::default() };
        add_one(spec, MEMORY, MEMORY_AT, source, |_| true);
    } else if has_company(spec) {
        let size_limit = Some(Quantity { string: MEMORY_SIZE.to_owned() });
        let shared = EmptyDirVolumeSource { medium: "Memory".to_owned(), size_limit };
        let source = VolumeSource { empty_dir: Some(shared), ..VolumeSource::default() };
        add_one(spec, MEMORY, MEMORY_AT, source, |_| true);
    }
}

/// A container that shares `/dev/shm` with no other run gets a large tmpfs of its own instead of the volume. That saves a mount on
/// the node, which slows every container start, and which a rootless agent cannot make.
pub fn remove_unshared_shm(pod: &mut Pod) {
    let Some(spec) = pod.spec.as_mut().filter(|_| defaults::are_enabled(pod.metadata.as_ref())) else { return };
    if runs_once_alone(spec) && spec.containers.iter().all(defaults::needs_shm) {
        defaults::remove_shm(spec);
    }
}

fn asks_for_token(spec: &PodSpec) -> bool {
    spec.automount_service_account_token == Some(true) || !["", "default"].contains(&spec.service_account_name.as_str())
}

/// Adds a volume, and mounts it where the Pod has put nothing else.
fn add_one(spec: &mut PodSpec, name: &str, at: &str, source: VolumeSource, gets: impl Fn(&Container) -> bool) {
    let has_own = |container: &Container| {
        container.volume_mounts.iter().any(|mount| mount.mount_path.trim_end_matches('/') == at)
    };
    let mut is_used = false;
    let containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
    for container in containers.filter(|container| gets(container) && !has_own(container)) {
        is_used = true;
        container.volume_mounts.push(VolumeMount {
            name: name.to_owned(),
            mount_path: at.to_owned(),
            ..VolumeMount::default()
        });
    }
    if is_used {
        spec.volumes.push(Volume { name: name.to_owned(), volume_source: Some(source) });
    }
}

/// The authority's certificate comes from who writes the files: it is the agent's own.
fn access() -> VolumeSource {
    let token = ServiceAccountTokenProjection {
        path: "token".to_owned(),
        expiration_seconds: Some(TOKEN_LIFE_S),
        ..ServiceAccountTokenProjection::default()
    };
    let field = ObjectFieldSelector { field_path: "metadata.namespace".to_owned(), ..ObjectFieldSelector::default() };
    let namespace = DownwardApiVolumeFile {
        path: "namespace".to_owned(),
        field_ref: Some(field),
        ..DownwardApiVolumeFile::default()
    };
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
        VolumeProjection {
            downward_api: Some(DownwardApiProjection { items: vec![namespace] }),
            ..VolumeProjection::default()
        },
    ];
    let projected = ProjectedVolumeSource { sources, default_mode: None };
    VolumeSource { projected: Some(projected), ..VolumeSource::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(image: &str, mounted: &str) -> Container {
        let mount = VolumeMount { name: "own".into(), mount_path: mounted.into(), ..VolumeMount::default() };
        Container { image: image.into(), volume_mounts: vec![mount], ..Container::default() }
    }

    fn mounts(spec: &PodSpec) -> Vec<Vec<&str>> {
        fn names(container: &Container) -> Vec<&str> {
            container.volume_mounts.iter().map(|mount| mount.name.as_str()).collect()
        }
        spec.containers.iter().map(names).collect()
    }

    #[test]
    fn what_the_pod_mounts_itself_stays() {
        let containers = vec![container("a", "/dev/shm/"), container("a", ACCESS_AT), container("root", "/srv")];
        let mut spec = PodSpec { containers, ..PodSpec::default() };
        add(&mut spec, |image| image == "root");
        assert_eq!(mounts(&spec), [["own", "Access"], ["own", "Memory"], ["own", "Memory"]]);
        assert_eq!(spec.volumes.len(), 2);
        let mut alone = PodSpec { containers: vec![container("a", "/srv")], ..PodSpec::default() };
        alone.automount_service_account_token = Some(false);
        add(&mut alone, |_| false);
        assert!(alone.volumes.is_empty());
    }
}
