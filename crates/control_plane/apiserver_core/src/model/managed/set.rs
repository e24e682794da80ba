//! Sets of fields, in the form that `metadata.managedFields` has for them.
//!
//! ```text
//! {"f:spec": {"f:containers": {"k:{\"name\":\"a\"}": {".": {}, "f:image": {}}}}}
//! ```
//!
//! In this set are the container `a` and its image. `spec` is not: it is only on the way. The steps of a path are `f:` and a
//! field's name, `k:` and the keys of a list's element, `v:` and a scalar of a list.

use std::collections::BTreeMap;

use proto::json::Document;
use serde_json::{Map, Value};

/// A set of fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set(BTreeMap<String, Node>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Whether the field itself is in the set.
    pub member: bool,
    pub below: Set,
}

impl Set {
    /// From its JSON; `None` where that is no such set.
    pub fn parse(json: &[u8]) -> Option<Set> {
        let Document(value) = serde_json::from_slice(json).ok()?;
        Set::from_value(&value)
    }

    fn from_value(value: &Value) -> Option<Set> {
        let mut set = Set::default();
        for (step, inner) in value.as_object()?.iter().filter(|(step, _)| *step != ".") {
            let member = inner.get(".").is_some() || inner.as_object().is_some_and(Map::is_empty);
            set.add(canonical(step)?, member, Set::from_value(inner)?);
        }
        Some(set)
    }

    pub fn json(&self) -> Value {
        let node = |node: &Node| {
            let mut inner = node.below.json();
            if let Value::Object(fields) = &mut inner
                && node.member
                && !fields.is_empty()
            {
                fields.insert(".".to_string(), Value::Object(Map::new()));
            }
            inner
        };
        Value::Object(self.0.iter().map(|(step, inner)| (step.clone(), node(inner))).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, step: &str) -> Option<&Node> {
        self.0.get(step)
    }

    pub fn nodes(&self) -> impl Iterator<Item = (&String, &Node)> {
        self.0.iter()
    }

    /// Adds what is below `step`, and with `member` the step itself.
    pub fn add(&mut self, step: String, member: bool, below: Set) {
        if !member && below.is_empty() {
            return;
        }
        let node = self.0.entry(step).or_default();
        node.member |= member;
        node.below.extend(below);
    }

    pub fn extend(&mut self, other: Set) {
        for (step, node) in other.0 {
            self.add(step, node.member, node.below);
        }
    }

    /// What is in this set and not in the other one.
    pub fn without(&self, other: &Set) -> Set {
        self.filtered(other, |member, there| member && !there)
    }

    /// What is in both.
    pub fn common(&self, other: &Set) -> Set {
        self.filtered(other, |member, there| member && there)
    }

    fn filtered(&self, other: &Set, keep: fn(bool, bool) -> bool) -> Set {
        static NOTHING: Node = Node { member: false, below: Set(BTreeMap::new()) };
        let mut set = Set::default();
        for (step, node) in &self.0 {
            let there = other.get(step).unwrap_or(&NOTHING);
            set.add(step.clone(), keep(node.member, there.member), node.below.filtered(&there.below, keep));
        }
        set
    }

    /// The members as people read them: `.spec.containers[name="a"].image`. Those of one level come before what is below them.
    pub fn paths(&self) -> Vec<String> {
        let mut paths: Vec<String> =
            self.0.iter().filter(|(_, node)| node.member).map(|(step, _)| shown(step)).collect();
        for (step, node) in &self.0 {
            paths.extend(node.below.paths().iter().map(|path| shown(step) + path));
        }
        paths
    }
}

/// A step, written as we write it, so that equal ones are equal texts.
fn canonical(step: &str) -> Option<String> {
    match step.split_at_checked(2)? {
        ("f:" | "i:", _) => Some(step.to_string()),
        (kind @ ("k:" | "v:"), text) => {
            let Document(value) = serde_json::from_str(text).ok()?;
            Some(format!("{kind}{value}"))
        }
        _ => None,
    }
}

/// A step as people read it: `.image`, `[name="a"]`.
pub fn shown(step: &str) -> String {
    let (kind, text) = step.split_at_checked(2).unwrap_or_default();
    match (kind, serde_json::from_str(text)) {
        ("k:", Ok(Document(Value::Object(keys)))) => {
            let keys: Vec<String> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        ("v:", _) => format!("[={text}]"),
        ("i:", _) => format!("[{text}]"),
        _ => format!(".{text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(json: &str) -> Set {
        Set::parse(json.as_bytes()).unwrap_or_else(|| panic!("{json}"))
    }

    #[test]
    fn there_and_back() {
        let json = r#"{"f:a":{".":{},"f:b":{}},"f:l":{"k:{\"n\":\"x\",\"p\":80}":{".":{},"f:i":{}},"v:\"y\"":{}}}"#;
        assert_eq!(set(json).json().to_string(), json);
        assert_eq!(set(json).paths(), [".a", ".a.b", r#".l[n="x",p=80]"#, r#".l[="y"]"#, r#".l[n="x",p=80].i"#]);
        let spaced = r#"{"f:l":{"k:{\"p\": 80, \"n\": \"x\"}":{}}}"#;
        assert_eq!(set(spaced), set(r#"{"f:l":{"k:{\"n\":\"x\",\"p\":80}":{}}}"#));
        for wrong in ["[]", r#"{"x":{}}"#, r#"{"k:{":{}}"#, r#"{"f:a":1}"#, "{"] {
            assert_eq!(Set::parse(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn a_parent_and_its_child_are_two_members() {
        let (parent, child) = (set(r#"{"f:a":{}}"#), set(r#"{"f:a":{"f:b":{}}}"#));
        assert_eq!(parent.without(&child), parent);
        assert_eq!(child.without(&parent), child);
        assert!(child.common(&parent).is_empty() && child.without(&child).is_empty());
        let mut both = parent;
        both.extend(child);
        assert_eq!(both, set(r#"{"f:a":{".":{},"f:b":{}}}"#));
    }
}
