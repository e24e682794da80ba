//! YAML responses. The `manifest` crate reads YAML requests.

use bytes::Bytes;
use proto::json::Document;

/// YAML of a JSON document.
pub fn from_json(json: &[u8]) -> Result<Bytes, String> {
    let Document(value) = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    serde_saphyr::to_string(&value).map(Bytes::from).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_that_look_like_other_types_are_read_back_as_strings() {
        let strings = "1 0644 0o17 0X1f 08 1_000 1e3 .5 y N on Off yes null ~ << .inf 2001-01-01 1:30 - a:";
        let members = strings.split(' ').map(|text| (text.to_owned(), serde_json::json!([text, null, true, 420])));
        let value = serde_json::Value::Object(members.collect());
        let yaml = from_json(value.to_string().as_bytes()).expect("YAML");
        assert_eq!(manifest::read_one(&yaml).expect("YAML again").value, value);
    }
}
