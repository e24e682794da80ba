//! Values of the store, decoded on first use.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use prost::Message;
use proto::Root;
use proto::runtime::Unknown;

const MAGIC: &[u8] = b"k8s\0";

pub type State = BTreeMap<String, Arc<Stored>>;

#[derive(Default)]
pub struct Stored {
    /// When it was written. Stored objects have no `resourceVersion`.
    pub revision: i64,
    pub bytes: Vec<u8>,
    /// Empty unless it is an API object.
    pub kind: String,
    pub decoded: OnceLock<Box<dyn Any + Send + Sync>>,
    pub json: OnceLock<serde_json::Value>,
}

impl Stored {
    pub fn new(bytes: &[u8]) -> Stored {
        let kind = envelope(bytes).and_then(|envelope| envelope.type_meta).unwrap_or_default().kind;
        Stored { bytes: bytes.to_vec(), kind, ..Stored::default() }
    }

    #[cfg(test)]
    pub fn of<T: Root>(object: T) -> Stored {
        Stored { kind: T::KIND.to_owned(), decoded: OnceLock::from(Box::new(object) as Box<_>), ..Stored::default() }
    }

    /// `None` if it is of another kind.
    pub fn object<T: Root>(&self) -> Option<&T> {
        let decode = || {
            let raw = envelope(&self.bytes).expect("a value with a kind has an envelope").raw;
            Box::new(T::decode(&*raw).expect("a stored object can be decoded")) as Box<_>
        };
        (self.kind == T::KIND).then(|| self.decoded.get_or_init(decode))?.downcast_ref()
    }
}

fn envelope(bytes: &[u8]) -> Option<Unknown> {
    Unknown::decode(bytes.strip_prefix(MAGIC)?).ok()
}

pub struct Change {
    pub key: String,
    pub before: Option<Arc<Stored>>,
    pub after: Option<Arc<Stored>>,
}

impl Change {
    pub fn before<T: Root>(&self) -> Option<&T> {
        self.before.as_ref()?.object()
    }

    pub fn after<T: Root>(&self) -> Option<&T> {
        self.after.as_ref()?.object()
    }
}
