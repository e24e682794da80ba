//! WorkloadPriorityClasses.

use proto::kueue_v1beta2::{WorkloadPriorityClass, WorkloadPriorityClassList};
use serde_json::{Value, json};

use super::KUEUE;
use crate::columns::{NAME, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::time::Instant;

const DESCRIPTION_MAX: usize = 2048;

impl Kind for WorkloadPriorityClass {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "WorkloadPriorityClass",
        resource: "workloadpriorityclasses",
        short_names: &["wpc"],
        columns: &[NAME, column("Value", "integer", "The priority of Jobs of this class.")],
        ..KUEUE
    };
    type List = WorkloadPriorityClassList;

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        if self.value.is_none() {
            errors.push(Error::required(&Path::new("value"), ""));
        }
        if self.description.chars().count() > DESCRIPTION_MAX {
            errors.push(Error::too_long(&Path::new("description"), DESCRIPTION_MAX));
        }
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| old.value != self.value || old.description != self.description)
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let warning = "metadata.name: this class is not a default; it applies only to Jobs that name it";
        Vec::from_iter((old.is_none() && self.name() == "default").then(|| warning.to_owned()))
    }

    fn cells(&self, _now: Instant) -> Vec<Value> {
        vec![name(self.meta()), json!(self.value.unwrap_or_default())]
    }
}
