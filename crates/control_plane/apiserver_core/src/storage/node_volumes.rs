//! Which claims and volumes belong to a node, for the node authorizer.

use api::meta::Object as _;
use api::volumes::{self, Backend};
use proto::core_v1::{PersistentVolume, Pod};

use crate::storage::cache::{CachedObject, Caches};

/// Whether a Pod of the node names the claim.
pub(crate) fn needs_claim(caches: &Caches, node: &str, namespace: &str, name: &str) -> bool {
    let names = |pod: &Pod| {
        let mut volumes = pod.spec.iter().flat_map(|spec| &spec.volumes);
        volumes.any(|volume| volumes::claim_name(pod.name(), volume).is_some_and(|claim| claim == name))
    };
    // An empty namespace would search all of them.
    !namespace.is_empty()
        && caches
            .kind(crate::model::resource::pods())
            .any_on_node(node, namespace, |pod| pod.decode().downcast_ref::<Pod>().is_some_and(names))
}

/// Whether the node holds the volume, must delete it, or needs the claim that it is bound to.
///
/// A node may also learn that a volume does not exist, so that it can report directories that none refers to.
pub(crate) fn needs_volume(caches: &Caches, node: &str, stored: Option<&CachedObject>) -> bool {
    let Some(stored) = stored else { return true };
    let Some(volume) = stored.decode().downcast::<PersistentVolume>() else { return false };
    if stored.field(volumes::DELETION_NODE_FIELD) == node
        || matches!(volumes::backend(&volume), Ok(Backend::Local { node: holder, .. }) if holder == node)
    {
        return true;
    }
    let Some(reference) = volumes::claim_ref(&volume) else { return false };
    let resources = crate::model::strategy::resources();
    let claims = resources.iter().find(|it| it.info.resource == "persistentvolumeclaims").expect("claims are served");
    let claim = caches.kind(claims).get(&api::meta::key_of(&reference.namespace, &reference.name));
    claim.is_some_and(|claim| claim.uid() == reference.uid)
        && needs_claim(caches, node, &reference.namespace, &reference.name)
}
