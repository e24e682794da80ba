//! The schema of each message, with its comments as descriptions.

use std::collections::BTreeMap;

use proto::schema::{FieldSchema, MessageSchema, Shared};
use serde_json::{Map, Value, json};

/// `k8s.io.api.batch.v1.Job` is `io.k8s.api.batch.v1.Job` in OpenAPI.
fn schema_name(message: &str) -> String {
    match message.strip_prefix("k8s.io.") {
        Some(rest) => format!("io.k8s.{rest}"),
        None => message.to_string(),
    }
}

pub fn reference(message: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{}", schema_name(message))})
}

/// Adds the schema of `message` and of all messages that it reaches.
pub fn collect(message: &'static MessageSchema, gvk: Option<&Value>, schemas: &mut BTreeMap<String, Value>) {
    let name = schema_name(message.name);
    if schemas.contains_key(&name) {
        return;
    }
    schemas.insert(name.clone(), Value::Null);
    let mut schema = json!({"description": message.doc});
    if message.scalar {
        describe_scalar(message.name, &mut schema);
    } else {
        let mut properties = Map::new();
        let mut required = Vec::new();
        if !message.root.is_empty() {
            let text = |description: &str| json!({"type": "string", "description": description});
            properties.insert(
                "apiVersion".to_string(),
                text("The API group and version of this object's schema, such as batch/v1."),
            );
            properties.insert("kind".to_string(), text("The kind of this object, such as Job."));
        }
        add_properties(message, &mut properties, &mut required, schemas);
        schema["type"] = json!("object");
        schema["properties"] = Value::Object(properties);
        if !required.is_empty() {
            schema["required"] = json!(required);
        }
    }
    if message.shared == Shared::Whole && schema.get("properties").is_some() {
        schema["x-kubernetes-map-type"] = json!("atomic");
    }
    if let Some(gvk) = gvk {
        schema["x-kubernetes-group-version-kind"] = json!([gvk]);
    }
    schemas.insert(name, schema);
}

fn add_properties(
    message: &'static MessageSchema,
    properties: &mut Map<String, Value>,
    required: &mut Vec<&'static str>,
    schemas: &mut BTreeMap<String, Value>,
) {
    for field in message.fields {
        let inner = proto::schema::message(field.message_name);
        if field.inline {
            if let Some(inner) = inner {
                add_properties(inner, properties, required, schemas);
            }
            continue;
        }
        if let Some(inner) = inner {
            collect(inner, None, schemas);
        }
        if field.required {
            required.push(field.json_name);
        }
        properties.insert(field.json_name.to_string(), property(field, inner));
    }
}

fn property(field: &FieldSchema, inner: Option<&'static MessageSchema>) -> Value {
    let one = match inner {
        Some(inner) if inner.wrapper => json!({"type": "array", "items": {"type": "string"}}),
        Some(inner) => reference(inner.name),
        None => scalar(field.scalar),
    };
    let mut value = match (field.map, field.repeated) {
        (true, _) => json!({"type": "object", "additionalProperties": one}),
        (_, true) => json!({"type": "array", "items": one}),
        // Beside a `$ref` nothing else counts, so it goes into an `allOf`.
        _ if one.get("$ref").is_some() => json!({"allOf": [one], "default": {}}),
        _ => one,
    };
    value["description"] = json!(field.doc);
    if !field.default.is_empty() {
        value["default"] = json!(field.default);
    }
    match field.shared {
        Shared::Whole if field.repeated => value["x-kubernetes-list-type"] = json!("atomic"),
        Shared::Whole if field.map => value["x-kubernetes-map-type"] = json!("atomic"),
        Shared::Scalars => value["x-kubernetes-list-type"] = json!("set"),
        Shared::Elements(keys) => {
            value["x-kubernetes-list-type"] = json!("map");
            value["x-kubernetes-list-map-keys"] = json!(keys);
        }
        Shared::Whole | Shared::Fields => {}
    }
    if !field.patch_strategy.is_empty() {
        value["x-kubernetes-patch-strategy"] = json!(field.patch_strategy);
    }
    if !field.patch_merge_key.is_empty() {
        value["x-kubernetes-patch-merge-key"] = json!(field.patch_merge_key);
    }
    value
}

fn scalar(name: &str) -> Value {
    match name {
        "bool" => json!({"type": "boolean"}),
        "int32" | "int64" => json!({"type": "integer", "format": name}),
        "bytes" => json!({"type": "string", "format": "byte"}),
        _ => json!({"type": "string"}),
    }
}

/// Messages whose JSON is no object of fields.
fn describe_scalar(name: &str, schema: &mut Value) {
    match name.rsplit('.').next().unwrap_or_default() {
        "Time" | "MicroTime" => {
            schema["type"] = json!("string");
            schema["format"] = json!("date-time");
        }
        "IntOrString" => {
            schema["format"] = json!("int-or-string");
            schema["oneOf"] = json!([{"type": "integer"}, {"type": "string"}]);
        }
        "Quantity" => schema["oneOf"] = json!([{"type": "string"}, {"type": "number"}]),
        _ => schema["type"] = json!("object"),
    }
}
