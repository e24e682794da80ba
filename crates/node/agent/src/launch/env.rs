//! A container's variables, from literals, ConfigMaps, Secrets and the Pod itself.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use proto::core_v1::{ConfigMap, Container, EnvVarSource, Secret};

use super::downward::{self, Facts};
use super::env_file;
use super::expand::{TEXT_BYTES_MAX, expand};

/// What a Pod's containers take variables from. ConfigMaps and Secrets are by name; `None`: there is none.
#[derive(Default)]
pub struct Sources {
    pub config_maps: BTreeMap<String, Option<Arc<ConfigMap>>>,
    pub secrets: BTreeMap<String, Option<Arc<Secret>>>,
    /// Files of the Pod's volumes, by volume and path; `None`: there is none.
    pub files: BTreeMap<(String, String), Option<String>>,
    /// The container's row of `envUpload`.
    pub parameters: api::parameters::Row,
    /// The API server's host and port.
    pub server: Option<(String, String)>,
    /// The variables that describe Services.
    pub services: Vec<(String, String)>,
    /// The Pod's address, if it has its own network namespace.
    pub pod_ip: Option<Ipv4Addr>,
}

/// Which of them a container names.
#[derive(Debug, Default, PartialEq)]
pub struct Wanted {
    pub config_maps: Vec<String>,
    pub secrets: Vec<String>,
}

/// The names of the ConfigMaps and Secrets to be read before [`variables`].
pub fn wanted(container: &Container) -> Wanted {
    let mut wanted = Wanted::default();
    let name = |reference: &Option<proto::core_v1::LocalObjectReference>| {
        reference.as_ref().map(|reference| reference.name.clone()).unwrap_or_default()
    };
    for source in &container.env_from {
        wanted.config_maps.extend(source.config_map_ref.iter().map(|from| name(&from.local_object_reference)));
        wanted.secrets.extend(source.secret_ref.iter().map(|from| name(&from.local_object_reference)));
    }
    for source in container.env.iter().filter_map(|variable| variable.value_from.as_ref()) {
        wanted.config_maps.extend(source.config_map_key_ref.iter().map(|from| name(&from.local_object_reference)));
        wanted.secrets.extend(source.secret_key_ref.iter().map(|from| name(&from.local_object_reference)));
    }
    wanted
}

/// The variables that the Pod defines. Errors are the message of `CreateContainerConfigError`.
pub fn variables(container: &Container, sources: &Sources, facts: &Facts) -> Result<Variables, Diagnosis> {
    let mut variables = Variables::default();
    for (name, value) in &sources.services {
        variables.set(name, value.clone())?;
    }
    if let Some(threads) = api::job_changes::defaults::threads_before_env_from(facts.pod, container) {
        variables.set(api::job_changes::defaults::THREADS, threads.to_string())?;
    }
    if facts.pod.spec.as_ref().is_some_and(|spec| spec.stall_deadline_seconds.is_some()) {
        let (name, value) = api::stall::UNBUFFERED;
        variables.set(name, value.to_owned())?;
    }
    if container.command == python_launcher::COMMAND {
        variables.set(python_launcher::SCRIPT_VARIABLE, python_launcher::script().to_owned())?;
    }
    let of_rank = api::rendezvous::variables(facts.pod, container);
    for (name, value) in &of_rank {
        variables.set(name, value.clone())?;
    }
    for source in &container.env_from {
        if let Some(from) = &source.config_map_ref {
            let name = reference(from.local_object_reference.as_ref());
            if let Some(map) = found(CONFIG_MAP, name, sources.config_maps.get(name), from.optional)? {
                for (key, value) in &map.data {
                    variables.set(&format!("{}{key}", source.prefix), value.clone())?;
                }
            }
        }
        if let Some(from) = &source.secret_ref {
            let name = reference(from.local_object_reference.as_ref());
            if let Some(secret) = found(SECRET, name, sources.secrets.get(name), from.optional)? {
                for (key, value) in &secret.data {
                    variables.set(&format!("{}{key}", source.prefix), String::from_utf8_lossy(value).into_owned())?;
                }
            }
        }
    }
    for (name, value) in &sources.parameters {
        variables.set(name, value.clone())?;
    }
    for variable in &container.env {
        let value = match &variable.value_from {
            None => {
                let expanded = expand(&variable.value, |name| variables.get(name));
                Some(expanded.ok_or_else(|| too_long(&variable.name))?)
            }
            Some(source) => from_source(source, container, sources, facts)?,
        };
        if let Some(value) = value {
            variables.set(&variable.name, value)?;
        }
    }
    align_synonyms(&mut variables, &of_rank)?;
    Ok(variables)
}

/// A user who sets one name of a pair means both: `torchrun` would override `MASTER_PORT` with our `PET_MASTER_PORT`.
fn align_synonyms(variables: &mut Variables, defaults: &[(&str, String)]) -> Result<(), String> {
    if defaults.is_empty() {
        return Ok(());
    }
    for [first, second] in api::rendezvous::SYNONYMS {
        let default = defaults.iter().find(|(name, _)| *name == first).map(|(_, value)| value.as_str());
        let own = |name: &str| variables.get(name).filter(|value| Some(*value) != default).map(str::to_owned);
        match (own(first), own(second)) {
            (Some(value), None) => variables.set(second, value)?,
            (None, Some(value)) => variables.set(first, value)?,
            _ => {}
        }
    }
    Ok(())
}

/// `None`: the source is optional and not there.
fn from_source(
    source: &EnvVarSource,
    container: &Container,
    sources: &Sources,
    facts: &Facts,
) -> Result<Option<String>, Diagnosis> {
    if let Some(field) = &source.field_ref {
        return match (field.field_path.as_str(), sources.pod_ip) {
            ("status.podIP" | "status.podIPs", Some(own)) => Ok(Some(own.to_string())),
            (path, _) => Ok(Some(downward::field(path, facts)?)),
        };
    }
    if let Some(resource) = &source.resource_field_ref {
        return Ok(Some(downward::resource(resource, container, facts)?));
    }
    let missing_key = |key: &str, kind: &str, name: &str| {
        let message = format!("couldn't find key {key} in {kind} {}/{name}", facts.namespace());
        Diagnosis::new(message, api::cause::missing_key(name, key))
    };
    if let Some(from) = &source.config_map_key_ref {
        let name = reference(from.local_object_reference.as_ref());
        let map = found(CONFIG_MAP, name, sources.config_maps.get(name), from.optional)?;
        let value = map.as_ref().and_then(|map| map.data.get(&from.key).cloned());
        return keyed(value, map.is_some(), from.optional, || missing_key(&from.key, "ConfigMap", name));
    }
    if let Some(from) = &source.secret_key_ref {
        let name = reference(from.local_object_reference.as_ref());
        let secret = found(SECRET, name, sources.secrets.get(name), from.optional)?;
        let bytes = secret.as_ref().and_then(|secret| secret.data.get(&from.key));
        let value = bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        return keyed(value, secret.is_some(), from.optional, || missing_key(&from.key, "Secret", name));
    }
    if let Some(from) = &source.file_key_ref {
        let text = sources.files.get(&(from.volume_name.clone(), from.path.clone())).and_then(Option::as_deref);
        let value = text.map_or(Ok(None), |text| env_file::value(text, &from.key))?;
        return keyed(value, true, from.optional, || {
            format!(
                "environment variable key {:?} not found in file {:?} of volume {:?}",
                from.key, from.path, from.volume_name
            )
            .into()
        });
    }
    Err("the environment variable's valueFrom has no source".into())
}

pub fn reference(reference: Option<&proto::core_v1::LocalObjectReference>) -> &str {
    reference.map_or("", |reference| &reference.name)
}

/// How a missing object is reported.
pub const CONFIG_MAP: (&str, CauseType) = ("configmap", CauseType::ConfigMapMissing);
pub const SECRET: (&str, CauseType) = ("secret", CauseType::SecretMissing);

/// The object, or the error where it has to be there.
pub fn found<T>(
    (kind, cause): (&str, CauseType),
    name: &str,
    source: Option<&Option<Arc<T>>>,
    optional: Option<bool>,
) -> Result<Option<Arc<T>>, Diagnosis> {
    match source.cloned().flatten() {
        Some(object) => Ok(Some(object)),
        None if optional == Some(true) => Ok(None),
        None => Err(Diagnosis::new(format!("{kind} {name:?} not found"), cause.named(name))),
    }
}

fn keyed(
    value: Option<String>,
    object_exists: bool,
    optional: Option<bool>,
    message: impl Fn() -> Diagnosis,
) -> Result<Option<String>, Diagnosis> {
    match value {
        None if object_exists && optional != Some(true) => Err(message()),
        value => Ok(value),
    }
}

/// The kernel starts no program with longer arguments and variables together, as long as its stack may have 8 MiB.
pub const BYTES_MAX: usize = 2 << 20;

/// Variables in the order of their definition, each name once: a later definition replaces an earlier one where that stands.
#[derive(Debug, Default)]
pub struct Variables {
    list: Vec<(String, String)>,
    indexes: HashMap<String, usize>,
    /// Of all names and values.
    pub bytes: usize,
}

impl Variables {
    /// Errors say what is too long for any program.
    pub fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        // The program gets it as `NAME=value`.
        if name.len() + 1 + value.len() > TEXT_BYTES_MAX {
            return Err(too_long(name));
        }
        self.bytes += value.len();
        match self.indexes.get(name) {
            Some(index) => {
                let before = std::mem::replace(&mut self.list[*index].1, value);
                self.bytes -= before.len();
            }
            None => {
                self.bytes += name.len() + 2;
                self.indexes.insert(name.to_owned(), self.list.len());
                self.list.push((name.to_owned(), value));
            }
        }
        if self.bytes > BYTES_MAX {
            return Err("the environment variables exceed 2 MiB in total".to_owned());
        }
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.indexes.get(name).map(|index| self.list[*index].1.as_str())
    }

    pub fn into_list(self) -> Vec<(String, String)> {
        self.list
    }
}

fn too_long(name: &str) -> String {
    format!("environment variable {name:.100} is longer than 128 KiB")
}

#[cfg(test)]
#[path = "env_tests.rs"]
mod tests;
