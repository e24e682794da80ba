//! Fields of a protobuf object that this server does not know. Decoding drops them, so the caller is warned, as over REST.

use api::kind::KindInfo;
use prost::encoding::{self, DecodeContext, WireType};
use proto::schema::{self, MessageSchema};

/// As many as the JSON decoder reports.
const REPORTED_MAX: usize = 100;

/// One warning per unknown field of `message`, which is an object of this kind.
pub(super) fn fields(info: &KindInfo, message: &[u8]) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(schema) = apiserver_core::model::managed::message(info) {
        walk(schema, message, &mut Vec::new(), &mut warnings);
    }
    warnings
}

fn walk(schema: &MessageSchema, mut rest: &[u8], path: &mut Vec<&'static str>, warnings: &mut Vec<String>) {
    while let Some((number, content)) = next_field(&mut rest) {
        let Some(field) = schema.fields.iter().find(|field| field.number == number) else {
            // Go writes zero values, too. Dropping one loses nothing.
            if content.iter().any(|byte| *byte != 0) && warnings.len() < REPORTED_MAX {
                let place = if path.is_empty() { "the object".to_owned() } else { api::field::quote(&path.join(".")) };
                warnings.push(format!("unknown field number {number} in {place}"));
            }
            continue;
        };
        if let Some(inner) = schema::message(field.message_name).filter(|_| !field.map) {
            path.push(field.json_name);
            walk(inner, content, path, warnings);
            path.pop();
        }
    }
}

/// Consumes one field, and returns its number and the bytes of its value.
fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u32, &'a [u8])> {
    let (number, wire_type) = encoding::decode_key(rest).ok()?;
    if wire_type == WireType::LengthDelimited {
        let length = usize::try_from(encoding::decode_varint(rest).ok()?).ok()?;
        return Some((number, rest.split_off(..length)?));
    }
    let start = *rest;
    encoding::skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
    Some((number, &start[..start.len() - rest.len()]))
}

#[cfg(test)]
mod tests {
    use api::kind::Kind;
    use proto::batch_v1::Job;

    use super::*;

    #[test]
    fn unknown_fields_are_named_unless_they_are_zero() {
        let (mut spec, mut job) = (Vec::new(), Vec::new());
        encoding::int32::encode(1, &3, &mut spec);
        encoding::int32::encode(900, &0, &mut spec);
        encoding::string::encode(901, &"x".to_owned(), &mut spec);
        encoding::bytes::encode(2, &spec, &mut job);
        encoding::bool::encode(77, &true, &mut job);
        let expected = ["unknown field number 901 in \"spec\"", "unknown field number 77 in the object"];
        assert_eq!(fields(Job::INFO, &job), expected);
    }
}
