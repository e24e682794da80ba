//! StorageClasses.

use std::collections::{BTreeMap, BTreeSet};

use proto::core_v1::TopologySelectorTerm;
use proto::storage_v1::{StorageClass, StorageClassList};
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column};
use crate::field::{Error, Errors, Omitted, Path};
use crate::kind::{DeleteResponse, Kind, KindInfo};
use crate::meta::Object;
use crate::names;
use crate::time::Instant;
use crate::validate::{complain, immutable};
use crate::volumes::{self, DELETE, IMMEDIATE, Obstacle, PATH_PARAMETER, Provisioner, RETAIN, WAIT_FOR_FIRST_CONSUMER};

const PARAMETERS_MAX: usize = 512;
const PARAMETER_BYTES_MAX: usize = 256 << 10;

impl Kind for StorageClass {
    const INFO: &'static KindInfo = &KindInfo {
        group: "storage.k8s.io",
        kind: "StorageClass",
        resource: "storageclasses",
        short_names: &["sc"],
        namespaced: false,
        columns: &[
            NAME,
            column("Provisioner", "string", "The backend of the class."),
            column("ReclaimPolicy", "string", "What happens to a provisioned volume when its claim is deleted."),
            column("VolumeBindingMode", "string", "When claims of the class are bound."),
            column("AllowVolumeExpansion", "string", "Whether the request of a bound claim may be raised."),
            AGE,
        ],
        delete_response: DeleteResponse::Stored,
        ..KindInfo::CORE
    };
    type List = StorageClassList;

    fn set_defaults(&mut self) {
        self.reclaim_policy.get_or_insert_with(|| DELETE.to_owned());
        self.volume_binding_mode.get_or_insert_with(|| IMMEDIATE.to_owned());
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let (provisioner, policy_at, mode_at) =
            (Path::new("provisioner"), Path::new("reclaimPolicy"), Path::new("volumeBindingMode"));
        match self.provisioner.to_lowercase().as_str() {
            "" => errors.push(Error::required(&provisioner, "")),
            name => complain(names::label_key(name), name, &provisioner, errors),
        }
        validate_parameters(self, errors);
        if let Some(policy) = self.reclaim_policy.as_deref().filter(|policy| !["", DELETE, RETAIN].contains(policy)) {
            errors.push(Error::not_supported(&policy_at, policy, &[DELETE, RETAIN]));
        }
        let modes = [IMMEDIATE, WAIT_FOR_FIRST_CONSUMER];
        if let Some(mode) = self.volume_binding_mode.as_deref().filter(|mode| !modes.contains(mode)) {
            errors.push(Error::not_supported(&mode_at, mode, &modes));
        }
        validate_topologies(&self.allowed_topologies, errors);
        if let Some(old) = old {
            immutable(&self.parameters, &old.parameters, &Path::new("parameters"), |_| Omitted, errors);
            immutable(&self.provisioner, &old.provisioner, &provisioner, Clone::clone, errors);
            immutable(&self.reclaim_policy, &old.reclaim_policy, &policy_at, Clone::clone, errors);
            immutable(&self.volume_binding_mode, &old.volume_binding_mode, &mode_at, Clone::clone, errors);
        }
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        match Provisioner::of(self) {
            _ if old.is_some() => Vec::new(),
            Ok(provisioner) if provisioner.is_local() && self.volume_binding_mode.as_deref() == Some(IMMEDIATE) => {
                vec![format!(
                    "volumeBindingMode: with {IMMEDIATE}, a local volume may be put on a node where its Pods cannot run; use \
                     {WAIT_FOR_FIRST_CONSUMER}"
                )]
            }
            Ok(_) | Err(Obstacle::StaticOnly(_)) => Vec::new(),
            Err(obstacle) => vec![obstacle.to_string()],
        }
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let suffix = if volumes::is_default(self) { " (default)" } else { "" };
        vec![
            json!(format!("{}{suffix}", self.name())),
            json!(self.provisioner),
            json!(self.reclaim_policy.as_deref().unwrap_or(DELETE)),
            json!(self.volume_binding_mode.as_deref().unwrap_or(IMMEDIATE)),
            json!(self.allow_volume_expansion.unwrap_or_default()),
            age(self.meta(), now),
        ]
    }
}

fn validate_parameters(class: &StorageClass, errors: &mut Errors) {
    let (parameters, at) = (&class.parameters, Path::new("parameters"));
    if parameters.len() > PARAMETERS_MAX {
        return errors.push(Error::too_long(&at, PARAMETERS_MAX));
    }
    if parameters.contains_key("") {
        errors.push(Error::invalid(&at, "", "field can not be empty."));
    }
    if parameters.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > PARAMETER_BYTES_MAX {
        errors.push(Error::too_long(&at, PARAMETER_BYTES_MAX));
    }
    let Ok(provisioner) = Provisioner::of(class) else { return };
    // A misspelled `path` would put the volumes on another disk than intended.
    for key in parameters.keys().filter(|key| *key != PATH_PARAMETER) {
        errors.push(Error::not_supported(&at, key, &[PATH_PARAMETER]));
    }
    let at = at.key(PATH_PARAMETER);
    match parameters.get(PATH_PARAMETER) {
        Some(path) => errors.extend(volumes::check_root(path).err().map(|rule| Error::invalid(&at, path, rule))),
        None if provisioner.is_local() => {}
        None => errors.push(Error::required(&at, "the directory that all nodes have mounted")),
    }
}

fn validate_topologies(terms: &[TopologySelectorTerm], errors: &mut Errors) {
    let list = Path::new("allowedTopologies");
    // Kubernetes reports a term without requirements as a duplicate.
    let mut seen_terms = BTreeSet::from([BTreeMap::new()]);
    for (i, term) in terms.iter().enumerate() {
        let term_at = list.index(i);
        let expressions = term_at.child("matchLabelExpressions");
        let mut by_key = BTreeMap::new();
        for (j, requirement) in term.match_label_expressions.iter().enumerate() {
            let at = expressions.index(j);
            let (key_at, values_at) = (at.child("key"), at.child("values"));
            if requirement.values.is_empty() {
                errors.push(Error::required(&values_at, ""));
            }
            let mut values = BTreeSet::new();
            for (k, value) in requirement.values.iter().enumerate() {
                if !values.insert(value) {
                    errors.push(Error::duplicate(&values_at.index(k), value));
                }
            }
            complain(names::label_key(&requirement.key), &requirement.key, &key_at, errors);
            if by_key.insert(&requirement.key, values).is_some() {
                errors.push(Error::duplicate(&key_at, &requirement.key));
            }
        }
        if !seen_terms.insert(by_key) {
            errors.push(Error::duplicate(&expressions, ""));
        }
    }
}
