//! The checks behind `/livez`, `/readyz` and gRPC's health service.

use std::time::Duration;

use apiserver_core::storage::baseline;
use apiserver_core::storage::client::health;

use crate::registry::Registry;

/// The store may be silent, or without a leader, for so long. An election is over sooner.
const STORE_PATIENCE: Duration = Duration::from_secs(3);

/// What is looked at, under kube-apiserver's names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Check {
    Ping,
    Etcd,
    Alarms,
    InformerSync,
    ClusterVersion,
    Shutdown,
}

/// A server that is not alive is restarted. That would not bring back a lost store.
pub(crate) const LIVE: &[Check] = &[Check::Ping];
pub(crate) const READY: &[Check] =
    &[Check::Ping, Check::Etcd, Check::Alarms, Check::InformerSync, Check::ClusterVersion, Check::Shutdown];

impl Check {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Check::Ping => "ping",
            Check::Etcd => "etcd",
            Check::Alarms => "alarms",
            Check::InformerSync => "informer-sync",
            Check::ClusterVersion => "cluster-version",
            Check::Shutdown => "shutdown",
        }
    }

    /// Why it fails, if it does. Everybody may ask this, so only the log has details; an alarm's name is no secret.
    pub(crate) async fn failure(self, registry: &Registry) -> Option<String> {
        let problem = self.run(registry).await.err()?;
        tracing::warn!(check = self.name(), problem, "a health check failed");
        Some(if matches!(self, Check::Alarms) { problem } else { "reason withheld".to_string() })
    }

    async fn run(self, registry: &Registry) -> Result<(), String> {
        let caches = &registry.caches;
        match self {
            Check::Etcd if registry.committer.storage().quorum.is_lost() => Err("no quorum".to_string()),
            Check::Etcd => match tokio::time::timeout(STORE_PATIENCE, caches.store_revision()).await {
                Ok(answer) => answer.map(|_| ()).map_err(|error| error.message().to_string()),
                Err(_) => Err(format!("the store has not responded for {} seconds", STORE_PATIENCE.as_secs())),
            },
            Check::Alarms => {
                let alarms = Vec::from_iter(health::alarms(registry.committer.storage()).await);
                if alarms.is_empty() { Ok(()) } else { Err(alarms.join(", ")) }
            }
            Check::InformerSync if !caches.ready() => Err("the watch caches have not synced yet".to_string()),
            Check::ClusterVersion if !baseline::is_reached(caches) => {
                Err(format!("the cluster version is below {}", proto::BASELINE_CLUSTER_VERSION))
            }
            Check::Shutdown if caches.draining.is_cancelled() => Err("process is shutting down".to_string()),
            Check::Ping | Check::InformerSync | Check::ClusterVersion | Check::Shutdown => Ok(()),
        }
    }
}

/// Whether every check of `/readyz` passes.
pub(crate) async fn is_ready(registry: &Registry) -> bool {
    for check in READY {
        if check.failure(registry).await.is_some() {
            return false;
        }
    }
    true
}
