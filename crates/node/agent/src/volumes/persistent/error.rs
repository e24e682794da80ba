//! Why a Pod cannot have one of its persistent volumes yet. The texts become `FailedMount` events.

use std::io;

use api::cause::{CauseType, Diagnosis};

use crate::volumes::{driver, subprocess};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to fetch {kind} {name:?} from the API server: {source}")]
    Fetch { kind: &'static str, name: String, source: client::Error },
    #[error("PersistentVolumeClaim {0:?} is not bound; see kubectl describe pvc")]
    NotBound(String),
    #[error(
        "PersistentVolumeClaim {0:?} is not bound; see kubectl describe pvc. This node is temporary, so it gets a lasting \
         local volume only if the storage class allows that"
    )]
    NotBoundOnTemporaryNode(String),
    #[error("PersistentVolumeClaim {0:?} is being deleted")]
    Terminating(String),
    #[error("PersistentVolumeClaim {0:?} was not created for this Pod (the Pod is not its owner)")]
    NotOwned(String),
    #[error("PersistentVolume {name:?} cannot be mounted: {reason}")]
    Unsupported { name: String, reason: String },
    #[error("PersistentVolume {name:?} is on node {node:?}; remove the Pod's nodeName, or set it to that node")]
    OtherNode { name: String, node: String },
    #[error("NodeAffinity check failed: PersistentVolume {0:?} is not available on this node")]
    NodeAffinity(String),
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    InUse,
    #[error(transparent)]
    Access(#[from] api::volumes::InUse),
    #[error("cannot report that the volume is initialized: {0}")]
    Report(client::Error),
    #[error("cannot write to the agent's data directory: {0}")]
    Record(io::Error),
    #[error("context deadline exceeded: the volume did not respond within {} s", subprocess::TIMEOUT.as_secs())]
    NoResponse,
    #[error(
        "setting the volume's ownership takes longer than {} s, or the volume does not respond; if it has many files, \
         set fsGroupChangePolicy to OnRootMismatch",
        subprocess::TIMEOUT.as_secs()
    )]
    SlowOwnership,
    #[error(transparent)]
    Driver(#[from] driver::Error),
}

impl Error {
    /// Whether another node that reaches the volume might mount it.
    pub fn is_node_specific(&self) -> bool {
        matches!(self, Error::Record(_) | Error::NoResponse | Error::Driver(_))
    }

    /// The message, with the causes that choose a remedy.
    pub fn diagnosis(&self) -> Diagnosis {
        match self {
            Error::NotBoundOnTemporaryNode(_) => Diagnosis::new(self.to_string(), CauseType::TemporaryNode.counted(1)),
            _ => self.to_string().into(),
        }
    }

    /// Whether this is normal for a moment after the Pod's creation, while the controllers and caches catch up.
    pub fn is_expected_at_first(&self) -> bool {
        match self {
            Error::Fetch { source, .. } => source.is_not_found() || source.is_unauthorized(),
            Error::NotBound(_) | Error::NotBoundOnTemporaryNode(_) | Error::Access(_) => true,
            _ => false,
        }
    }
}
