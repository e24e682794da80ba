//! Keeps the fields that an update omits because its client may not know them.
//!
//! A client that is built from the Kubernetes schema reads a Job without `spec.dependsOn`. If it then replaced the Job as it
//! sent it, the Job would start at once.
//!
//! | Update | An omitted Raftsman field | To remove it |
//! |---|---|---|
//! | PUT; a merge or JSON patch that replaces its parent | is kept, with a warning | set it to `null` |
//! | gRPC | is kept if it is newer than the client's schema, and else removed, with a warning | state the schema version |
//!
//! Strategic merge patches and server-side apply remove only what the client has named.

use std::collections::{HashMap, HashSet};

use api::status::{self, StatusError};
use parking_lot::Mutex;
use proto::json::Document;
use proto::schema::{self, FieldSchema, MessageSchema};
use serde_json::Value;

use super::managed;
use super::object::{AnyObject, Object};
use super::resource::{Part, Resource};

/// The lowest number of the fields that Raftsman adds to Kubernetes' messages.
const FIRST_EXTENSION: u32 = 1000;
/// The schema version of a gRPC client that states none: the last one whose clients could not.
const UNSTATED_VERSION: u32 = 2;
/// No update can remove these, whatever it sends.
const SERVER_OWNED: [&str; 7] =
    ["gang", "jobDeadline", "avoidedNodes", "resolvedPriorityClass", "ephemeralContainers", "createdBy", "changes"];
/// The paths that one warning names.
const NAMED_MAX: usize = 8;

/// What a request tells about the fields that its client knows.
pub enum Evidence {
    /// The body of a PUT or a merge patch. `Null` for Kubernetes protobuf.
    Document(Value),
    JsonPatch(Value),
    /// A gRPC call, with the schema version that it states.
    Schema(Option<u32>),
    /// Every omission is intended.
    Complete,
}

/// The handling of one write's omitted fields.
pub struct Omissions {
    evidence: Evidence,
    /// Of the latest attempt.
    warnings: Mutex<Vec<String>>,
}

impl Omissions {
    pub fn new(evidence: Evidence) -> Omissions {
        Omissions { evidence, warnings: Mutex::default() }
    }

    pub fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }

    /// Returns `new` with the fields of `old` that the client may not know.
    pub fn restore(
        &self,
        resource: &Resource,
        part: Part,
        old: &AnyObject,
        new: AnyObject,
    ) -> Result<AnyObject, StatusError> {
        let body = match &self.evidence {
            _ if !matches!(part, Part::Main | Part::Status) => return Ok(new),
            Evidence::Complete | Evidence::Schema(Some(proto::CLUSTER_VERSION..)) => return Ok(new),
            Evidence::Document(body) => body,
            _ => &Value::Null,
        };
        let Some(message) = managed::message(resource.info) else { return Ok(new) };
        let before = managed::writable(resource.info, part, &old.json());
        let Document(mut after) = serde_json::from_slice(&new.json()).map_err(status::internal_error)?;
        let mut walk = Walk { evidence: &self.evidence, kept: Vec::new(), removed: Vec::new() };
        walk.message(message, &before, &mut after, body, "");
        *self.warnings.lock() = walk.warnings();
        if walk.kept.is_empty() {
            return Ok(new);
        }
        Ok(resource.decode_json(after.to_string().as_bytes()).map_err(status::internal_error)?.object)
    }
}

/// The paths of Raftsman's fields that `original` has and its `copy` lacks.
pub fn dropped(original: &dyn Object, copy: &dyn Object) -> Vec<String> {
    let Some(message) = managed::message(original.kind()) else { return Vec::new() };
    let [before, mut after] = [original, copy].map(|it| managed::writable(it.kind(), Part::Main, &it.json()));
    let mut walk = Walk { evidence: &Evidence::Document(Value::Null), kept: Vec::new(), removed: Vec::new() };
    walk.message(message, &before, &mut after, &Value::Null, "");
    walk.kept
}

struct Walk<'a> {
    evidence: &'a Evidence,
    kept: Vec<String>,
    removed: Vec<String>,
}

impl Walk<'_> {
    /// `body` is the same place in the request. `path` is empty or ends with a dot.
    fn message(&mut self, message: &MessageSchema, old: &Value, new: &mut Value, body: &Value, path: &str) {
        if !new.is_object() {
            return;
        }
        for field in message.fields {
            let name = field.json_name;
            let inner = || schema::message(field.message_name).filter(|inner| !field.map && !inner.scalar);
            if field.inline {
                if let Some(inner) = inner().filter(|inner| !has_other_source(inner, old, new)) {
                    self.message(inner, old, new, body, path);
                }
            } else if old[name].is_null() || old[name] == new[name] {
                continue;
            } else if new[name].is_null() {
                // Causes belong to the message beside them, which the client may have changed.
                if is_extension(field) && name != "causes" && self.keeps(field, body, format!("{path}{name}")) {
                    new[name] = old[name].clone();
                }
            } else if let Some(inner) = inner().filter(|_| self.may_lack_parts_of(field)) {
                match (&old[name], &mut new[name]) {
                    (Value::Array(old), Value::Array(new)) => {
                        for (at, old) in counterparts(field, old, new) {
                            self.message(inner, old, &mut new[at], &body[name][at], &format!("{path}{name}[{at}]."));
                        }
                    }
                    (old, new) => self.message(inner, old, new, &body[name], &format!("{path}{name}.")),
                }
            }
        }
    }

    /// A REST client that sends a Raftsman field handles it as plain JSON. A gRPC client may have an older definition of it.
    fn may_lack_parts_of(&self, field: &FieldSchema) -> bool {
        field.number < FIRST_EXTENSION || !is_extension(field) || matches!(self.evidence, Evidence::Schema(_))
    }

    /// Decides about an extension that the new object lacks, and notes what to warn of.
    fn keeps(&mut self, field: &FieldSchema, body: &Value, path: String) -> bool {
        let is_known = match self.evidence {
            Evidence::Document(_) => body.get(field.json_name).is_some(),
            Evidence::JsonPatch(patch) => is_named_by(patch, &path),
            Evidence::Schema(version) => field.since <= version.unwrap_or(UNSTATED_VERSION),
            Evidence::Complete => true,
        };
        if !is_known {
            self.kept.push(path);
        } else if matches!(self.evidence, Evidence::Schema(None)) {
            self.removed.push(path);
        }
        !is_known
    }

    fn warnings(&self) -> Vec<String> {
        let header = format!("send the metadata `{}: {}`", proto::SCHEMA_HEADER, proto::CLUSTER_VERSION);
        let how = match self.evidence {
            Evidence::Schema(_) => &header,
            Evidence::JsonPatch(_) => "use a `remove` operation",
            _ => "set it to null in JSON or YAML",
        };
        let kept = listed(&self.kept)
            .map(|paths| format!("{paths}: omitted by this update, but kept; to remove a Raftsman field, {how}"));
        let removed = listed(&self.removed)
            .map(|paths| format!("{paths}: omitted by this update, and so removed; to suppress this warning, {how}"));
        kept.into_iter().chain(removed).collect()
    }
}

/// Fields with a version gate count too, because clients of the Kubernetes version that is served may lack them.
fn is_extension(field: &FieldSchema) -> bool {
    (field.number >= FIRST_EXTENSION || field.since > 1) && !SERVER_OWNED.contains(&field.json_name)
}

/// A volume has one source, so a new one replaces the old one.
fn has_other_source(message: &MessageSchema, old: &Value, new: &Value) -> bool {
    let is_added = |field: &FieldSchema| old[field.json_name].is_null() && !new[field.json_name].is_null();
    message.name.ends_with("VolumeSource") && message.fields.iter().any(is_added)
}

/// Pairs positions in a new list with the old elements that they stand for.
fn counterparts<'a>(field: &FieldSchema, old: &'a [Value], new: &[Value]) -> Vec<(usize, &'a Value)> {
    fn name(element: &Value) -> Option<&str> {
        element["name"].as_str().filter(|name| !name.is_empty()).or_else(|| element["cronJob"].as_str())
    }
    let old_names: HashMap<&str, &Value> = old.iter().filter_map(|it| Some((name(it)?, it))).collect();
    let new_names: HashSet<&str> = new.iter().filter_map(name).collect();
    let counterpart = |(at, element): (usize, &Value)| {
        let in_place = old.get(at).filter(|old| match name(old) {
            // A container or volume that was renamed.
            Some(name) => field.patch_merge_key == "name" && !new_names.contains(name),
            None => name(element).is_none(),
        });
        Some((at, name(element).and_then(|name| old_names.get(name).copied()).or(in_place)?))
    };
    new.iter().enumerate().filter_map(counterpart).collect()
}

/// Whether an operation of a JSON patch addresses the field at `path`, or something in it.
fn is_named_by(patch: &Value, path: &str) -> bool {
    let is_name = |step: &&str| !step.chars().all(|letter| letter.is_ascii_digit());
    let steps: Vec<&str> = path.split(['.', '[', ']']).filter(is_name).collect();
    let pointers = patch.as_array().into_iter().flatten().flat_map(|it| [&it["path"], &it["from"]]);
    let mut pointers = pointers.filter_map(Value::as_str);
    pointers.any(|pointer| pointer.split('/').filter(is_name).take(steps.len()).eq(steps.iter().copied()))
}

/// The first paths, for a message. `None` if there are none.
pub fn listed(paths: &[String]) -> Option<String> {
    match paths.len() {
        0 => None,
        1..=NAMED_MAX => Some(paths.join(", ")),
        all => Some(format!("{} and {} more", paths[..NAMED_MAX].join(", "), all - NAMED_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The JobSpec that results, and the warnings.
    fn updated(evidence: &Evidence, old: &Value, mut new: Value) -> (Value, String) {
        let mut walk = Walk { evidence, kept: Vec::new(), removed: Vec::new() };
        let body = if let Evidence::Document(body) = evidence { body } else { &Value::Null };
        walk.message(schema::message("k8s.io.api.batch.v1.JobSpec").unwrap(), old, &mut new, body, "");
        (new, walk.warnings().join("\n"))
    }

    /// Each extension below a message: an object that has it, and the same object without it.
    fn samples(message: &MessageSchema) -> Vec<(Value, Value)> {
        let of_field = |field: &FieldSchema| {
            let wrap = |value: Value| match (field.inline, field.repeated) {
                (true, _) => value,
                (_, true) => json!({field.json_name: [value]}),
                _ => json!({field.json_name: value}),
            };
            match schema::message(field.message_name) {
                _ if SERVER_OWNED.contains(&field.json_name) || field.json_name == "causes" => Vec::new(),
                _ if field.number >= 1000 => vec![(wrap(json!(1)), json!({}))],
                inner => inner.into_iter().flat_map(samples).map(|(old, new)| (wrap(old), wrap(new))).collect(),
            }
        };
        message.fields.iter().flat_map(of_field).collect()
    }

    #[test]
    fn causes_do_not_outlive_their_message() {
        let pod = schema::message("k8s.io.api.core.v1.Pod").unwrap();
        let old = json!({"status": {"message": "a", "causes": [{"type": "Preemption"}]}});
        let mut new = json!({"status": {"message": "b"}});
        let mut walk = Walk { evidence: &Evidence::Document(Value::Null), kept: vec![], removed: vec![] };
        walk.message(pod, &old, &mut new, &Value::Null, "");
        assert_eq!(new, json!({"status": {"message": "b"}}));
    }

    #[test]
    fn every_extension_of_every_kind_is_kept() {
        let mut count = 0;
        for message in api::kind::ALL.iter().filter_map(|info| managed::message(info)) {
            for (old, mut new) in samples(message) {
                let mut walk = Walk { evidence: &Evidence::Document(Value::Null), kept: vec![], removed: vec![] };
                walk.message(message, &old, &mut new, &Value::Null, "");
                assert_eq!((new, walk.kept.len()), (old, 1));
                count += 1;
            }
        }
        assert!(count > 50, "{count}");
    }

    #[test]
    fn a_volume_keeps_its_source_when_it_is_moved_or_renamed_but_not_beside_another() {
        let spec = |volumes: Value| json!({"template": {"spec": {"volumes": volumes}}});
        let (old, other) = (spec(json!([{"name": "a", "files": {}}])), json!([{"name": "a", "emptyDir": {}}]));
        for (sent, expected) in [
            (json!([{"name": "b"}, {"name": "a"}]), json!([{"name": "b"}, {"name": "a", "files": {}}])),
            (json!([{"name": "b"}]), json!([{"name": "b", "files": {}}])),
            (other.clone(), other),
            (json!([]), json!([])),
        ] {
            assert_eq!(updated(&Evidence::Document(Value::Null), &old, spec(sent)).0, spec(expected));
        }
    }

    #[test]
    fn a_client_that_names_a_field_removes_it_without_a_warning() {
        let old = json!({"dependsOn": [{"name": "a"}]});
        let patch = |path: &str| Evidence::JsonPatch(json!([{"path": path}]));
        for evidence in
            [Evidence::Document(json!({"dependsOn": null})), patch("/dependsOn/0"), Evidence::Schema(Some(1))]
        {
            assert_eq!(updated(&evidence, &old, json!({})), (json!({}), String::new()));
        }
        assert_eq!(updated(&patch(""), &old, json!({})).0, old);
    }

    #[test]
    fn an_older_grpc_client_removes_only_the_fields_of_its_release() {
        let old = json!({"keepFailedPods": 1, "dependsOn": [{"name": "a"}, {"cronJob": "b", "files": false}]});
        let (new, warnings) = updated(&Evidence::Schema(None), &old, json!({"dependsOn": [{"cronJob": "b"}]}));
        assert_eq!(new, json!({"dependsOn": [{"cronJob": "b", "files": false}]}));
        assert!(warnings.starts_with("dependsOn[0].files: omitted by this update, but kept"), "{warnings}");
        assert!(warnings.contains("\nkeepFailedPods: omitted by this update, and so removed"), "{warnings}");
    }
}
