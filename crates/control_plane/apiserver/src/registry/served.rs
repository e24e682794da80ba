//! Kinds as REST paths and manifests name them. Most are stored as themselves. The others are views ([`api::view`]), which are
//! converted here on the way in and out.

use api::kind::{Kind, KindInfo};
use api::status::{self, StatusError};
use api::view::View;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Decoded, Resource, undecodable};
use apiserver_core::storage::cache::CachedObject;
use bytes::Bytes;

use crate::registry::Registry;

/// One served kind: its names, and the resource that holds its objects.
#[derive(Clone, Copy, Debug)]
pub struct Served {
    pub info: &'static KindInfo,
    pub resource: &'static Resource,
    view: Option<&'static Conversion>,
}

/// A [`View`] without its type.
#[derive(Debug)]
struct Conversion {
    info: &'static KindInfo,
    stored: &'static KindInfo,
    decode_json: fn(&[u8]) -> Result<Decoded, proto::json::Error>,
    decode_proto: fn(&[u8]) -> Result<AnyObject, StatusError>,
    json: fn(&AnyObject) -> Vec<u8>,
    message: fn(&AnyObject) -> Vec<u8>,
}

macro_rules! conversions {
    ($($module:ident::$kind:ident,)*) => {
        static VIEWS: &[Conversion] = &[$(Conversion::of::<proto::$module::$kind>()),*];
    };
}
api::each_view!(conversions);

impl Conversion {
    const fn of<V: View>() -> Conversion {
        Conversion {
            info: V::INFO,
            stored: <V::Stored as Kind>::INFO,
            decode_json: decode_json::<V>,
            decode_proto: decode_proto::<V>,
            json: |object| proto::json::to_vec(&shown::<V>(object)),
            message: |object| shown::<V>(object).encode_to_vec(),
        }
    }
}

fn shown<V: View>(object: &AnyObject) -> V {
    V::from_stored(object.downcast_ref::<V::Stored>().expect("the object is of the view's stored kind").clone())
}

fn decode_json<V: View>(json: &[u8]) -> Result<Decoded, proto::json::Error> {
    let decoded = proto::json::decode::<V>(json)?;
    Ok(Decoded {
        object: Box::new(decoded.value.into_stored()),
        api_version: decoded.api_version,
        kind: decoded.kind,
        problems: decoded.problems,
    })
}

fn decode_proto<V: View>(raw: &[u8]) -> Result<AnyObject, StatusError> {
    let mut view = V::decode(raw)
        .map_err(|error| status::bad_request(format!("unable to decode a {} from protobuf: {error}", V::KIND)))?;
    proto::json::normalize(&mut view).map_err(|error| undecodable(V::INFO, &error))?;
    Ok(Box::new(view.into_stored()))
}

/// The names of all served kinds, in the order of discovery.
pub fn kinds(registry: &Registry) -> Vec<&'static KindInfo> {
    registry.resources().iter().map(|resource| resource.info).chain(VIEWS.iter().map(|view| view.info)).collect()
}

impl Served {
    /// A kind that is served as it is stored.
    pub fn plain(resource: &'static Resource) -> Served {
        Served { info: resource.info, resource, view: None }
    }

    pub fn find(registry: &Registry, group: &str, version: &str, plural: &str) -> Option<Served> {
        if let Some(resource) = registry.resource(group, version, plural) {
            return Some(Served::plain(resource));
        }
        let is_named = |info: &KindInfo| (info.group, info.version, info.resource) == (group, version, plural);
        let view = VIEWS.iter().find(|view| is_named(view.info))?;
        let resource = registry.resource(view.stored.group, view.stored.version, view.stored.resource)?;
        Some(Served { info: view.info, resource, view: Some(view) })
    }

    /// The kind that a manifest names.
    pub fn of_kind(registry: &Registry, api_version: &str, kind: &str) -> Option<Served> {
        let info = kinds(registry).into_iter().find(|info| info.kind == kind && info.api_version() == api_version)?;
        Served::find(registry, info.group, info.version, info.resource)
    }

    /// Decodes a request's JSON into what is stored.
    pub fn decode_json(&self, json: &[u8]) -> Result<Decoded, proto::json::Error> {
        self.view.map_or_else(|| self.resource.decode_json(json), |view| (view.decode_json)(json))
    }

    /// Decodes a protobuf message into what is stored.
    pub fn decode_proto(&self, raw: &[u8]) -> Result<AnyObject, StatusError> {
        self.view.map_or_else(|| self.resource.decode_proto(raw), |view| (view.decode_proto)(raw))
    }

    /// The JSON of a stored object, as this kind.
    pub fn json(&self, object: &AnyObject) -> Vec<u8> {
        self.view.map_or_else(|| object.json(), |view| (view.json)(object))
    }

    /// The protobuf message of a stored object, as this kind.
    pub fn message(&self, object: &AnyObject) -> Vec<u8> {
        self.view.map_or_else(|| object.encode(), |view| (view.message)(object))
    }

    /// As [`Served::json`], shared with other watchers of the same state where it is stored as served.
    pub fn cached_json(&self, object: &CachedObject) -> Bytes {
        self.view.map_or_else(|| object.json_shared(), |view| (view.json)(&object.decode()).into())
    }

    /// As [`Served::message`], of an object in the cache.
    pub fn cached_message(&self, object: &CachedObject) -> Bytes {
        self.view.map_or_else(|| object.message(), |view| (view.message)(&object.decode()).into())
    }
}
