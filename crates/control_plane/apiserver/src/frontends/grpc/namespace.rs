//! What an empty namespace means: `default` for one object, as with kubectl, and all namespaces for a list or watch.

use api::selector::FieldSelector;
use apiserver_core::model::resource::{Resource, Target};

/// The namespace of one object. It is ignored for kinds that have none.
pub(super) fn of_object<'a>(resource: &Resource, asked: &'a str) -> &'a str {
    match asked {
        _ if !resource.info.namespaced => "",
        "" => "default",
        asked => asked,
    }
}

/// The object that a request names.
pub(super) fn target<'a>(resource: &'static Resource, namespace: &'a str, name: &'a str) -> Target<'a> {
    Target { resource, namespace: of_object(resource, namespace), name }
}

/// The objects that a list or watch is about. It has a name if `fields` selects one.
pub(super) fn collection<'a>(
    resource: &'static Resource,
    namespace: &'a str,
    fields: Option<&'a FieldSelector>,
) -> Target<'a> {
    let name = fields.and_then(FieldSelector::single_name).unwrap_or_default();
    Target { resource, namespace: if resource.info.namespaced { namespace } else { "" }, name }
}
