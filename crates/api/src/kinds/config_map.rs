//! ConfigMaps.

use proto::core_v1::{ConfigMap, ConfigMapList};
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo, Objects, Right};
use crate::meta::Object;
use crate::time::Instant;
use crate::validate::data;

impl Kind for ConfigMap {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "ConfigMap",
        resource: "configmaps",
        short_names: &["cm"],
        columns: &[NAME, column("Data", "string", "Number of entries in the ConfigMap."), AGE],
        agents: &[Right { subresource: "", verbs: &["get"], objects: Objects::OfNode }],
        ..KindInfo::CORE
    };
    type List = ConfigMapList;

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        if let Some(old) = old.filter(|old| old.immutable == Some(true)) {
            data::frozen("immutable", self.immutable != Some(true), errors);
            data::frozen("data", self.data != old.data, errors);
            data::frozen("binaryData", self.binary_data != old.binary_data, errors);
        }
        data::keys(self.data.keys(), &Path::new("data"), errors);
        data::keys(self.binary_data.keys(), &Path::new("binaryData"), errors);
        for key in self.data.keys().filter(|key| self.binary_data.contains_key(*key)) {
            let detail = "duplicate of key present in binaryData";
            errors.push(Error::invalid(&Path::new("data").key(key), key, detail));
        }
        let texts = self.data.values().map(String::len);
        data::size(texts.chain(self.binary_data.values().map(Vec::len)), &Path::new(""), errors);
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let entries = self.data.len() + self.binary_data.len();
        vec![name(self.meta()), json!(entries.to_string()), age(self.meta(), now)]
    }
}
