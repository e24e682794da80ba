//! PriorityClasses. What they do to Pods is in [`crate::priority`].

use proto::scheduling_v1::{PriorityClass, PriorityClassList};
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::priority::{NEVER, PREEMPT_LOWER_PRIORITY, SYSTEM_CLASSES, SYSTEM_PREFIX};
use crate::time::Instant;
use crate::validate::{immutable, one_of};

/// Higher values are reserved for the system classes.
const VALUE_MAX: i32 = 1_000_000_000;

impl Kind for PriorityClass {
    const INFO: &'static KindInfo = &KindInfo {
        group: "scheduling.k8s.io",
        kind: "PriorityClass",
        resource: "priorityclasses",
        short_names: &["pc"],
        namespaced: false,
        fields: &["globalDefault"],
        columns: &[
            NAME,
            column("Value", "integer", "The priority of the Pods that use the class."),
            column("Global-Default", "boolean", "Whether Pods that name no class get this one."),
            AGE,
            column("PreemptionPolicy", "string", "Whether the Pods preempt Pods with a lower priority."),
        ],
        ..KindInfo::CORE
    };
    type List = PriorityClassList;

    fn set_defaults(&mut self) {
        self.preemption_policy.get_or_insert_with(|| PREEMPT_LOWER_PRIORITY.to_owned());
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let (value_at, policy_at) = (Path::new("value"), Path::new("preemptionPolicy"));
        if let Some(old) = old {
            if self.value != old.value {
                errors.push(Error::forbidden(&value_at, "may not be changed in an update."));
            }
            immutable(&self.preemption_policy, &old.preemption_policy, &policy_at, Clone::clone, errors);
            if self.global_default && self.name().starts_with(SYSTEM_PREFIX) {
                errors.push(Error::forbidden(
                    &Path::new("globalDefault"),
                    "a system priority class may not be the default",
                ));
            }
            return;
        }
        if let Some(problem) = misuses_system_prefix(self) {
            let detail = format!(
                "priority class names with '{SYSTEM_PREFIX}' prefix are reserved for system use only. error: {problem}"
            );
            errors.push(Error::forbidden(&Path::new("metadata.name"), &detail));
        } else if self.value > VALUE_MAX && !self.name().starts_with(SYSTEM_PREFIX) {
            let detail = format!("maximum allowed value of a user defined priority is {VALUE_MAX}");
            errors.push(Error::forbidden(&value_at, &detail));
        }
        if let Some(policy) = &self.preemption_policy {
            one_of(policy, &[PREEMPT_LOWER_PRIORITY, NEVER], &policy_at, errors);
        }
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none()
    }

    fn field(&self, _name: &str) -> String {
        self.global_default.to_string()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let policy = self.preemption_policy.as_deref().unwrap_or_default();
        vec![name(self.meta()), json!(self.value), json!(self.global_default), age(self.meta(), now), json!(policy)]
    }
}

fn misuses_system_prefix(class: &PriorityClass) -> Option<String> {
    let name = Some(class.name()).filter(|name| name.starts_with(SYSTEM_PREFIX))?;
    match SYSTEM_CLASSES.into_iter().find(|(known, ..)| *known == name) {
        None => Some(format!("{name} is not a known system priority class")),
        Some((_, value, _)) if value != class.value => Some(format!("value of {name} PriorityClass must be {value}")),
        Some(_) => class.global_default.then(|| format!("globalDefault of {name} PriorityClass must be false")),
    }
}
