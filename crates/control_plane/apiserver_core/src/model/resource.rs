//! The table of kinds: each served kind with what the generic registry needs to know of it.

use api::kind::KindInfo;
use api::status::StatusError;

use crate::model::object::AnyObject;
use crate::model::strategy::{self, Strategy};

/// One served kind: its names and its strategy.
pub struct Resource {
    /// Names, scope and short names.
    pub info: &'static KindInfo,
    pub strategy: &'static dyn Strategy,
    /// Its objects go by themselves after an hour (events).
    pub expires: bool,
    /// See [`api::kind::Kind::SPEC_APART`].
    pub spec_apart: bool,
    /// Where its objects lie in the table of caches.
    pub index: usize,
}

/// An object decoded from a request's JSON, and what a strict decoder minds in it.
pub struct Decoded {
    /// The object.
    pub object: AnyObject,
    /// `apiVersion` and `kind` as written in the body; empty when absent.
    pub api_version: String,
    /// See `api_version`.
    pub kind: String,
    /// `unknown field "spec.x"`, `duplicate field "spec.x"`, in the order met.
    pub problems: Vec<String>,
}

impl Resource {
    /// Decodes a request's JSON.
    ///
    /// # Errors
    /// The decoder's, with Go's text.
    pub fn decode_json(&self, body: &[u8]) -> Result<Decoded, proto::json::Error> {
        self.strategy.decode_json(body)
    }

    /// Decodes a protobuf message (without the `k8s\0` envelope) under the rules of the JSON decoder.
    ///
    /// # Errors
    /// 400 BadRequest.
    pub fn decode_proto(&self, raw: &[u8]) -> Result<AnyObject, StatusError> {
        normalized(self.decode_unchecked(raw)?)
    }

    /// Decodes a protobuf message that must still be normalized or repaired.
    pub fn decode_unchecked(&self, raw: &[u8]) -> Result<AnyObject, StatusError> {
        self.strategy.decode(raw).map_err(|error| {
            api::status::bad_request(format!("unable to decode a {} from protobuf: {error}", self.info.kind))
        })
    }
}

pub fn normalized(mut object: AnyObject) -> Result<AnyObject, StatusError> {
    object.normalize().map_err(|error| undecodable(object.kind(), &error))?;
    Ok(object)
}

/// 400 for an object with a value that its field cannot hold.
pub fn undecodable(info: &KindInfo, problem: &dyn std::fmt::Display) -> StatusError {
    let (kind, version) = (info.kind, api::field::quote(info.version));
    api::status::bad_request(format!("{kind} in version {version} cannot be handled as a {kind}: {problem}"))
}

impl std::fmt::Debug for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Resource({}/{} {})", self.info.group, self.info.version, self.info.resource)
    }
}

/// All kinds.
pub fn all() -> &'static [Resource] {
    strategy::resources()
}

/// The kind served as group, version and plural.
pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
    all().iter().find(|r| r.info.resource == plural && r.info.group == group && r.info.version == version)
}

/// The Services' resource.
pub fn services() -> &'static Resource {
    find("", "v1", "services").expect("Services are served")
}

/// The resource of a stored kind.
pub fn resource_of<K: api::kind::Kind>() -> &'static Resource {
    of(K::INFO).expect("every stored kind is served")
}

/// The kind whose object this is.
pub fn of(info: &'static KindInfo) -> Option<&'static Resource> {
    find(info.group, info.version, info.resource)
}

/// One object addressed: its kind, its namespace (empty for kinds without one) and its name.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The kind.
    pub resource: &'static Resource,
    /// The namespace; empty for kinds that have none, and in lists over all namespaces.
    pub namespace: &'a str,
    /// The name; empty for collections.
    pub name: &'a str,
}

/// Which part of an object an update may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// All but the status.
    Main,
    /// The status; labels, annotations and finalizers too where the writer shows the resourceVersion that it saw.
    Status,
    /// A namespace's `spec.finalizers`.
    Finalize,
    /// A Pod's node.
    Binding,
    /// A Pod's `spec.ephemeralContainers`.
    EphemeralContainers,
    /// Finalizers, owner references and annotations; the rest is known to be unchanged and not validated again.
    Metadata,
}

impl Part {
    /// The subresource that it is changed by; empty for the object itself.
    pub fn subresource(self) -> &'static str {
        match self {
            Part::Status => "status",
            Part::Finalize => "finalize",
            Part::Binding => "binding",
            Part::EphemeralContainers => "ephemeralcontainers",
            Part::Main | Part::Metadata => "",
        }
    }

    /// The subresource that the caller must be allowed to update. For a kind without a status, a status update replaces the whole
    /// object, so a rule for `*/status` must not allow it.
    pub fn authorized_as(self, resource: &Resource) -> &'static str {
        if self == Part::Status && !resource.info.status { "" } else { self.subresource() }
    }
}

/// `propagationPolicy` of a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// Leave the dependents, without their owner reference.
    Orphan,
    /// Remove the object, then its dependents.
    Background,
    /// Remove the dependents first.
    Foreground,
}

/// The Pods' resource.
pub fn pods() -> &'static Resource {
    crate::model::resource::find("", "v1", "pods").expect("Pods are served")
}
