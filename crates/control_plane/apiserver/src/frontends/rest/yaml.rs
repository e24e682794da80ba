//! YAML responses.

use bytes::Bytes;
use proto::json::Document;

/// YAML of a JSON document.
pub fn from_json(json: &[u8]) -> Result<Bytes, serde_json::Error> {
    let Document(value) = serde_json::from_slice(json)?;
    Ok(manifest::write(&value, manifest::Strings::Blocks).into())
}
