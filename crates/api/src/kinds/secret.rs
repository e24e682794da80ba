//! Secrets.

use std::collections::BTreeMap;

use proto::core_v1::{Secret, SecretList};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo, Objects, Right};
use crate::meta::Object;
use crate::time::Instant;
use crate::validate::{data, immutable};

impl Kind for Secret {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "Secret",
        resource: "secrets",
        fields: &["type"],
        columns: &[
            NAME,
            column("Type", "string", "Type of the Secret."),
            column("Data", "string", "Number of entries in the Secret."),
            AGE,
        ],
        agents: &[Right { subresource: "", verbs: &["get"], objects: Objects::OfNode }],
        ..KindInfo::CORE
    };
    type List = SecretList;

    /// `stringData` is moved into `data`, and the type is Opaque.
    fn set_defaults(&mut self) {
        for (key, value) in std::mem::take(&mut self.string_data) {
            self.data.insert(key, value.into_bytes());
        }
        crate::defaults::text(&mut self.r#type, "Opaque");
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        if let Some(old) = old {
            immutable(&self.r#type, &old.r#type, &Path::new("type"), String::clone, errors);
        }
        if let Some(old) = old.filter(|old| old.immutable == Some(true)) {
            data::frozen("immutable", self.immutable != Some(true), errors);
            data::frozen("data", self.data != old.data, errors);
        }
        data::keys(self.data.keys(), &Path::new("data"), errors);
        data::size(self.data.values().map(Vec::len), &Path::new("data"), errors);
        of_type(self, errors);
    }

    fn field(&self, _name: &str) -> String {
        self.r#type.clone()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let entries = self.data.len().to_string();
        vec![name(self.meta()), json!(self.r#type), json!(entries), age(self.meta(), now)]
    }
}

/// What a Secret of a well-known type must hold.
fn of_type(secret: &Secret, errors: &mut Errors) {
    let needed: &[&str] = match secret.r#type.as_str() {
        "kubernetes.io/service-account-token" => {
            let (owner, annotations) = ("kubernetes.io/service-account.name", Path::new("metadata.annotations"));
            if secret.annotation(owner).is_none_or(str::is_empty) {
                errors.push(Error::required(&annotations.key(owner), ""));
            }
            &[]
        }
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/basic-auth" if !["username", "password"].iter().any(|key| secret.data.contains_key(*key)) => {
            &["username", "password"]
        }
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        _ => &[],
    };
    let data = Path::new("data");
    for key in needed {
        let at = data.key(key);
        let is_json = |value: &[u8]| serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(value).is_ok();
        match secret.data.get(*key) {
            None => errors.push(Error::required(&at, "")),
            Some(value) if key.starts_with(".docker") && !is_json(value) => {
                errors.push(Error::invalid(&at, "<secret contents redacted>", "must be a JSON object"));
            }
            Some(_) => {}
        }
    }
}
