//! Secrets that cannot be decrypted. Lists and watches omit them, other requests name them in an error, and they can be deleted.

use std::sync::Arc;

use apiserver_core::model::resource::Target;
use apiserver_core::storage::cache::{self, CachedObject};

use super::ask::Ask;
use super::{ListOptions, Registry, StatusError};

impl Registry {
    pub(super) fn is_unreadable(&self, target: Target<'_>) -> bool {
        cache::is_secret(target.resource) && self.cached(target).is_some_and(|secret| secret.is_unreadable())
    }

    /// Rejects a create or an update of an unreadable Secret. A patch would otherwise apply to its empty placeholder.
    pub(super) fn require_readable(&self, ask: &Ask<'_>) -> Result<(), StatusError> {
        let stored = match ask {
            _ if !cache::is_secret(ask.target().resource) => None,
            Ask::Create { object, .. } => self.cached(Target { name: &object.copy()?.metadata().name, ..ask.target() }),
            Ask::Update { .. } => self.cached(ask.target()),
            Ask::Delete { .. } => None,
        };
        stored.map_or(Ok(()), |secret| secret.require_readable())
    }

    /// One warning for each Secret that a list omits.
    pub(crate) fn list_warnings(&self, target: Target<'_>, options: &ListOptions) -> Vec<String> {
        let omitted = self.omitted(target, options);
        omitted.iter().filter_map(|secret| Some(secret.require_readable().err()?.message().to_owned())).collect()
    }

    /// The placeholders that a list omits. Their labels are unknown, so only the field selector applies.
    pub(crate) fn omitted(&self, target: Target<'_>, options: &ListOptions) -> Vec<Arc<CachedObject>> {
        let cache = self.caches.kind(target.resource);
        let is_selected = |secret: &Arc<CachedObject>| {
            let value = |field: &str| match field {
                "metadata.name" => secret.name(),
                "metadata.namespace" => secret.namespace(),
                _ => "",
            };
            (target.name.is_empty() || target.name == secret.name())
                && options.fields.as_ref().is_none_or(|fields| fields.matches(value))
        };
        cache.unreadable(target.namespace).iter().filter_map(|key| cache.get(key)).filter(is_selected).collect()
    }
}
