//! Reviews: resources that can only be created, and that store nothing.

use api::status::{self, StatusError};
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;

use super::negotiate::Encoding;
use super::path::ResourcePath;
use super::{Call, answer, body, envelope};

/// The version of both API groups.
const VERSION: &str = "v1";

/// A kind of review.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Review {
    SelfSubject,
    Token,
    SelfSubjectAccess,
    SelfSubjectRules,
    SubjectAccess,
    LocalSubjectAccess,
}

impl Review {
    const ALL: [Review; 6] = [
        Review::SelfSubject,
        Review::Token,
        Review::SelfSubjectAccess,
        Review::SelfSubjectRules,
        Review::SubjectAccess,
        Review::LocalSubjectAccess,
    ];

    /// The reviews of an API group.
    pub fn of_group(group: &str) -> impl Iterator<Item = Review> {
        Self::ALL.into_iter().filter(move |review| review.group() == group)
    }

    pub fn find(path: &ResourcePath) -> Option<Review> {
        let found = Self::of_group(&path.group).find(|review| review.resource() == path.resource)?;
        (path.version == VERSION && path.name.is_empty() && found.is_namespaced() != path.namespace.is_empty())
            .then_some(found)
    }

    fn group(self) -> &'static str {
        match self {
            Review::SelfSubject | Review::Token => "authentication.k8s.io",
            _ => "authorization.k8s.io",
        }
    }

    pub fn kind(self) -> &'static str {
        match self {
            Review::SelfSubject => "SelfSubjectReview",
            Review::Token => "TokenReview",
            Review::SelfSubjectAccess => "SelfSubjectAccessReview",
            Review::SelfSubjectRules => "SelfSubjectRulesReview",
            Review::SubjectAccess => "SubjectAccessReview",
            Review::LocalSubjectAccess => "LocalSubjectAccessReview",
        }
    }

    pub fn resource(self) -> String {
        format!("{}s", self.kind().to_lowercase())
    }

    pub fn is_namespaced(self) -> bool {
        self == Review::LocalSubjectAccess
    }

    pub async fn serve(self, call: Call, namespace: &str) -> Result<Response, StatusError> {
        let Call { face, ctx, headers, body: sent, .. } = call;
        let content_type = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
        let encoding = body::encoding(content_type)?;
        let sent = body::read_up_to(body::MAX_QUESTION, sent).await?;
        let registry = &face.registry;
        Ok(match self {
            Review::SelfSubject => created(&registry.self_subject_review(&ctx, message(encoding, sent)?)?),
            Review::Token => created(&registry.token_review(&face.authenticator, message(encoding, sent)?).await?),
            Review::SelfSubjectAccess => created(&registry.self_access_review(&ctx, message(encoding, sent)?)?),
            Review::SelfSubjectRules => created(&registry.rules_review(&ctx, message(encoding, sent)?)?),
            Review::SubjectAccess => created(&registry.access_review(message(encoding, sent)?)?),
            Review::LocalSubjectAccess => {
                created(&registry.local_access_review(&ctx, namespace, message(encoding, sent)?)?)
            }
        })
    }
}

/// 201 with a message that has apiVersion and kind.
pub fn created<T: proto::json::Json>(message: &T) -> Response {
    answer::bytes(201, Encoding::Json.media_type(), proto::json::to_vec(message))
}

/// A message that is no stored kind, from a body of any encoding.
pub fn message<T>(encoding: Encoding, sent: Bytes) -> Result<T, StatusError>
where
    T: proto::json::Json + prost::Message + Default,
{
    if encoding == Encoding::Protobuf {
        let unknown = envelope::unwrap(&sent).map_err(status::bad_request)?;
        return T::decode(&unknown.raw[..]).map_err(|error| status::bad_request(error.to_string()));
    }
    from_json(encoding, &sent)
}

/// As [`message`], from JSON or YAML; unknown fields are ignored.
pub fn from_json<T: proto::json::Json + Default>(encoding: Encoding, sent: &Bytes) -> Result<T, StatusError> {
    let json = body::to_json(encoding, sent).map_err(status::bad_request)?;
    match proto::json::decode::<T>(&json) {
        Ok(decoded) => Ok(decoded.value),
        Err(error) => Err(status::bad_request(error.to_string())),
    }
}
