//! OpenAPI v2. It holds the schemas of version 3 and no paths.
//!
//! kubectl reads it as gnostic's `openapi.v2.Document` in protobuf. It asks for it where version 3 says nothing of a kind, as for
//! the `List` that `kubectl get -o yaml` prints, for `explain --output=plaintext-openapiv2`, and before 1.27 for all that it
//! validates. Everybody else gets JSON.

use std::collections::BTreeMap;

use api::kind::KindInfo;
use prost::Message;
use serde_json::{Map, Value, json};

use super::{discovery, document, document_name};

pub const V2_CONTENT_TYPE: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

#[derive(Clone, PartialEq, Message)]
struct Document {
    #[prost(string, tag = "1")]
    swagger: String,
    #[prost(message, optional, tag = "2")]
    info: Option<Info>,
    #[prost(message, optional, tag = "9")]
    definitions: Option<Schemas>,
}

#[derive(Clone, PartialEq, Message)]
struct Info {
    #[prost(string, tag = "1")]
    title: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Schemas {
    #[prost(message, repeated, tag = "1")]
    named: Vec<NamedSchema>,
}

#[derive(Clone, PartialEq, Message)]
struct NamedSchema {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Schema>,
}

#[derive(Clone, PartialEq, Message)]
struct Schema {
    #[prost(string, tag = "1")]
    reference: String,
    #[prost(string, tag = "2")]
    format: String,
    #[prost(string, tag = "4")]
    description: String,
    #[prost(string, repeated, tag = "19")]
    required: Vec<String>,
    /// Of a map's values.
    #[prost(message, optional, tag = "21")]
    additional_properties: Option<One>,
    #[prost(message, optional, tag = "22")]
    r#type: Option<Texts>,
    /// Of a list's elements.
    #[prost(message, optional, tag = "23")]
    items: Option<One>,
    #[prost(message, optional, tag = "25")]
    properties: Option<Schemas>,
    #[prost(message, repeated, tag = "31")]
    extensions: Vec<NamedAny>,
}

#[derive(Clone, PartialEq, Message)]
struct One {
    #[prost(message, optional, boxed, tag = "1")]
    schema: Option<Box<Schema>>,
}

#[derive(Clone, PartialEq, Message)]
struct Texts {
    #[prost(string, repeated, tag = "1")]
    value: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct NamedAny {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Yaml>,
}

#[derive(Clone, PartialEq, Message)]
struct Yaml {
    #[prost(string, tag = "2")]
    text: String,
}

/// The schemas of all kinds, as version 3 has them.
fn schemas(kinds: &[&'static KindInfo]) -> BTreeMap<String, Value> {
    let mut schemas = BTreeMap::new();
    for (group, version) in discovery::groups(kinds) {
        let mut document = document(kinds, &document_name(&group, &version)).unwrap_or_default();
        if let Value::Object(found) = document["components"]["schemas"].take() {
            schemas.extend(found);
        }
    }
    schemas
}

/// `/openapi/v2` as JSON.
pub fn v2_json(kinds: &[&'static KindInfo]) -> Value {
    let definitions: Map<String, Value> =
        schemas(kinds).into_iter().map(|(name, schema)| (name, in_version_2(schema))).collect();
    let info = json!({"title": "Kubernetes", "version": "unversioned"});
    json!({"swagger": "2.0", "info": info, "paths": {}, "definitions": definitions})
}

/// A schema in the words of version 2, where a reference stands by itself and nothing has two types.
fn in_version_2(schema: Value) -> Value {
    match schema {
        Value::Object(fields) => {
            let mut fields: Map<String, Value> =
                fields.into_iter().map(|(name, value)| (name, in_version_2(value))).collect();
            if let Some(all) = fields.remove("allOf") {
                fields.remove("default");
                fields.insert("$ref".to_string(), all[0]["$ref"].clone());
            }
            if fields.remove("oneOf").is_some() {
                fields.insert("type".to_string(), json!("string"));
            }
            Value::Object(fields)
        }
        Value::Array(items) => items.into_iter().map(in_version_2).collect(),
        Value::String(text) => text.replace("#/components/schemas/", "#/definitions/").into(),
        other => other,
    }
}

/// `/openapi/v2` as kubectl reads it.
pub fn v2(kinds: &[&'static KindInfo]) -> Vec<u8> {
    let info = Info { title: "Kubernetes".to_owned(), version: "unversioned".to_owned() };
    let definitions = Some(named(schemas(kinds).iter()));
    Document { swagger: "2.0".to_owned(), info: Some(info), definitions }.encode_to_vec()
}

fn named<'a>(schemas: impl Iterator<Item = (&'a String, &'a Value)>) -> Schemas {
    let named = |(name, value): (&String, &Value)| NamedSchema { name: name.clone(), value: Some(schema(value)) };
    Schemas { named: schemas.map(named).collect() }
}

/// A schema of version 3 as one of version 2.
fn schema(value: &Value) -> Schema {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let one = |name: &str| value.get(name).map(|inner| One { schema: Some(Box::new(schema(inner))) });
    let properties = value.get("properties").and_then(Value::as_object);
    let reference = value.get("$ref").unwrap_or(&value["allOf"][0]["$ref"]);
    let kind = match &value["type"] {
        // Only maps are told to be objects: readers take all that are for one.
        Value::String(name) if name == "object" && value.get("additionalProperties").is_none() => None,
        Value::String(name) => Some(name.as_str()),
        // What may be a number, too, is written as text.
        _ => value.get("oneOf").map(|_| "string"),
    };
    let extensions = value.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-"));
    Schema {
        reference: text(reference).replace("#/components/schemas/", "#/definitions/"),
        format: text(&value["format"]),
        description: text(&value["description"]),
        required: value["required"].as_array().into_iter().flatten().map(text).collect(),
        additional_properties: one("additionalProperties"),
        r#type: kind.map(|name| Texts { value: vec![name.to_string()] }),
        items: one("items"),
        properties: properties.map(|properties| named(Map::iter(properties))),
        extensions: extensions
            .map(|(name, value)| NamedAny { name: name.clone(), value: Some(Yaml { text: value.to_string() }) })
            .collect(),
    }
}
