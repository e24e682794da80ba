//! What a configuration must be to be applied: each of its fields is known, and each element of a list can be told from the others.

use std::collections::HashSet;

use proto::schema::Shared;
use serde_json::Value;

use super::place::Place;
use super::set::shown;

impl Place {
    /// # Errors
    /// The first problem, as Kubernetes words it: `.spec.x: field not declared in schema`.
    pub fn check(self, value: &Value) -> Result<(), String> {
        match value {
            Value::Object(fields) => fields.iter().try_for_each(|(name, value)| self.check_field(name, value)),
            Value::Array(elements) => self.check_list(elements),
            _ => Ok(()),
        }
    }

    /// Removes the fields that the schema does not declare.
    pub fn prune(self, value: &mut Value) {
        let Some(message) = self.message() else { return };
        match value {
            Value::Object(fields) => fields.retain(|name, value| {
                let (place, declared) = self.field(name);
                place.prune(value);
                declared || (!message.root.is_empty() && matches!(name.as_str(), "apiVersion" | "kind"))
            }),
            Value::Array(elements) => elements.iter_mut().for_each(|element| self.element().prune(element)),
            _ => {}
        }
    }

    fn check_field(self, name: &str, value: &Value) -> Result<(), String> {
        let Some(message) = self.message() else { return Ok(()) };
        let typed = !message.root.is_empty() && matches!(name, "apiVersion" | "kind");
        match self.field(name) {
            (place, true) => place.check(value).map_err(|problem| format!(".{name}{problem}")),
            (_, false) if typed => Ok(()),
            (_, false) => Err(format!(".{name}: field not declared in schema")),
        }
    }

    fn check_list(self, elements: &[Value]) -> Result<(), String> {
        let mut seen = HashSet::new();
        for (index, element) in elements.iter().enumerate() {
            let step = match self.shared() {
                Shared::Elements(_) => self.step(element).map_err(|problem| format!(": element {index}: {problem}"))?,
                Shared::Scalars => format!("v:{element}"),
                Shared::Whole | Shared::Fields => format!("i:{index}"),
            };
            let place = shown(&step);
            self.element().check(element).map_err(|problem| format!("{place}{problem}"))?;
            if !seen.insert(step) {
                return Err(format!(": duplicate entries for key {place}"));
            }
        }
        Ok(())
    }
}
