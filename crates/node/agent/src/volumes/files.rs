//! What files a volume holds: a pure function of the Pod, and of the ConfigMaps, Secrets and tokens that the volume names.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use api::cause::{Diagnosis, missing_key};
use proto::core_v1::{
    ConfigMapProjection, DownwardApiProjection, DownwardApiVolumeFile, KeyToPath, PodSpec, ProjectedVolumeSource,
    SecretProjection, ServiceAccountTokenProjection, VolumeProjection, VolumeSource,
};

use crate::launch::downward::{self, Facts};
use crate::launch::env::{CONFIG_MAP, SECRET};
use crate::launch::env::{Sources, Wanted, found, reference};

/// A file as it is to be.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct File {
    pub bytes: Vec<u8>,
    pub mode: u32,
    /// `None`: the agent's user.
    pub owner: Option<u32>,
}

/// By their paths in the volume.
pub type Files = BTreeMap<String, File>;

/// Kubernetes' default for a file's mode.
const MODE: i32 = 0o644;
/// Who is in the Pod's fsGroup reads every file.
const GROUP_READS: u32 = 0o440;

/// A volume that consists of files, all kinds in the form of the most general one. `None`: it is a folder.
pub fn projected(source: &VolumeSource) -> Option<ProjectedVolumeSource> {
    let only =
        |source: VolumeProjection, default_mode| Some(ProjectedVolumeSource { sources: vec![source], default_mode });
    if let Some(map) = &source.config_map {
        let (name, items) = (map.local_object_reference.clone(), map.items.clone());
        let map_source = ConfigMapProjection { local_object_reference: name, items, optional: map.optional };
        return only(VolumeProjection { config_map: Some(map_source), ..Default::default() }, map.default_mode);
    }
    if let Some(secret) = &source.secret {
        let name = proto::core_v1::LocalObjectReference { name: secret.secret_name.clone() };
        let secret_source = SecretProjection {
            local_object_reference: Some(name),
            items: secret.items.clone(),
            optional: secret.optional,
        };
        return only(VolumeProjection { secret: Some(secret_source), ..Default::default() }, secret.default_mode);
    }
    if let Some(downward) = &source.downward_api {
        let items = DownwardApiProjection { items: downward.items.clone() };
        return only(VolumeProjection { downward_api: Some(items), ..Default::default() }, downward.default_mode);
    }
    source.projected.clone()
}

/// The ConfigMaps and Secrets to be read before [`files`].
pub fn wanted(volume: &ProjectedVolumeSource) -> Wanted {
    let maps = volume.sources.iter().filter_map(|source| source.config_map.as_ref());
    let secrets = volume.sources.iter().filter_map(|source| source.secret.as_ref());
    Wanted {
        config_maps: maps.map(|map| reference(map.local_object_reference.as_ref()).to_owned()).collect(),
        secrets: secrets.map(|secret| reference(secret.local_object_reference.as_ref()).to_owned()).collect(),
    }
}

/// The tokens to be asked for before [`files`].
pub fn tokens(volume: &ProjectedVolumeSource) -> impl Iterator<Item = &ServiceAccountTokenProjection> {
    volume.sources.iter().filter_map(|source| source.service_account_token.as_ref())
}

/// Whether its files must never lie on a disk.
pub fn is_secret(volume: &ProjectedVolumeSource) -> bool {
    volume.sources.iter().any(|source| source.secret.is_some() || source.service_account_token.is_some())
}

/// Whether its files will stay as they are, since nothing that they come from can change.
pub fn is_settled(volume: &ProjectedVolumeSource, sources: &Sources) -> bool {
    let wanted = wanted(volume);
    let map = |name| sources.config_maps.get(name).cloned().flatten().is_some_and(|map| map.immutable == Some(true));
    let secret = |name| sources.secrets.get(name).cloned().flatten().is_some_and(|one| one.immutable == Some(true));
    let changes = |source: &VolumeProjection| source.downward_api.is_some() || source.service_account_token.is_some();
    wanted.config_maps.iter().all(map) && wanted.secrets.iter().all(secret) && !volume.sources.iter().any(changes)
}

/// All that the files are made of. `tokens` are by their paths in the volume.
pub struct Given<'a> {
    pub facts: &'a Facts<'a>,
    pub sources: &'a Sources,
    pub tokens: &'a BTreeMap<String, String>,
}

/// Errors are what follows `MountVolume.SetUp failed for volume "NAME" : `.
pub fn files(volume: &ProjectedVolumeSource, given: &Given) -> Result<Files, Diagnosis> {
    let mut files = Files::new();
    for source in &volume.sources {
        add(source, volume.default_mode.unwrap_or(MODE), given, &mut files)?;
    }
    if group(given.facts).is_some() {
        files.values_mut().for_each(|file| file.mode |= GROUP_READS);
    }
    Ok(files)
}

/// The Pod's fsGroup.
pub fn group(facts: &Facts) -> Option<u32> {
    let context = facts.pod.spec.as_ref()?.security_context.as_ref()?;
    u32::try_from(context.fs_group?).ok()
}

/// Whether the volume's content comes from the API server.
pub fn is_made_of_files(volume: &proto::core_v1::Volume) -> bool {
    volume.volume_source.as_ref().and_then(projected).is_some()
}

fn add(source: &VolumeProjection, mode: i32, given: &Given, files: &mut Files) -> Result<(), Diagnosis> {
    if let Some(from) = &source.config_map {
        let name = reference(from.local_object_reference.as_ref());
        let map = found(CONFIG_MAP, name, given.sources.config_maps.get(name), from.optional)?.unwrap_or_default();
        let texts = map.data.iter().map(|(key, text)| (key.as_str(), text.as_bytes()));
        let all = texts.chain(map.binary_data.iter().map(|(key, bytes)| (key.as_str(), bytes.as_slice()))).collect();
        let missing = "configmap references non-existent config key";
        add_keys(name, &all, &from.items, mode, (from.optional != Some(true)).then_some(missing), files)?;
    }
    if let Some(from) = &source.secret {
        let name = reference(from.local_object_reference.as_ref());
        let secret = found(SECRET, name, given.sources.secrets.get(name), from.optional)?.unwrap_or_default();
        let all = secret.data.iter().map(|(key, bytes)| (key.as_str(), bytes.as_slice())).collect();
        let missing = "references non-existent secret key";
        add_keys(name, &all, &from.items, mode, (from.optional != Some(true)).then_some(missing), files)?;
    }
    for item in source.downward_api.iter().flat_map(|downward| &downward.items) {
        let bytes = of_pod(item, given.facts)?.into_bytes();
        insert(files, &item.path, File { bytes, mode: bits(item.mode.unwrap_or(mode)), owner: None })?;
    }
    if let Some(token) = &source.service_account_token {
        let bytes = given.tokens.get(&token.path).cloned().unwrap_or_default().into_bytes();
        let owner = given.facts.pod.spec.as_ref().and_then(common_user);
        // Where it is known who reads a token, nobody else does.
        let mode = if owner.is_some() || group(given.facts).is_some() { 0o600 } else { bits(mode) };
        insert(files, &token.path, File { bytes, mode, owner })?;
    }
    Ok(())
}

/// The keys that `items` name, else all. `missing` is the error for one that is not there; `None`: it is left out.
fn add_keys(
    object: &str,
    all: &BTreeMap<&str, &[u8]>,
    items: &[KeyToPath],
    mode: i32,
    missing: Option<&str>,
    files: &mut Files,
) -> Result<(), Diagnosis> {
    let file = |bytes: &[u8], mode| File { bytes: bytes.to_vec(), mode: bits(mode), owner: None };
    if items.is_empty() {
        return Ok(all.iter().try_for_each(|(key, bytes)| insert(files, key, file(bytes, mode)))?);
    }
    for item in items {
        match (all.get(item.key.as_str()), missing) {
            (Some(bytes), _) => insert(files, &item.path, file(bytes, item.mode.unwrap_or(mode)))?,
            (None, Some(missing)) => {
                return Err(Diagnosis::new(format!("{missing}: {}", item.key), missing_key(object, &item.key)));
            }
            (None, None) => {}
        }
    }
    Ok(())
}

fn bits(mode: i32) -> u32 {
    u32::try_from(mode).unwrap_or(0) & 0o777
}

/// Puts a file at a path that stays inside of the volume, and apart from our own names in it (`content.rs`).
fn insert(files: &mut Files, path: &str, file: File) -> Result<(), String> {
    let mut parts = Vec::new();
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => parts.push(name.to_str().unwrap_or_default()),
            Component::CurDir => {}
            _ => return Err(format!("invalid path {path:?}: it must not point outside the volume")),
        }
    }
    if parts.first().is_none_or(|first| first.starts_with("..")) {
        return Err(format!("invalid path {path:?}: it must name a file, and must not start with '..'"));
    }
    files.insert(parts.join("/"), file);
    Ok(())
}

/// A file of the downward API.
fn of_pod(item: &DownwardApiVolumeFile, facts: &Facts) -> Result<String, String> {
    if let Some(field) = &item.field_ref {
        let metadata = facts.pod.metadata.as_ref();
        let all = match field.field_path.as_str() {
            "metadata.labels" => metadata.map(|metadata| &metadata.labels),
            "metadata.annotations" => metadata.map(|metadata| &metadata.annotations),
            path => return downward::field(path, facts),
        };
        let lines = all.into_iter().flatten().map(|(key, value)| format!("{key}={value:?}"));
        return Ok(lines.collect::<Vec<_>>().join("\n"));
    }
    match &item.resource_field_ref {
        // Which container is meant it says itself.
        Some(resource) => downward::resource(resource, &Default::default(), facts),
        None => Ok(String::new()),
    }
}

/// The user that all containers are said to run as.
fn common_user(spec: &PodSpec) -> Option<u32> {
    let of_pod = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let users = spec
        .init_containers
        .iter()
        .chain(&spec.containers)
        .map(|container| container.security_context.as_ref().and_then(|context| context.run_as_user).or(of_pod));
    let mut users = users.collect::<Vec<_>>();
    users.dedup();
    match users[..] {
        [Some(user)] => u32::try_from(user).ok(),
        _ => None,
    }
}

#[cfg(test)]
#[path = "files_tests.rs"]
mod tests;
