//! Makes a Pod's ephemeral containers part of its `containers`, so that the worker runs them like any other.

use api::ephemeral_containers::{containers, name};
use proto::core_v1::{EphemeralContainer, PodSpec};

const SHARED_MEMORY: &str = "/dev/shm";

/// Appends them. A worker identifies containers by position, so those that it `knows` keep theirs, although a patch may reorder the
/// list and a restore may shorten it.
pub fn append(spec: &mut PodSpec, knows: &[EphemeralContainer]) {
    let mut added = std::mem::replace(&mut spec.ephemeral_containers, knows.to_vec());
    added.retain(|container| knows.iter().all(|known| name(known) != name(container)));
    spec.ephemeral_containers.append(&mut added);
    let mut mounts = spec.containers.iter().flat_map(|container| &container.volume_mounts);
    let shared_memory = mounts.find(|mount| mount.mount_path == SHARED_MEMORY).cloned();
    let mut plain: Vec<_> = containers(spec).collect();
    for container in &mut plain {
        if container.volume_mounts.iter().all(|mount| mount.mount_path.trim_end_matches('/') != SHARED_MEMORY) {
            container.volume_mounts.extend(shared_memory.clone());
        }
    }
    spec.containers.append(&mut plain);
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{Container, EphemeralContainerCommon};

    use super::*;
    use crate::types::{Role, members};

    fn list(names: &[&str]) -> Vec<EphemeralContainer> {
        let common = |name: &str| EphemeralContainerCommon { name: name.into(), ..Default::default() };
        let one =
            |name: &&str| EphemeralContainer { ephemeral_container_common: Some(common(name)), ..Default::default() };
        names.iter().map(one).collect()
    }

    #[test]
    fn known_containers_keep_their_positions() {
        let containers = vec![Container { name: "main".into(), ..Container::default() }];
        let mut spec = PodSpec { containers, ephemeral_containers: list(&["c", "b"]), ..PodSpec::default() };
        append(&mut spec, &list(&["a", "b"]));
        let found: Vec<_> = members(&spec).map(|member| (member.container.name.as_str(), member.role)).collect();
        assert_eq!(
            found,
            [("main", Role::Main), ("a", Role::Ephemeral), ("b", Role::Ephemeral), ("c", Role::Ephemeral)]
        );
    }
}
