//! A Job's Pod that its node cannot start moves to another node, at no cost.
//!
//! ```text
//!  agent            reports the wait, with one of CAUSES
//!  Job controller   finds another node; annotates the Pod, and blocks its node for the Job
//!  agent            if no container has started, fails the Pod with OutOfService
//!  Job controller   replaces it
//! ```
//!
//! Only the agent knows that nothing has started, so the controller never deletes such a Pod.

use proto::core_v1::{PodCondition, PodStatus};
use proto::meta_v1::ObjectMeta;

use crate::cause::{CauseType, Diagnosis};
use crate::condition;

/// How often the Pod of one task moves.
pub const MOVES_MAX: i32 = 10;
/// The Pod annotation that asks the agent to give the Pod up. Its value is the Pod's UID, so a copy in a template has no effect.
pub const REQUEST: &str = "raftsman.io/relocate";
/// The condition of a Pod that has failed on an unhealthy node. It has the reason and message of the Node's condition.
pub const NODE_UNHEALTHY: &str = crate::why::reason::NODE_UNHEALTHY;
/// The condition of a Node whose pulls a registry has recently refused with 429. It has no taint.
pub const RATE_LIMITED: &str = "RegistryRateLimited";

const CAUSES: [CauseType; 5] = [
    CauseType::RegistryRateLimit,
    CauseType::RegistryUnreachable,
    CauseType::NodeDisk,
    CauseType::NodeMount,
    CauseType::NodeSetup,
];

/// Whether the Pod might not have this wait on another node.
pub fn is_node_specific(wait: &Diagnosis) -> bool {
    wait.has_any(&CAUSES)
}

/// Whether the Pod's Job has asked it to move.
pub fn is_requested(pod: &ObjectMeta) -> bool {
    pod.annotations.get(REQUEST) == Some(&pod.uid)
}

/// The condition [`NODE_UNHEALTHY`] of a Pod that has failed, or whose gang's peer has.
pub fn unhealthy_node(status: &PodStatus) -> Option<&PodCondition> {
    condition::find(&status.conditions, NODE_UNHEALTHY)
        .filter(|found| found.status == "True" && status.phase != "Succeeded")
}
