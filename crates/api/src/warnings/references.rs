//! The objects that a Pod spec names and cannot do without.

use std::collections::BTreeSet;

use proto::core_v1::{
    ConfigMap, Container, KeyToPath, LocalObjectReference, PersistentVolumeClaim, PodSpec, Secret, Service,
    ServiceAccount, VolumeSource,
};

use crate::field::Path;
use crate::kind::{Kind, KindInfo};

/// Distinct objects of one spec that are looked up.
const REFERENCES_MAX: usize = 64;

const WAITS: &str = "Pods wait until it is created";

/// All uses of one object in the Pod's namespace.
pub(super) struct Reference<'a> {
    /// The first field that names it.
    pub field: String,
    pub info: &'static KindInfo,
    pub name: &'a str,
    /// What follows from its absence.
    pub consequence: &'static str,
    /// The keys that it must have.
    pub keys: BTreeSet<&'a str>,
    /// All of its keys become variables.
    pub is_environment: bool,
}

#[derive(Default)]
struct References<'a>(Vec<Reference<'a>>);

/// `at` is the spec. Optional references are left out.
pub(super) fn references<'a>(spec: &'a PodSpec, at: &Path<'_>) -> Vec<Reference<'a>> {
    let mut found = References::default();
    // Every namespace has this account, or gets it again.
    if spec.service_account_name != "default" {
        let consequence = "no Pod is created until it exists";
        found.add::<ServiceAccount>(&at.child("serviceAccountName"), &spec.service_account_name, consequence);
    }
    for (i, volume) in spec.volumes.iter().enumerate() {
        if let Some(source) = &volume.volume_source {
            found.volume(source, &at.child("volumes").index(i));
        }
    }
    for (name, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for (i, container) in containers.iter().enumerate() {
            found.environment(container, &at.child(name).index(i));
        }
    }
    for (i, secret) in spec.image_pull_secrets.iter().enumerate() {
        let consequence = "images are pulled without it until you run `kubectl create secret docker-registry`";
        found.add::<Secret>(&at.child("imagePullSecrets").index(i), &secret.name, consequence);
    }
    let consequence = "the Pods have no DNS names until a headless Service of that name selects them";
    found.add::<Service>(&at.child("subdomain"), &spec.subdomain, consequence);
    found.0
}

impl<'a> References<'a> {
    fn add<K: Kind>(&mut self, at: &Path<'_>, name: &'a str, consequence: &'static str) -> Option<&mut Reference<'a>> {
        if let Some(known) = self.0.iter().position(|known| known.name == name && known.info.kind == K::INFO.kind) {
            return self.0.get_mut(known);
        }
        if name.is_empty() || self.0.len() == REFERENCES_MAX {
            return None;
        }
        let (field, keys) = (at.to_string(), BTreeSet::new());
        self.0.push(Reference { field, info: K::INFO, name, consequence, keys, is_environment: false });
        self.0.last_mut()
    }

    /// A ConfigMap or Secret.
    fn data<K: Kind>(
        &mut self,
        at: &Path<'_>,
        name: &'a str,
        optional: Option<bool>,
        keys: impl IntoIterator<Item = &'a str>,
    ) -> Option<&mut Reference<'a>> {
        let reference = self.add::<K>(at, Some(name).filter(|_| optional != Some(true))?, WAITS)?;
        reference.keys.extend(keys);
        Some(reference)
    }

    fn volume(&mut self, source: &'a VolumeSource, at: &Path<'_>) {
        if let Some(claim) = &source.persistent_volume_claim {
            self.add::<PersistentVolumeClaim>(at, &claim.claim_name, WAITS);
        }
        if let Some(map) = &source.config_map {
            self.data::<ConfigMap>(at, name(&map.local_object_reference), map.optional, keys(&map.items));
        }
        if let Some(secret) = &source.secret {
            self.data::<Secret>(at, &secret.secret_name, secret.optional, keys(&secret.items));
        }
        for projection in source.projected.iter().flat_map(|projected| &projected.sources) {
            if let Some(map) = &projection.config_map {
                self.data::<ConfigMap>(at, name(&map.local_object_reference), map.optional, keys(&map.items));
            }
            if let Some(secret) = &projection.secret {
                self.data::<Secret>(at, name(&secret.local_object_reference), secret.optional, keys(&secret.items));
            }
        }
    }

    fn environment(&mut self, container: &'a Container, at: &Path<'_>) {
        let (env_from, env) = (at.child("envFrom"), at.child("env"));
        for (i, source) in container.env_from.iter().enumerate() {
            let at = &env_from.index(i);
            if let Some(map) = &source.config_map_ref
                && let Some(reference) = self.data::<ConfigMap>(at, name(&map.local_object_reference), map.optional, [])
            {
                reference.is_environment = true;
            }
            if let Some(secret) = &source.secret_ref {
                self.data::<Secret>(at, name(&secret.local_object_reference), secret.optional, []);
            }
        }
        for (i, variable) in container.env.iter().enumerate() {
            let Some(source) = &variable.value_from else { continue };
            let at = &env.index(i);
            if let Some(map) = &source.config_map_key_ref {
                self.data::<ConfigMap>(at, name(&map.local_object_reference), map.optional, [map.key.as_str()]);
            }
            if let Some(secret) = &source.secret_key_ref {
                self.data::<Secret>(at, name(&secret.local_object_reference), secret.optional, [secret.key.as_str()]);
            }
        }
    }
}

fn name(reference: &Option<LocalObjectReference>) -> &str {
    reference.as_ref().map_or("", |reference| &reference.name)
}

fn keys(items: &[KeyToPath]) -> impl Iterator<Item = &str> {
    items.iter().map(|item| item.key.as_str())
}
