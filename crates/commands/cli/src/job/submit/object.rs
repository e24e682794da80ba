//! An object of any served kind.

use std::any::Any;

use api::kind::{Kind, KindInfo};
use api::meta::Object as _;
use api::view::View;
use client::Client;
use futures::future::LocalBoxFuture;
use proto::meta_v1::ObjectMeta;
use proto::{Root, core_v1};
use serde_json::Value;

use crate::workload::delivery;

/// An object as it was stored, and the server's warnings.
pub struct Created {
    pub object: Value,
    pub warnings: Vec<String>,
}

/// What `job submit` does with an object, without its type.
pub trait Submittable {
    fn object_meta(&self) -> &ObjectMeta;
    fn set_namespace(&mut self, namespace: &str);
    /// The objects of the same kind and namespace that it waits for.
    fn dependencies(&self) -> Vec<String>;
    /// The ServiceAccount that must exist before it is created.
    fn service_account(&self) -> Option<&str>;
    /// Runs the server's validation rules in this process.
    fn validate_locally(&self) -> Result<(), api::status::StatusError>;
    /// The result of a dry run without a server.
    fn preview(&self) -> Created;
    fn create<'a>(&'a self, client: &'a Client, dry_run: bool) -> LocalBoxFuture<'a, Result<Created, client::Error>>;
}

impl<K: Kind> Submittable for K {
    fn object_meta(&self) -> &ObjectMeta {
        self.meta()
    }

    fn set_namespace(&mut self, namespace: &str) {
        namespace.clone_into(&mut Root::metadata_mut(self).namespace);
    }

    fn dependencies(&self) -> Vec<String> {
        self.awaits()
    }

    fn service_account(&self) -> Option<&str> {
        let pod: &core_v1::Pod = (self as &dyn Any).downcast_ref()?;
        let spec = pod.spec.as_ref()?;
        [&spec.service_account_name, &spec.service_account]
            .into_iter()
            .map(String::as_str)
            .find(|name| !name.is_empty())
    }

    fn validate_locally(&self) -> Result<(), api::status::StatusError> {
        delivery::validate(self)
    }

    fn preview(&self) -> Created {
        Created { object: delivery::to_value(self), warnings: self.warnings(None) }
    }

    fn create<'a>(&'a self, client: &'a Client, dry_run: bool) -> LocalBoxFuture<'a, Result<Created, client::Error>> {
        Box::pin(async move {
            let (created, warnings) = client.create_with_warnings(self.clone(), dry_run).await?;
            Ok(Created { object: delivery::to_value(&created), warnings })
        })
    }
}

pub struct Decoded {
    pub info: &'static KindInfo,
    pub object: Box<dyn Submittable>,
    /// Unknown fields.
    pub problems: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the object has no {0}")]
    Missing(&'static str),
    #[error("{kind} needs apiVersion {expected}, not {found:?}")]
    Version { kind: &'static str, expected: String, found: String },
    #[error("kind {0:?} is not served; the served kinds are {kinds}", kinds = served_kinds())]
    Kind(String),
    #[error(transparent)]
    Field(#[from] proto::json::Error),
}

fn served_kinds() -> String {
    api::kind::ALL.iter().map(|info| info.kind).collect::<Vec<_>>().join(", ")
}

/// Decodes `value` as the kind that it names.
pub fn decode(value: &Value) -> Result<Decoded, Error> {
    let text = |field| value[field].as_str().filter(|text| !text.is_empty()).ok_or(Error::Missing(field));
    let (kind, api_version) = (text("kind")?, text("apiVersion")?);
    let names = |info: &KindInfo| info.kind == kind && info.api_version() == api_version;
    let json = value.to_string();
    macro_rules! stored_kinds {
        ($($module:ident::$kind:ident,)*) => {$(
            if names(proto::$module::$kind::INFO) {
                let decoded = proto::json::decode::<proto::$module::$kind>(json.as_bytes())?;
                let info = proto::$module::$kind::INFO;
                return Ok(Decoded { info, object: Box::new(decoded.value), problems: decoded.problems });
            }
        )*};
    }
    api::each_kind!(stored_kinds);
    macro_rules! views {
        ($($module:ident::$kind:ident,)*) => {$(
            let info = <proto::$module::$kind as View>::INFO;
            if names(info) {
                let decoded = proto::json::decode::<proto::$module::$kind>(json.as_bytes())?;
                return Ok(Decoded { info, object: Box::new(decoded.value.into_stored()), problems: decoded.problems });
            }
        )*};
    }
    api::each_view!(views);
    Err(match api::kind::ALL.iter().find(|info| info.kind == kind) {
        Some(info) => Error::Version { kind: info.kind, expected: info.api_version(), found: api_version.to_owned() },
        None => Error::Kind(kind.to_owned()),
    })
}
