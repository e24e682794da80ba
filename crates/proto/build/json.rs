//! Emits the Kubernetes JSON code of each message of the kinds: an `impl Fields` that writes and reads its members,
//! and the `Root`/`RootList` impls of what has apiVersion and kind. The rules come from `raftsman/options.proto`.

use crate::codec::has_entry_points;
use crate::descriptor::{rust_field, rust_path};
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use std::fmt::Write;

const OBJECT_META: &str = "k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta";
const LIST_META: &str = "k8s.io.apimachinery.pkg.apis.meta.v1.ListMeta";

/// The messages whose JSON is generated: everything of Kubernetes' packages but map entries.
pub fn messages(pool: &DescriptorPool) -> Vec<MessageDescriptor> {
    let mut all: Vec<_> =
        pool.all_messages().filter(|m| m.full_name().starts_with("k8s.io.") && !m.is_map_entry()).collect();
    all.sort_by(|a, b| a.full_name().cmp(b.full_name()));
    all
}

/// What options.proto says of a field.
pub struct FieldRules {
    pub inline: bool,
    pub always: bool,
    pub pointer: bool,
    pub required: bool,
    pub json: String,
    pub patch_strategy: String,
    pub patch_merge_key: String,
    pub shared_by: String,
    pub default: String,
}

pub fn field_rules(field: &FieldDescriptor) -> FieldRules {
    let rules = extension(&field.options(), field.parent_pool(), "raftsman.field");
    let flag = |name: &str| rules.as_ref().is_some_and(|r| get_bool(r, name));
    let text = |name: &str| rules.as_ref().map(|r| get_text(r, name)).unwrap_or_default();
    let json = text("json");
    let is_message = matches!(field.kind(), Kind::Message(_)) && !field.is_list() && !field.is_map();
    let said = rules.as_ref().filter(|r| r.has_field_by_name("required")).map(|r| get_bool(r, "required"));
    FieldRules {
        required: said.unwrap_or(flag("always") && !flag("pointer") && !is_message),
        inline: flag("inline"),
        always: flag("always"),
        pointer: flag("pointer"),
        json: if json.is_empty() { field.name().to_owned() } else { json },
        patch_strategy: text("patch_strategy"),
        patch_merge_key: text("patch_merge_key"),
        shared_by: text("shared_by"),
        default: text("default"),
    }
}

/// What options.proto says of a message: (root, wrapper, scalar).
pub fn message_rules(message: &MessageDescriptor) -> (String, bool, bool) {
    match extension(&message.options(), message.parent_pool(), "raftsman.message") {
        Some(r) => (get_text(&r, "root"), get_bool(&r, "wrapper"), get_bool(&r, "scalar")),
        None => Default::default(),
    }
}

/// Whether one manager has all of this message (server-side apply).
pub fn is_atomic(message: &MessageDescriptor) -> bool {
    let rules = extension(&message.options(), message.parent_pool(), "raftsman.message");
    rules.is_some_and(|r| ["atomic", "wrapper", "scalar"].iter().any(|name| get_bool(&r, name)))
}

/// The cluster version that introduced a field.
pub fn field_since(field: &FieldDescriptor) -> u32 {
    since(extension(&field.options(), field.parent_pool(), "raftsman.field"))
}

/// The cluster version that introduced a kind.
pub fn message_since(message: &MessageDescriptor) -> u32 {
    since(extension(&message.options(), message.parent_pool(), "raftsman.message"))
}

fn since(rules: Option<DynamicMessage>) -> u32 {
    rules.and_then(|rules| rules.get_field_by_name("since")?.as_u32()).unwrap_or_default().max(1)
}

fn extension(options: &DynamicMessage, pool: &DescriptorPool, name: &str) -> Option<DynamicMessage> {
    let extension = pool.get_extension_by_name(name)?;
    match options.has_extension(&extension).then(|| options.get_extension(&extension))?.into_owned() {
        Value::Message(message) => Some(message),
        _ => None,
    }
}

fn get_bool(message: &DynamicMessage, name: &str) -> bool {
    message.get_field_by_name(name).and_then(|v| v.as_bool()).unwrap_or(false)
}

fn get_text(message: &DynamicMessage, name: &str) -> String {
    message.get_field_by_name(name).and_then(|v| v.as_str().map(str::to_owned)).unwrap_or_default()
}

pub fn generate(pool: &DescriptorPool) -> String {
    let mut out = String::new();
    for message in messages(pool) {
        let (root, wrapper, scalar) = message_rules(&message);
        if scalar {
            continue;
        }
        if wrapper {
            writeln!(out, "wrapper!({});", rust_path(message.full_name())).expect("write to a String");
            continue;
        }
        fields_impl(&mut out, &message, &root);
        root_impl(&mut out, &message, &root);
    }
    out
}

fn fields_impl(out: &mut String, message: &MessageDescriptor, root: &str) {
    let path = rust_path(message.full_name());
    let mut encode = String::new();
    let mut decode = String::new();
    let mut inlined = String::new();
    let mut check = String::new();
    for field in message.fields() {
        let rules = field_rules(&field);
        let rust = rust_field(field.name());
        if holds_scalars(&field, &mut Vec::new()) {
            let name = if rules.inline { "" } else { &rules.json };
            let method = if wrapped(&field) { "optional" } else { "field" };
            writeln!(check, "check.{method}({name:?}, &mut self.{rust});").expect("write");
        }
        if rules.inline {
            writeln!(encode, "if let Some(inner) = &self.{rust} {{ inner.encode_fields(object); }}").expect("write");
            writeln!(
                inlined,
                "if let Some(known) = inline(&mut self.{rust}, key, map, at)? {{ return Ok(Some(known)); }}"
            )
            .expect("write");
            continue;
        }
        let json = &rules.json;
        writeln!(encode, "{}", encode_field(&field, &rules, &rust)).expect("write");
        let assign = if wrapped(&field) { "Some(value)" } else { "value" };
        writeln!(
            decode,
            "{json:?} => {{ if let Some(value) = member(map, at, {json:?})? {{ self.{rust} = {assign}; }} Ok(Some({json:?})) }}"
        )
        .expect("write");
    }
    let root = match root.rsplit_once('/') {
        Some((version, kind)) => format!("Some(({version:?}, {kind:?}))"),
        None => "None".into(),
    };
    let entry_point = if has_entry_points(message) { "decode_document!();" } else { "" };
    writeln!(
        out,
        "impl Fields for {path} {{ const ROOT: Option<(&'static str, &'static str)> = {root}; {entry_point}\n\
         fn encode_fields(&self, object: &mut Object<'_>) {{\n{encode}let _ = object; }}\n\
         fn check_fields(&mut self, check: &mut Check) {{\n{check}let _ = check; }}\n\
         fn decode_field<'de, A: MapAccess<'de>>(&mut self, key: &str, map: &mut A, at: &mut Cursor) -> Result<Option<&'static str>, A::Error> {{\n\
         match key {{\n{decode}_ => {{ {inlined} let _ = (map, at); Ok(None) }} }} }} }}"
    )
    .expect("write to a String");
}

/// Whether a message with a hand-written JSON form (a quantity, a time ...) can occur in this field.
fn holds_scalars(field: &FieldDescriptor, seen: &mut Vec<MessageDescriptor>) -> bool {
    let Kind::Message(message) = field.kind() else { return false };
    if seen.contains(&message) {
        return false;
    }
    seen.push(message.clone());
    let (_, _, scalar) = message_rules(&message);
    scalar || message.fields().any(|inner| holds_scalars(&inner, seen))
}

/// Whether prost holds the field in an Option.
fn wrapped(field: &FieldDescriptor) -> bool {
    !field.is_map()
        && !field.is_list()
        && (matches!(field.kind(), Kind::Message(_)) || field.field_descriptor_proto().proto3_optional())
}

fn encode_field(field: &FieldDescriptor, rules: &FieldRules, rust: &str) -> String {
    let (json, always) = (&rules.json, rules.always);
    let put = format!("object.put({json:?}, &self.{rust})");
    if field.is_map() || field.is_list() {
        let empty = if json == "items" {
            "object.raw(\"items\", \"[]\")".into()
        } else {
            format!("object.raw({json:?}, \"null\")")
        };
        return match always {
            true => format!("if self.{rust}.is_empty() {{ {empty}; }} else {{ {put}; }}"),
            false => format!("if !self.{rust}.is_empty() {{ {put}; }}"),
        };
    }
    if let Kind::Message(message) = field.kind() {
        let some = if rules.pointer || always { "!value.is_no_value()" } else { "!value.is_unset()" };
        let none = match (always, rules.pointer) {
            (false, _) => String::new(),
            (true, true) => format!("else {{ object.raw({json:?}, \"null\"); }}"),
            (true, false) => {
                format!("else {{ object.put({json:?}, &<{}>::default()); }}", rust_path(message.full_name()))
            }
        };
        return format!(
            "if let Some(value) = self.{rust}.as_ref().filter(|value| {some}) {{ object.put({json:?}, value); }} {none}"
        );
    }
    if wrapped(field) {
        let none = if always { format!("else {{ object.raw({json:?}, \"null\"); }}") } else { String::new() };
        return format!("if let Some(value) = &self.{rust} {{ object.put({json:?}, value); }} {none}");
    }
    if always {
        return format!("{put};");
    }
    match field.kind() {
        Kind::Bool => format!("if self.{rust} {{ {put}; }}"),
        Kind::Int32 | Kind::Int64 => format!("if self.{rust} != 0 {{ {put}; }}"),
        _ => format!("if !self.{rust}.is_empty() {{ {put}; }}"),
    }
}

fn root_impl(out: &mut String, message: &MessageDescriptor, root: &str) {
    let Some((group_version, kind)) = root.rsplit_once('/') else { return };
    let (group, version) = group_version.rsplit_once('/').unwrap_or(("", group_version));
    let path = rust_path(message.full_name());
    let metadata = message.get_field_by_name("metadata").and_then(|f| match f.kind() {
        Kind::Message(m) => Some(m.full_name().to_owned()),
        _ => None,
    });
    match metadata.as_deref() {
        Some(OBJECT_META) => writeln!(out, "root!({path}, {group:?}, {version:?}, {kind:?});"),
        Some(LIST_META) => {
            // A Status has list metadata, too.
            let Some(items) = message.get_field_by_name("items") else { return };
            let Kind::Message(item) = items.kind() else { return };
            writeln!(out, "root_list!({path}, {});", rust_path(item.full_name()))
        }
        _ => Ok(()),
    }
    .expect("write to a String");
}
