//! The server's warnings in the metadata of a response.

use percent_encoding::percent_decode;
use tonic::metadata::MetadataMap;

/// Each `warning` entry is one warning, percent-encoded like `grpc-message`.
pub(crate) fn warnings(metadata: &MetadataMap) -> Vec<String> {
    let entries = metadata.get_all("warning").into_iter();
    entries.map(|entry| percent_decode(entry.as_encoded_bytes()).decode_utf8_lossy().into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_decoded_in_order() {
        let mut metadata = MetadataMap::new();
        assert!(warnings(&metadata).is_empty());
        metadata.append("warning", "caf%C3%A9, 100%25".parse().unwrap());
        metadata.append("warning", "second".parse().unwrap());
        assert_eq!(warnings(&metadata), ["café, 100%", "second"]);
    }
}
