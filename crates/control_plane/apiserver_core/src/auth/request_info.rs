//! What a request's method and URL say about it, for both frontends. It is known before authentication.

use http::Uri;

use crate::auth::Attributes;

/// A request in Kubernetes' terms. All but the verb is empty for a non-resource URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestInfo {
    pub verb: String,
    pub group: String,
    pub version: String,
    pub resource: String,
    pub subresource: String,
    /// Empty for an RPC, which has it in its body.
    pub namespace: String,
    pub name: String,
}

impl RequestInfo {
    pub fn is_read(&self) -> bool {
        matches!(self.verb.as_str(), "get" | "list" | "watch")
    }

    /// Whether the response is a stream of changes that the client ends.
    pub fn is_watch(&self) -> bool {
        self.verb == "watch" || self.subresource == "peers"
    }
}

impl From<&Attributes<'_>> for RequestInfo {
    fn from(attributes: &Attributes<'_>) -> RequestInfo {
        match attributes {
            Attributes::Path { verb, .. } => RequestInfo { verb: (*verb).to_owned(), ..RequestInfo::default() },
            Attributes::Resource(deed) => RequestInfo {
                verb: deed.verb.to_owned(),
                group: deed.group.to_owned(),
                version: "v1".to_owned(),
                resource: deed.resource.to_owned(),
                subresource: deed.subresource.to_owned(),
                namespace: deed.namespace.unwrap_or_default().to_owned(),
                name: deed.name.unwrap_or_default().to_owned(),
            },
        }
    }
}

/// The router goes by the path, so the content type must not decide this.
pub fn is_rpc(uri: &Uri) -> bool {
    uri.path().starts_with("/raftsman.") || uri.path().starts_with("/grpc.")
}
