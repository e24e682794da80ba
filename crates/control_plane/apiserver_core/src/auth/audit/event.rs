//! An `audit.k8s.io/v1` Event at the Metadata level. Every text that a caller chooses is bounded.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::meta::cut;
use api::status::StatusError;
use chrono::{DateTime, SecondsFormat, Utc};
use http::Uri;
use serde::Serialize;

use crate::auth::request_info::RequestInfo;
use crate::model::context::Identity;

/// Bytes of a URI, an error message or an annotation.
pub(super) const TEXT_MAX: usize = 4096;
/// Bytes of a name or a user agent.
pub(super) const NAME_MAX: usize = 256;

/// Query parameters of the API. The value of any other may be a credential, such as `access_token`.
const PARAMETERS: [&str; 32] = [
    "allowWatchBookmarks",
    "command",
    "container",
    "dryRun",
    "fieldManager",
    "fieldSelector",
    "fieldValidation",
    "follow",
    "force",
    "gracePeriodSeconds",
    "includeObject",
    "labelSelector",
    "limit",
    "limitBytes",
    "orphanDependents",
    "ports",
    "pretty",
    "previous",
    "propagationPolicy",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "sinceSeconds",
    "sinceTime",
    "stderr",
    "stdin",
    "stdout",
    "tailLines",
    "timeout",
    "timeoutSeconds",
    "tty",
    "watch",
];

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) enum Stage {
    ResponseStarted,
    ResponseComplete,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event<'a> {
    pub kind: &'static str,
    pub api_version: &'static str,
    pub level: &'static str,
    #[serde(rename = "auditID")]
    pub audit_id: &'a str,
    pub stage: Stage,
    #[serde(rename = "requestURI")]
    pub request_uri: String,
    pub verb: &'a str,
    pub user: User<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impersonated_user: Option<User<'a>>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "<[_]>::is_empty")]
    pub source_ips: &'a [IpAddr],
    #[serde(skip_serializing_if = "str::is_empty")]
    pub user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_ref: Option<ObjectRef<'a>>,
    pub response_status: &'a Outcome,
    pub request_received_timestamp: String,
    pub stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<&'static str, &'a str>,
}

#[derive(Default, Serialize)]
pub(super) struct User<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    username: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    uid: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    groups: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    extra: Option<&'a BTreeMap<String, Vec<String>>>,
}

impl<'a> User<'a> {
    pub fn of(identity: &'a Identity) -> User<'a> {
        let extra = Some(&identity.extra).filter(|extra| !extra.is_empty());
        User { username: &identity.name, uid: &identity.uid, groups: &identity.groups, extra }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ObjectRef<'a> {
    resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    api_group: &'a str,
    api_version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    subresource: &'a str,
}

impl<'a> ObjectRef<'a> {
    /// `None` for a non-resource URL.
    pub fn of(request: &'a RequestInfo) -> Option<ObjectRef<'a>> {
        (!request.resource.is_empty()).then(|| ObjectRef {
            resource: cut(&request.resource, NAME_MAX),
            namespace: cut(&request.namespace, NAME_MAX),
            name: cut(&request.name, NAME_MAX),
            api_group: cut(&request.group, NAME_MAX),
            api_version: cut(&request.version, NAME_MAX),
            subresource: cut(&request.subresource, NAME_MAX),
        })
    }
}

/// The `responseStatus`.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Outcome {
    metadata: Empty,
    #[serde(skip_serializing_if = "str::is_empty")]
    status: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    pub code: u16,
}

#[derive(Clone, Debug, Default, Serialize)]
struct Empty {}

impl Outcome {
    pub fn of_code(code: u16) -> Outcome {
        Outcome { code, status: if code >= 400 { "Failure" } else { "" }, ..Outcome::default() }
    }

    /// Only a denial keeps its message. Other errors quote values from the request's body.
    pub fn of_error(error: &StatusError) -> Outcome {
        let causes = error.status().details.iter().flat_map(|details| &details.causes).filter(|_| error.code() == 401);
        let explanations = causes.map(|cause| cause.message.as_str()).filter(|text| !text.is_empty());
        let text = Vec::from_iter([error.message()].into_iter().chain(explanations)).join(": ");
        let message = if matches!(error.code(), 401 | 403) { cut(&text, TEXT_MAX) } else { "" };
        Outcome { message: message.to_owned(), reason: error.reason().to_owned(), ..Outcome::of_code(error.code()) }
    }

    /// Of a request whose client left before the response.
    pub fn abandoned() -> Outcome {
        let message = "the connection closed before the response; a write may have been stored".to_owned();
        Outcome { message, reason: "ClientClosedRequest".to_owned(), ..Outcome::of_code(499) }
    }
}

pub(super) fn timestamp(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// The path and query, without the values of unknown parameters.
pub(super) fn request_uri(uri: &Uri) -> String {
    let mut text = uri.path().to_owned();
    for (index, parameter) in uri.query().iter().flat_map(|query| query.split('&')).enumerate() {
        text.push(if index == 0 { '?' } else { '&' });
        match parameter.split_once('=') {
            Some((name, _)) if !PARAMETERS.contains(&name) => text.extend([name, "=REDACTED"]),
            _ => text.push_str(parameter),
        }
    }
    text.truncate(text.floor_char_boundary(TEXT_MAX));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_is_bounded_and_loses_unknown_values() {
        let logged = |text: &str| request_uri(&text.parse().expect("a URI"));
        assert_eq!(logged("https://ann:pw@host/api"), "/api");
        assert_eq!(logged("/a?command=ls&access_token=s3&watch"), "/a?command=ls&access_token=REDACTED&watch");
        assert_eq!(logged(&format!("/{}", "a".repeat(9000))).len(), TEXT_MAX);
    }

    #[test]
    fn only_a_denial_keeps_its_message() {
        let json = |code| {
            let error = api::status::failure(code, "Why", "text");
            serde_json::to_string(&Outcome::of_error(&error)).expect("JSON")
        };
        assert_eq!(json(403), r#"{"metadata":{},"status":"Failure","message":"text","reason":"Why","code":403}"#);
        assert_eq!(json(422), r#"{"metadata":{},"status":"Failure","reason":"Why","code":422}"#);
    }
}
