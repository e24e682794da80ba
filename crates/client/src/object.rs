//! The kinds that a Commit can carry: each is one arm of the `Object` message.

use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::{Object, object};

use crate::resource::Resource;

/// A kind that can be written by a Commit.
pub trait Storable: Resource {
    fn into_object(self) -> Object;
}

macro_rules! storable {
    ($($module:ident::$kind:ident,)*) => {
    $(
        impl Storable for proto::$module::$kind {
            fn into_object(self) -> Object {
                Object { object: Some(object::Object::$kind(self.into())) }
            }
        }
    )*

        /// The metadata of an object of any kind.
        pub(crate) fn metadata(object: &Object) -> Option<&ObjectMeta> {
            match object.object.as_ref()? {
                $(object::Object::$kind(object) => object.metadata.as_ref(),)*
            }
        }
    };
}
api::each_kind!(storable);
