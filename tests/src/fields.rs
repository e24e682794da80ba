//! Reads fields of API objects and of JSON output.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use client::api::time::parse_rfc3339;
use serde_json::Value;

pub fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// One field of each item of a JSON array.
pub fn each(items: &Value, pointer: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

pub fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

pub fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

pub fn unix(time: &Value) -> i64 {
    parse_rfc3339(time.as_str().unwrap_or_else(|| panic!("{time} is not a time"))).unwrap().timestamp()
}
