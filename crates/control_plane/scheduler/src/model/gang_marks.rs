//! The annotations with which the scheduler records that it is starting or preempting a gang in several atomic groups, so
//! that the next leader can finish the work.
//!
//! The value is the Pod's own UID. An annotation that was copied from another Pod or from a template therefore has no effect.

use api::condition;
use api::meta::Object;
use api::proto::core_v1::Pod;

/// On the last few Pods of a large gang. It is written together with the first binds.
pub const STARTING: &str = "raftsman.io/gang-starting";
/// On the Pods of a large gang, before the first of them is preempted.
pub const PREEMPTED: &str = "raftsman.io/gang-preempted";

/// Whether other Pods of its gang have been bound from a reservation that includes this Pod.
pub fn is_starting(pod: &Pod) -> bool {
    pod.annotation(STARTING) == Some(pod.uid())
}

/// Whether the scheduler has deleted the Pod as a victim, or has decided to.
pub fn is_preempted(pod: &Pod) -> bool {
    let disruption = pod.status.as_ref().and_then(|status| condition::find(&status.conditions, "DisruptionTarget"));
    pod.annotation(PREEMPTED) == Some(pod.uid())
        || (pod.is_deleting()
            && disruption.is_some_and(|it| it.status == "True" && it.reason == api::job_gang::PREEMPTED))
}
