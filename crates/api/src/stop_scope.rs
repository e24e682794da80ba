//! Which processes of a container get its stop signal and its grace period.
//!
//! This is an annotation and not a field, so Kubernetes also runs the Pod, and stops it in its own way.

use proto::core_v1::Pod;

use crate::meta::Object;

/// The annotation of a Pod. Without it, or with an unknown value, only the first process gets them.
pub const ANNOTATION: &str = "raftsman.io/stop-scope";
/// The programs that the first process has started get them too.
pub const SESSION: &str = "Session";

pub fn is_session(pod: &Pod) -> bool {
    pod.annotation(ANNOTATION) == Some(SESSION)
}
