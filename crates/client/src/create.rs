//! `Create` with a dry run and with the server's warnings.

use crate::client::{Client, encode};
use crate::error::Error;
use crate::resource::Resource;
use crate::warnings::warnings;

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
        let retry = if dry_run { Error::is_servers_fault } else { Error::is_unprocessed };
        let mut created = K::default();
        let metadata = self.call_while(K::path("Create"), encode(request), &mut created, retry).await?;
        Ok((created, warnings(&metadata)))
    }
}

impl Error {
    /// Whether the write that failed with this error can have taken effect anyway.
    pub fn may_have_been_stored(&self) -> bool {
        match self {
            Error::Api { status } => status.code >= 500 && !self.is_no_quorum(),
            _ => self.is_unreachable() && !self.is_unsent(),
        }
    }
}
