//! What an applied configuration makes of an object.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::place::{Place, is_empty};

impl Place {
    /// `live` with all that `config` says.
    pub fn merge(self, live: &Value, config: &Value) -> Value {
        match (live, config) {
            _ if self.is_whole() || is_empty(live) => config.clone(),
            (_, Value::Null) => live.clone(),
            (Value::Object(fields), Value::Object(changes)) => {
                let mut merged = fields.clone();
                for (name, change) in changes {
                    let before = fields.get(name).unwrap_or(&Value::Null);
                    merged.insert(name.clone(), self.field(name).0.merge(before, change));
                }
                Value::Object(merged)
            }
            (Value::Array(elements), Value::Array(changes)) => Value::Array(self.merge_list(elements, changes)),
            _ => config.clone(),
        }
    }

    /// The elements that `changes` names come in its order. Each other one stays before the first of them that it stood before.
    fn merge_list(self, live: &[Value], changes: &[Value]) -> Vec<Value> {
        let stepped = |elements: &'_ [Value]| -> Vec<String> {
            elements.iter().map(|element| self.step(element).unwrap_or_default()).collect()
        };
        let (old, new) = (stepped(live), stepped(changes));
        let known: HashMap<&String, &Value> = old.iter().zip(live).collect();
        let named: HashSet<&String> = new.iter().collect();
        let mut shared = new.iter().filter(|step| known.contains_key(step)).peekable();
        let mut others = old.iter().zip(live).peekable();
        let mut merged = Vec::with_capacity(live.len() + changes.len());
        for (step, change) in new.iter().zip(changes) {
            let next = shared.peek().copied();
            while let Some((step, other)) = others.next_if(|(step, _)| Some(*step) != next) {
                merged.extend((!named.contains(step)).then(|| other.clone()));
            }
            if next == Some(step) {
                shared.next();
                others.next();
            }
            let before = known.get(step).copied().unwrap_or(&Value::Null);
            merged.push(self.element().merge(before, change));
        }
        merged.extend(others.filter(|(step, _)| !named.contains(step)).map(|(_, other)| other.clone()));
        merged
    }
}
