//! Prepares the paths that one container mounts. It creates nothing in a volume that the Pod only reads, unless the volume is
//! the Pod's own, such as an `emptyDir` or a `configMap`.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use api::cause::{CauseType, Diagnosis};
use api::volumes::mount::is_writable;
use client::EventDraft;
use proto::core_v1::{Container, Pod, Volume};

use super::subprocess::{self, Call, Request};
use super::{Upkeep, Volumes, folder, host_path, mounts, sub_path};
use crate::launch::config_error;
use crate::launch::{Access, CannotLaunch, Mount};
use crate::types::{spec, uid};

const NO_RESPONSE: &str = "the volume does not respond";

impl Volumes {
    /// What a container sees of its Pod's volumes, which must be there. `env` has the container's variables.
    pub async fn mounts(
        &self,
        pod: &Pod,
        container: &Container,
        env: &[(String, String)],
        upkeep: &Upkeep,
    ) -> Result<Vec<Mount>, CannotLaunch> {
        let (own, available) = (self.folder.join(uid(pod)), &upkeep.available());
        let mut prepared = Vec::new();
        for (volume, mut mount) in mounts::mounts(pod, container, &own, available, env)? {
            if !mount.inside.is_empty() {
                let is_protected = available.get(&volume.name).is_some_and(|it| it.is_protected);
                let is_own = api::files::source(volume).is_some() || api::files::is_node_cache(volume);
                let may_create = !is_protected && (is_own || is_writable(spec(pod), &volume.name, &mount.inside));
                prepare_sub_path(&mount, &own, may_create, volume, container).await?;
            } else if upkeep.missing.contains(&volume.name) {
                self.replace_if_missing(pod, volume, &own, &mut mount).await?;
            }
            create_mount_point(&mount, &prepared, &own);
            prepared.push(mount);
        }
        Ok(prepared)
    }

    pub(super) fn warn_of_created_host_path(&self, pod: &Pod, path: &str) {
        let node = &spec(pod).node_name;
        let message = format!("hostPath {path} did not exist on node {node}, and was created as an empty directory");
        self.storage.record(EventDraft::warning(api::meta::object_reference(pod), "HostPathCreated", message));
    }

    /// Manifests rely on a missing `hostPath` without a type being an empty directory. An init container may have created it.
    async fn replace_if_missing(
        &self,
        pod: &Pod,
        volume: &Volume,
        own: &Path,
        mount: &mut Mount,
    ) -> Result<(), CannotLaunch> {
        let Some(source) = volume.volume_source.as_ref().and_then(|source| source.host_path.as_ref()) else {
            return Ok(());
        };
        let subject = format!("Volume {:?}: hostPath {}", volume.name, source.path);
        let failed = |problem: String| config_error(format!("{subject}: {problem}"));
        let checked = tokio::time::timeout(subprocess::TIMEOUT, host_path::check(source, false)).await;
        let outcome = checked.ok().and_then(Result::ok).unwrap_or_else(|| Err(NO_RESPONSE.to_owned()));
        if outcome.map_err(failed)? != host_path::Outcome::Missing {
            return Ok(());
        }
        (mount.source, mount.access) = (own.join(&volume.name), Access::ReadOnly);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(own);
        let created = created.and_then(|()| folder::make(&mount.source, folder::Medium::Disk, None));
        created.map_err(|error| failed(error.to_string()))?;
        let message =
            format!("{subject} does not exist, so the container sees an empty directory; set its type to wait for it");
        self.storage.record(EventDraft::warning(api::meta::object_reference(pod), "HostPathMissing", message));
        Ok(())
    }
}

async fn prepare_sub_path(
    mount: &Mount,
    own: &Path,
    may_create: bool,
    volume: &Volume,
    container: &Container,
) -> Result<(), CannotLaunch> {
    let Mount { source, inside, target, .. } = mount;
    let result = if source.starts_with(own) {
        Some(sub_path::prepare(source, inside, true).map_err(Into::into))
    } else {
        let request = Request::PrepareSubPath { volume: source.clone(), inside: inside.clone(), may_create };
        Call::<()>::start(&request).within(subprocess::TIMEOUT).await
    };
    let problem = match result {
        Some(Ok(())) => return Ok(()),
        Some(Err(error)) => error.to_string(),
        None => NO_RESPONSE.to_owned(),
    };
    tracing::info!(volume = %source.display(), sub_path = inside, problem, "cannot mount a subPath");
    let message = format!(
        "failed to prepare subPath for volumeMount at {target:?} of container {:?}: {inside:?} in volume {:?}: {problem}",
        container.name, volume.name
    );
    Err(config_error(Diagnosis::new(message, CauseType::MountPath.named(inside))))
}

/// The runtime cannot create a mount point in a read-only mount, such as for a Secret inside a ConfigMap. It reports one that
/// is still missing.
fn create_mount_point(mount: &Mount, earlier: &[Mount], own: &Path) {
    let parent =
        earlier.iter().rev().find_map(|it| Some((it, Path::new(&mount.target).strip_prefix(&it.target).ok()?)));
    if let Some((parent, rest)) = parent.filter(|(it, _)| it.access != Access::ReadWrite && it.source.starts_with(own))
    {
        let _ = sub_path::prepare(&parent.source, &Path::new(&parent.inside).join(rest).to_string_lossy(), true);
    }
}
