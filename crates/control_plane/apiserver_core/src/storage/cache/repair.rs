//! Stored objects with values that the API now rejects.
//!
//! Release 0.1 stored whatever gRPC sent, such as the quantity `9000GB`, and one such object breaks every typed client that
//! lists its kind. So objects are repaired as they are read from the store. The store keeps the original until the next write.

use crate::model::object::Object;

/// Lists what was removed or replaced, one value per line.
const ANNOTATION: &str = "raftsman.io/invalid-values";
/// Bytes of that annotation.
const ANNOTATION_MAX: usize = 16 << 10;

/// Repairs `object` and records the original values in an annotation. Returns whether anything changed.
pub fn repair(object: &mut dyn Object) -> bool {
    let repaired = object.repair();
    if !repaired.invalid.is_empty() {
        let lines = repaired.invalid.iter().map(|found| format!("{}: {}", found.path, api::field::quote(&found.value)));
        let text = lines.collect::<Vec<_>>().join("\n");
        let text = api::meta::cut(&text, ANNOTATION_MAX).to_owned();
        let (kind, key) = (object.kind().kind, api::meta::key(object.metadata()));
        tracing::warn!(kind, key, values = text, "ignoring invalid values in an object");
        object.metadata_mut().annotations.insert(ANNOTATION.to_owned(), text);
    }
    repaired.changed
}
