//! Emits the schema table: what patches and OpenAPI documents need to know of each message.

use crate::json::{FieldRules, field_rules, field_since, is_atomic, message_rules, message_since, messages};
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use std::fmt::Write;

pub fn generate(pool: &DescriptorPool) -> String {
    let mut out = String::from("pub(super) static MESSAGES: &[MessageSchema] = &[\n");
    for message in messages(pool) {
        let (root, wrapper, scalar) = message_rules(&message);
        writeln!(
            out,
            "MessageSchema {{ name: {:?}, root: {root:?}, wrapper: {wrapper}, scalar: {scalar}, shared: Shared::{}, since: {}, doc: {:?}, fields: &[",
            message.full_name(),
            if is_atomic(&message) { "Whole" } else { "Fields" },
            message_since(&message),
            comment(&message, message.path()),
        )
        .expect("write to a String");
        for field in message.fields() {
            let rules = field_rules(&field);
            let value = match field.is_map() {
                true => match field.kind() {
                    Kind::Message(entry) => entry.map_entry_value_field().kind(),
                    kind => kind,
                },
                false => field.kind(),
            };
            let name = match &value {
                Kind::Message(m) => m.full_name().to_owned(),
                _ => String::new(),
            };
            writeln!(
                out,
                "FieldSchema {{ json_name: {:?}, number: {}, since: {}, scalar: {:?}, message_name: {name:?}, repeated: {}, map: {}, inline: {}, \
                 required: {}, always: {}, patch_strategy: {:?}, patch_merge_key: {:?}, shared: Shared::{}, default: {:?}, doc: {:?} }},",
                rules.json,
                field.number(),
                field_since(&field),
                if name.is_empty() { format!("{value:?}").to_lowercase() } else { String::new() },
                field.is_list(),
                field.is_map(),
                rules.inline,
                rules.required,
                rules.always && !rules.pointer,
                rules.patch_strategy,
                rules.patch_merge_key,
                shared(&field, &rules),
                rules.default,
                comment(&message, field.path()),
            )
            .expect("write to a String");
        }
        out.push_str("] },\n");
    }
    out.push_str("];\n");
    out
}

/// How managers share a field: as `shared_by` says, else as a strategic merge patch takes it.
fn shared(field: &FieldDescriptor, rules: &FieldRules) -> String {
    let merges = rules.patch_strategy.split(',').any(|part| part == "merge");
    let by = match rules.shared_by.as_str() {
        "" if field.is_list() && !merges => "atomic",
        "" if field.is_list() && rules.patch_merge_key.is_empty() => "set",
        "" => rules.patch_merge_key.as_str(),
        by => by,
    };
    match (by, field.kind()) {
        ("atomic", _) => "Whole".to_owned(),
        ("set", _) => "Scalars".to_owned(),
        ("", Kind::Message(message)) if field.is_map() || !is_atomic(&message) => "Fields".to_owned(),
        ("", _) => "Whole".to_owned(),
        (keys, _) => format!("Elements(&{:?})", keys.split(',').collect::<Vec<_>>()),
    }
}

/// The comment above a message or field in its .proto file, as one line.
fn comment(message: &MessageDescriptor, path: &[i32]) -> String {
    let file = message.parent_file();
    let info = file.file_descriptor_proto().source_code_info.as_ref();
    info.and_then(|info| info.location.iter().find(|location| location.path == path))
        .map(|location| location.leading_comments().split_whitespace().collect::<Vec<_>>().join(" "))
        .unwrap_or_default()
}
