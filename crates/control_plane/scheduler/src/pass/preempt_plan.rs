//! The Pods that a pass has decided to delete, and what they are told.

use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};

use crate::model::pod::{SeenPod, Uid};

#[derive(Debug, Clone)]
pub struct Preemption {
    /// The Pod that needs the room. `None` if this only stops the rest of a gang.
    pub preemptor: Option<Arc<SeenPod>>,
    /// The Pods of one gang are adjacent.
    pub victims: Vec<Victim>,
}

#[derive(Debug, Clone)]
pub struct Victim {
    pub pod: Arc<SeenPod>,
    pub cause: Cause,
    /// The gang that is deleted together with this Pod.
    pub gang: Option<Arc<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The preemptor is identified by its UID only, because it may be in another tenant's namespace.
    Preemptor { uid: Uid, node: Arc<str> },
    /// A queued workload needs its quota or its node, for this reason.
    Queue(Arc<str>),
    /// Another Pod of its gang was preempted.
    Gang,
    /// The rest of its gang cannot be placed.
    IncompleteGang,
}

impl Cause {
    /// The message of the `DisruptionTarget` condition.
    pub fn condition(&self) -> &str {
        match self {
            Cause::Preemptor { .. } => "default-scheduler: preempting to accommodate a higher priority pod",
            Cause::Queue(why) => why,
            Cause::Gang => "default-scheduler: preempting the whole gang to accommodate a higher priority pod",
            Cause::IncompleteGang => "default-scheduler: stopping the gang because its other Pods cannot be placed",
        }
    }

    /// That message with its cause.
    pub fn diagnosis(&self) -> Diagnosis {
        let is_preemption = matches!(self, Cause::Preemptor { .. } | Cause::Gang);
        Diagnosis::new(self.condition(), if is_preemption { CauseType::Preemption } else { CauseType::Other })
    }

    /// The message of the `Preempted` event.
    pub fn event(&self) -> String {
        match self {
            Cause::Preemptor { uid, node } => format!("Preempted by pod {uid} on node {node}"),
            Cause::Queue(why) => format!("Preempted: {why}"),
            Cause::Gang => "Preempted together with another Pod of its gang".to_owned(),
            Cause::IncompleteGang => "Stopped because the other Pods of its gang cannot be placed".to_owned(),
        }
    }
}

/// A victim whose deletion failed, or has an unknown outcome.
#[derive(Debug, Clone)]
pub struct Survivor {
    pub uid: Uid,
    /// The gang key or UID of the Pod that waits for it.
    pub awaited_by: Arc<str>,
}

impl Preemption {
    pub fn survivor(&self, victim: &Victim) -> Survivor {
        let waiting = self.preemptor.as_ref().unwrap_or(&victim.pod);
        Survivor { uid: Arc::clone(&victim.pod.uid), awaited_by: Arc::clone(waiting.owner()) }
    }
}
