//! Objects that `kubectl apply` has managed by itself until now: what it applied the last time stands in an annotation. Who goes
//! over to `kubectl apply --server-side` meets no conflict with that, and the annotation stays true for who goes back.

use proto::json::Document;
use serde_json::Value;

use super::place::Place;
use super::set::Set;

/// The name by which `kubectl apply --server-side` goes.
pub const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// A longer one is left out; all annotations together may have so many bytes.
const LONGEST: usize = 256 << 10;

/// The fields that still are as they were applied.
pub fn fields(place: Place, live: &Value, api_version: &str) -> Set {
    let text = live["metadata"]["annotations"][ANNOTATION].as_str().unwrap_or_default();
    let Ok(Document(applied)) = serde_json::from_str(text) else { return Set::default() };
    if applied["apiVersion"] != api_version {
        return Set::default();
    }
    let difference = place.compare(&applied, live);
    place.fields(&applied).without(&difference.changed).without(&difference.removed)
}

/// Writes down what is applied now, where the annotation is kept already.
pub fn keep(object: &mut Value, config: &Value) {
    let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    let Some(annotations) = annotations.filter(|annotations| annotations.contains_key(ANNOTATION)) else { return };
    let mut config = config.clone();
    if let Some(own) = config.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        own.remove(ANNOTATION);
    }
    let text = format!("{config}\n");
    let others: usize = annotations.iter().map(|(name, value)| name.len() + value.as_str().map_or(0, str::len)).sum();
    match text.len() + others > LONGEST {
        true => annotations.remove(ANNOTATION),
        false => annotations.insert(ANNOTATION.to_string(), text.into()),
    };
}
