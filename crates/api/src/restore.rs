//! The pause that `snapshot restore --paused` puts on Jobs and CronJobs.
//!
//! A restore can run finished work again, so it may set `spec.suspend` and the annotation [`PAUSED`]. Unlike an ordinary
//! suspension, this pause keeps a Job's running Pods. The API server removes the annotation when the object is resumed.

use proto::meta_v1::ObjectMeta;

/// The annotation of an object that a restore has suspended. Its value is `true`.
pub const PAUSED: &str = "raftsman.io/paused-by-restore";

/// Whether an object with this metadata and `spec.suspend` is paused by a restore.
pub fn is_paused(meta: &ObjectMeta, suspend: Option<bool>) -> bool {
    suspend == Some(true) && meta.annotations.get(PAUSED).is_some_and(|value| value == "true")
}

/// Removes the annotation from an object that is not suspended, so that its next suspension is an ordinary one.
pub(crate) fn clear_if_resumed(meta: &mut Option<ObjectMeta>, suspend: Option<bool>) {
    if let Some(meta) = meta.as_mut().filter(|_| suspend != Some(true)) {
        meta.annotations.remove(PAUSED);
    }
}
