//! The annotations and finalizers that start with `raftsman.io/queue` record what a workload is charged. Only the control plane
//! writes them.

use api::queue::POD_STATUS;
use apiserver_core::auth::everything;
use proto::meta_v1::ObjectMeta;

use super::Request;

pub(super) fn is_reserved(key: &str) -> bool {
    key.starts_with(POD_STATUS)
}

/// Discards the reserved entries that a user has sent, and keeps the stored ones. Rejecting them would break manifests that
/// were exported with `kubectl get`.
pub(super) fn keep(request: &Request<'_>, meta: &mut ObjectMeta) {
    if everything(&request.ctx.identity) {
        return;
    }
    meta.annotations.retain(|key, _| !is_reserved(key));
    let old = request.old.map(|old| old.metadata());
    meta.finalizers.retain(|name| !is_reserved(name) || old.is_some_and(|old| old.finalizers.contains(name)));
    let Some(old) = old else { return };
    let annotations = old.annotations.iter().filter(|(key, _)| is_reserved(key));
    meta.annotations.extend(annotations.map(|(key, value)| (key.clone(), value.clone())));
    for name in old.finalizers.iter().filter(|name| is_reserved(name)) {
        api::meta::add_finalizer(meta, name);
    }
}
