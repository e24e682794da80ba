//! Why a sandbox cannot be set up or torn down.

use std::io;

use agent_network::{dns, firewall, network};
use api::cause::{CauseType, Diagnosis};

use crate::runtime::RuntimeError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Mount(Diagnosis),
    #[error(
        "the node has not received the cluster's network settings; check the agent's connection to the API servers"
    )]
    NoSettings,
    #[error(transparent)]
    Network(#[from] network::Error),
    #[error(transparent)]
    Firewall(#[from] firewall::Error),
    #[error(transparent)]
    Dns(#[from] dns::Error),
    #[error("cannot set the sysctl {path} in the Pod's network namespace: {source}")]
    Sysctl { path: String, source: io::Error },
    #[error("cannot {action} the Pod's {kind} namespace: {source}")]
    Namespace { action: &'static str, kind: &'static str, source: io::Error },
    #[error("cannot check that the Pod's data was delivered (this needs the kernel module tcp_diag): {0}")]
    Sockets(io::Error),
    #[error("cannot release the Pod's files: {0}")]
    Files(io::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

impl Error {
    /// The reason and message of the event for a failed set-up, as the kubelet has them.
    pub fn event(&self) -> (&'static str, Diagnosis) {
        match self {
            Error::Mount(message) => ("FailedMount", message.clone()),
            other => {
                let why = Diagnosis::from(format!("Failed to create pod sandbox: {other}"));
                let may_be_own = matches!(other, Error::Sysctl { .. } | Error::Dns(_));
                ("FailedCreatePodSandBox", if may_be_own { why } else { why.with(CauseType::NodeSetup) })
            }
        }
    }
}
