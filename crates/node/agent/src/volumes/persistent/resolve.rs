//! From a Pod's volume to its backend. The scheduler has made most of these checks, but a Pod with `nodeName` bypasses it.

use api::volumes::{self, Backend};
use client::{Client, Resource};
use proto::core_v1::{NfsVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod, Volume};

use super::attachment::Attachment;
use super::error::Error;
use super::roots;
use crate::types::spec;
use crate::volumes::driver::Driver;
use crate::volumes::driver::nfs::Nfs;

/// The `mountOptions` that a bind mount can have, apart from `ro`.
const BIND_OPTIONS: [&str; 6] = ["nodev", "noexec", "nosuid", "noatime", "nodiratime", "strictatime"];
/// These describe the default.
const DEFAULT_OPTIONS: [&str; 7] = ["", "bind", "defaults", "dev", "exec", "rw", "suid"];

/// Whether the volume's data outlives the Pod's directory.
pub fn is_persistent(volume: &Volume) -> bool {
    volume.volume_source.as_ref().is_some_and(|source| {
        source.persistent_volume_claim.is_some() || source.ephemeral.is_some() || source.nfs.is_some()
    })
}

/// `held` is what an earlier attempt has recorded for this volume.
pub async fn resolve(
    client: &Client,
    pod: &Pod,
    volume: &Volume,
    held: Option<&Attachment>,
) -> Result<Attachment, Error> {
    let source = volume.volume_source.clone().unwrap_or_default();
    if let Some(nfs) = &source.nfs {
        return Ok(attachment(nfs_driver(nfs, Vec::new()), nfs.read_only));
    }
    let metadata = pod.metadata.clone().unwrap_or_default();
    let name = volumes::claim_name(&metadata.name, volume).unwrap_or_default().into_owned();
    let claim: PersistentVolumeClaim = fetch(client, &metadata.namespace, &name).await?;
    let claim_metadata = claim.metadata.clone().unwrap_or_default();
    if volumes::is_ephemeral(volume) && !volumes::is_owned_by(&claim, pod) {
        return Err(Error::NotOwned(name));
    }
    if claim_metadata.deletion_timestamp.is_some() && held.is_none_or(|held| held.claim_uid != claim_metadata.uid) {
        return Err(Error::Terminating(name));
    }
    let volume_name = claim.spec.as_ref().map_or("", |spec| &spec.volume_name);
    if volume_name.is_empty() {
        let node = fetch::<Node>(client, "", &spec(pod).node_name).await;
        let is_temporary = node.is_ok_and(|node| api::maintenance::expires_after(&node).is_some());
        return Err(if is_temporary { Error::NotBoundOnTemporaryNode(name) } else { Error::NotBound(name) });
    }
    let bound: PersistentVolume = fetch(client, "", volume_name).await?;
    if !volumes::is_bound(&claim, &bound) {
        return Err(Error::NotBound(name));
    }
    let node = &spec(pod).node_name;
    let found = of_volume(&bound, volume_name, node)?;
    // The node of a provisioned local volume is checked by name.
    let is_local = matches!(volumes::backend(&bound), Ok(Backend::Local { .. }));
    let has_affinity = !is_local && bound.spec.as_ref().is_some_and(|spec| spec.node_affinity.is_some());
    if has_affinity && !volumes::admits(&bound, &fetch::<Node>(client, "", node).await?) {
        return Err(Error::NodeAffinity(volume_name.to_owned()));
    }
    volumes::check_access(&bound, &claim, pod)?;
    Ok(Attachment {
        claim: name,
        claim_uid: claim_metadata.uid,
        is_exclusive: volumes::is_single_pod(&claim),
        is_read_only: found.is_read_only || source.persistent_volume_claim.is_some_and(|source| source.read_only),
        is_for_readers: volumes::claim_modes(&claim) == [volumes::READ_ONLY_MANY],
        ..found
    })
}

pub async fn fetch<K: Resource>(client: &Client, namespace: &str, name: &str) -> Result<K, Error> {
    let failed = |source| Error::Fetch { kind: K::INFO.kind, name: name.to_owned(), source };
    client.get(namespace, name).await.map_err(failed)
}

fn of_volume(volume: &PersistentVolume, name: &str, node: &str) -> Result<Attachment, Error> {
    let unsupported = |reason: String| Error::Unsupported { name: name.to_owned(), reason };
    let backend = volumes::backend(volume).map_err(|reason| unsupported(reason.to_string()))?;
    let spec = volume.spec.clone().unwrap_or_default();
    let options = spec.mount_options.iter().flat_map(|option| option.split(',')).map(str::trim);
    let options: Vec<String> = options.filter(|option| !DEFAULT_OPTIONS.contains(option)).map(str::to_owned).collect();
    let has_ro = options.iter().any(|option| option == "ro");
    let driver = match backend {
        Backend::Nfs(nfs) => return Ok(attachment(nfs_driver(nfs, spec.mount_options), has_ro || nfs.read_only)),
        Backend::Local { node: holder, .. } if holder != node => {
            return Err(Error::OtherNode { name: name.to_owned(), node: holder.to_owned() });
        }
        Backend::Local { .. } | Backend::Shared { .. } => {
            Driver::Directory(roots::directory(volume, &backend, node).expect("the volume is provisioned"))
        }
        Backend::HostPath(source) => Driver::HostPath { path: source.path.clone(), kind: source.r#type.clone() },
        Backend::StaticLocal(source) => Driver::Local(source.path.clone().into()),
    };
    let csi = spec.persistent_volume_source.and_then(|source| source.csi);
    let is_read_only = has_ro || csi.is_some_and(|csi| csi.read_only);
    Ok(Attachment { options, ..attachment(driver, is_read_only) })
}

/// Splits `mountOptions` into those of the containers' bind mounts and those that have no effect.
pub fn bind_options(attachment: &Attachment) -> (Vec<String>, Vec<String>) {
    let options = attachment.options.iter().filter(|option| *option != "ro").cloned();
    options.partition(|option| BIND_OPTIONS.contains(&option.as_str()))
}

fn nfs_driver(source: &NfsVolumeSource, options: Vec<String>) -> Driver {
    Driver::Nfs(Nfs { server: source.server.clone(), path: source.path.clone(), options })
}

fn attachment(driver: Driver, is_read_only: bool) -> Attachment {
    Attachment {
        driver,
        claim: String::new(),
        claim_uid: String::new(),
        is_exclusive: false,
        is_read_only,
        is_for_readers: false,
        options: Vec::new(),
        is_set_up: false,
    }
}
