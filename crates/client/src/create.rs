//! `Create` with a dry run and with the server's warnings.

use percent_encoding::percent_decode;
use tonic::metadata::MetadataMap;

use crate::client::{Client, encode};
use crate::error::Error;
use crate::resource::Resource;

/// The fields that the create requests of all kinds share.
#[derive(Clone, PartialEq, prost::Message)]
struct CreateRequest<K: prost::Message + Default + std::fmt::Debug> {
    #[prost(message, optional, tag = "1")]
    object: Option<K>,
    #[prost(string, repeated, tag = "2")]
    dry_run: Vec<String>,
}

impl Client {
    /// Like [`Client::create`], and also returns the server's warnings. A dry run checks everything and stores nothing.
    pub async fn create_with_warnings<K: Resource>(&self, object: K, dry_run: bool) -> Result<(K, Vec<String>), Error> {
        let request =
            CreateRequest { object: Some(object), dry_run: dry_run.then(|| "All".to_owned()).into_iter().collect() };
        let retry = if dry_run { Error::is_servers_fault } else { Error::is_unsent };
        let mut created = K::default();
        let metadata = self.call_while(K::path("Create"), encode(request), &mut created, retry).await?;
        Ok((created, warnings(&metadata)))
    }
}

impl Error {
    /// Whether the write that failed with this error can have taken effect anyway.
    pub fn may_have_been_stored(&self) -> bool {
        match self {
            Error::Api { status } => status.code >= 500,
            _ => self.is_unreachable() && !self.is_unsent(),
        }
    }
}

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
