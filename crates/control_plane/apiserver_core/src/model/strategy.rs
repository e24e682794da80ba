//! All kinds for callers that don't know the kind: what each decides by itself is written in `api::kinds`.

use std::marker::PhantomData;
use std::sync::LazyLock;

use api::field::Errors;
use api::kind::{self, Kind};
use api::time::Instant;

use crate::model::object::{AnyObject, Object};
use crate::model::resource::{Decoded, Propagation, Resource};

/// Events have the most selectable fields.
const FIELDS_MAX: usize = 11;

/// The values of a kind's selectable fields, in the kind's order; what is not set is empty.
#[derive(Clone)]
pub struct Fields {
    /// All values, joined. An allocation for each would double their memory.
    text: Box<str>,
    ends: [u32; FIELDS_MAX],
}

impl Fields {
    fn of(values: impl Iterator<Item = String>) -> Fields {
        let mut text = String::with_capacity(256);
        let mut ends = [0; FIELDS_MAX];
        for (end, value) in ends.iter_mut().zip(values) {
            text.push_str(&value);
            *end = text.len() as u32;
        }
        Fields { ends, text: text.as_str().into() }
    }

    pub fn get(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.text[start as usize..self.ends[index] as usize]
    }
}

/// A [`Kind`] whose objects are handed over as [`Object`]s.
pub trait Strategy: Send + Sync {
    fn decode(&self, raw: &[u8]) -> Result<AnyObject, prost::DecodeError>;
    fn decode_json(&self, body: &[u8]) -> Result<Decoded, proto::json::Error>;
    fn fields(&self, object: &dyn Object) -> Fields;
    fn awaits(&self, object: &dyn Object) -> Vec<String>;
    fn set_defaults(&self, object: &mut dyn Object);
    fn prepare_create(&self, object: &mut dyn Object);
    fn keep_status(&self, new: &mut dyn Object, old: &dyn Object);
    fn validate_create(&self, object: &dyn Object) -> Errors;
    fn complete_create(&self, object: &mut dyn Object);
    fn prepare_update(&self, new: &mut dyn Object, old: &dyn Object, now: Instant);
    fn validate_update(&self, new: &dyn Object, old: &dyn Object) -> Errors;
    fn prepare_status(&self, new: &mut dyn Object, old: &dyn Object, now: Instant);
    fn validate_status(&self, new: &dyn Object, old: &dyn Object) -> Errors;
    fn prepare_finalize(&self, new: &mut dyn Object, old: &dyn Object);
    fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>) -> Vec<String>;
    fn default_propagation(&self) -> Option<Propagation>;
    fn grace(&self, object: &dyn Object, asked: Option<i64>) -> i64;
    fn on_delete(&self, object: &mut dyn Object);
}

struct Erased<K>(PhantomData<K>);

/// The registry keeps kinds apart by their resource; another type here is a fault of ours.
fn of<K: Kind>(object: &dyn Object) -> &K {
    object.downcast_ref().expect("the object is of the resource's kind")
}

fn of_mut<K: Kind>(object: &mut dyn Object) -> &mut K {
    object.downcast_mut().expect("the object is of the resource's kind")
}

impl<K: Kind> Strategy for Erased<K> {
    fn decode(&self, raw: &[u8]) -> Result<AnyObject, prost::DecodeError> {
        // In place, because a Pod has kilobytes.
        let mut object = Box::<K>::default();
        K::merge(&mut object, raw)?;
        Ok(object)
    }

    fn decode_json(&self, body: &[u8]) -> Result<Decoded, proto::json::Error> {
        let decoded = proto::json::decode::<K>(body)?;
        Ok(Decoded {
            object: Box::new(decoded.value),
            api_version: decoded.api_version,
            kind: decoded.kind,
            problems: decoded.problems,
        })
    }

    fn fields(&self, object: &dyn Object) -> Fields {
        const { assert!(K::INFO.fields.len() <= FIELDS_MAX) };
        let object = of::<K>(object);
        Fields::of(K::INFO.fields.iter().map(|name| object.field(name)))
    }

    fn awaits(&self, object: &dyn Object) -> Vec<String> {
        of::<K>(object).awaits()
    }

    fn set_defaults(&self, object: &mut dyn Object) {
        of_mut::<K>(object).set_defaults();
    }

    fn prepare_create(&self, object: &mut dyn Object) {
        let new = of_mut::<K>(object);
        new.set_defaults();
        new.prepare_create();
        if new.respecified(None) {
            object.metadata_mut().generation = 1;
        }
    }

    fn keep_status(&self, new: &mut dyn Object, old: &dyn Object) {
        of_mut::<K>(new).prepare_update(of(old));
    }

    fn validate_create(&self, object: &dyn Object) -> Errors {
        kind::validate_create(of::<K>(object))
    }

    fn complete_create(&self, object: &mut dyn Object) {
        of_mut::<K>(object).complete();
    }

    fn prepare_update(&self, new: &mut dyn Object, old: &dyn Object, now: Instant) {
        let (object, before) = (of_mut::<K>(new), of::<K>(old));
        object.prepare_update(before);
        object.set_defaults();
        object.note_change(before, now);
        if object.respecified(Some(before)) {
            new.metadata_mut().generation += 1;
        }
    }

    fn validate_update(&self, new: &dyn Object, old: &dyn Object) -> Errors {
        kind::validate_update(of::<K>(new), of::<K>(old))
    }

    fn prepare_status(&self, new: &mut dyn Object, old: &dyn Object, now: Instant) {
        match K::INFO.status {
            true => of_mut::<K>(new).prepare_status(of(old)),
            false => self.prepare_update(new, old, now),
        }
    }

    fn validate_status(&self, new: &dyn Object, old: &dyn Object) -> Errors {
        match K::INFO.status {
            true => kind::validate_status(of::<K>(new), of::<K>(old)),
            false => self.validate_update(new, old),
        }
    }

    fn prepare_finalize(&self, new: &mut dyn Object, old: &dyn Object) {
        of_mut::<K>(new).prepare_finalize(of(old));
    }

    fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>) -> Vec<String> {
        of::<K>(object).warnings(old.map(of))
    }

    fn default_propagation(&self) -> Option<Propagation> {
        K::LEAVES_DEPENDENTS.then_some(Propagation::Orphan)
    }

    fn grace(&self, object: &dyn Object, asked: Option<i64>) -> i64 {
        of::<K>(object).grace(asked)
    }

    fn on_delete(&self, object: &mut dyn Object) {
        of_mut::<K>(object).on_delete();
    }
}

macro_rules! resources {
    ($($module:ident::$kind:ident,)*) => {
        /// Every kind, in the order of discovery.
        pub fn resources() -> &'static [Resource] {
            static RESOURCES: LazyLock<Vec<Resource>> = LazyLock::new(|| {
                let mut resources = vec![$(resource::<proto::$module::$kind>()),*];
                resources.iter_mut().enumerate().for_each(|(index, resource)| resource.index = index);
                resources
            });
            &RESOURCES
        }
    };
}
api::each_kind!(resources);

/// The resource of a kind, before it is given a cache.
pub fn resource<K: Kind>() -> Resource {
    let strategy = Box::leak(Box::new(Erased::<K>(PhantomData)));
    Resource { info: K::INFO, strategy, expires: K::EXPIRES, spec_apart: K::SPEC_APART, index: 0 }
}

/// The namespaces' resource.
pub fn namespaces() -> &'static Resource {
    static FOUND: LazyLock<&'static Resource> = LazyLock::new(|| {
        resources().iter().find(|resource| resource.info.kind == "Namespace").expect("Namespaces are served")
    });
    *FOUND
}

/// The kind and the cache's key (`namespace/name`, or `name`) that a stored key names.
pub fn of_key(key: &str) -> Option<(&'static Resource, &str)> {
    let rest = key.strip_prefix(crate::model::keys::ROOT)?;
    let (plural, key) = rest.split_once('/')?;
    let resource = resources().iter().find(|resource| resource.info.resource == plural)?;
    let slashes = key.bytes().filter(|byte| *byte == b'/').count();
    (slashes == usize::from(resource.info.namespaced) && !key.ends_with('/')).then_some((resource, key))
}
