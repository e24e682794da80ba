//! Writes that the API server makes itself. They pass admission and validation like any other.

use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object as _;
use apiserver_core::model::context::{Identity, RequestContext};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{self, Part, Target, resource_of};

use super::{Modify, Registry, StatusError, WriteOptions, Written};

impl Registry {
    /// A request of the API server that arrives now.
    pub(crate) fn internal_context(&self) -> RequestContext {
        RequestContext::new(Arc::new(Identity::internal()), self.now())
    }

    /// Creates `object` in `namespace` unless one of its name exists.
    pub(crate) async fn create_if_missing(&self, namespace: &str, object: AnyObject) -> Result<(), StatusError> {
        let resource = resource::of(object.kind()).expect("every stored kind is served");
        let name = object.metadata().name.clone();
        let target = Target { resource, namespace, name: &name };
        if self.cached(target).is_some() {
            return Ok(());
        }
        let ctx = self.internal_context();
        match self.create(&ctx, self.permit(&ctx, "create", target, "")?, object, &WriteOptions::default()).await {
            Err(error) if !error.is_already_exists() => Err(error),
            _ => Ok(()),
        }
    }

    /// Applies `modify` to the stored object.
    pub(crate) async fn modify(&self, target: Target<'_>, modify: Modify<'_>) -> Result<Written, StatusError> {
        let ctx = self.internal_context();
        self.update(&ctx, self.permit(&ctx, "update", target, "")?, Part::Main, modify, &WriteOptions::default()).await
    }

    /// Stores a changed copy of a cached object. It has that object's resourceVersion, so a lagging cache causes a conflict.
    pub(crate) async fn replace<K: Kind>(&self, object: &K) -> Result<Written, StatusError> {
        self.modify(target_of(object), replacement(object)).await
    }

    /// Creates `wanted`, or lets `repair` change the stored object.
    pub(crate) async fn ensure<K: Kind>(&self, wanted: K, repair: fn(&mut K, &K)) -> Result<(), StatusError> {
        let Some(stored) = self.cached(target_of(&wanted)).and_then(|stored| stored.decode().downcast::<K>()) else {
            return self.create_if_missing(wanted.namespace(), Box::new(wanted.clone())).await;
        };
        let mut repaired = stored.clone();
        repair(&mut repaired, &wanted);
        if repaired == stored { Ok(()) } else { self.replace(&repaired).await.map(drop) }
    }
}

pub(crate) fn target_of<K: Kind>(object: &K) -> Target<'_> {
    Target { resource: resource_of::<K>(), namespace: object.namespace(), name: object.name() }
}

/// The update that stores `object`, whatever is stored now.
pub(crate) fn replacement<K: Kind>(object: &K) -> Modify<'static> {
    let object = object.clone();
    Box::new(move |_| Ok(Box::new(object.clone())))
}
