//! Keeps this server's list of health findings, for the metric and the console.
//!
//! Probing a member that is down takes seconds, so readers get the latest list and never wait. Nothing here needs a quorum.

use std::sync::Arc;
use std::time::Duration;

use api::findings::{self, Certificate, Finding, Observed, api_ports};
use apiserver_core::storage::api_servers;
use apiserver_core::storage::client::members;
use parking_lot::Mutex;
use proto::member_fault::MemberFault;
use tokio::net::TcpStream;

use crate::services::certificates::{Manager, list};

const INTERVAL: Duration = Duration::from_secs(15);

/// The latest findings. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings(Arc<Mutex<Latest>>);

#[derive(Debug, Default)]
struct Latest {
    findings: Option<Arc<[Finding]>>,
    unreachable_servers: Vec<String>,
}

struct Evaluation {
    findings: Vec<Finding>,
    /// By this server's own probes.
    unreachable_servers: Vec<String>,
}

impl Findings {
    /// `None` until the first evaluation has finished.
    pub(crate) fn latest(&self) -> Option<Arc<[Finding]>> {
        self.0.lock().findings.clone()
    }

    /// Those whose API port has refused this server twice in a row. Once is normal while a server starts or stops.
    pub(crate) fn unreachable_servers(&self) -> Vec<String> {
        self.0.lock().unreachable_servers.clone()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self, certificates: Manager) {
        let mut before = Vec::new();
        loop {
            let Evaluation { findings, unreachable_servers } = Box::pin(evaluate(&certificates)).await;
            let lasting = unreachable_servers.iter().filter(|server| before.contains(*server)).cloned().collect();
            *self.0.lock() = Latest { findings: Some(findings.into()), unreachable_servers: lasting };
            before = unreachable_servers;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

#[tracing::instrument(name = "health_findings", level = "debug", skip_all)]
async fn evaluate(manager: &Manager) -> Evaluation {
    let registry = &manager.registry;
    let mut cluster = super::collect(registry.committer.storage(), Some(&registry.caches)).await;
    if let Ok(status) = &mut cluster {
        status.upgrade_blocked = super::upgrade_blocked(registry).await;
    }
    let servers = api_servers::list(&registry.caches);
    let mut probes = cluster.as_ref().map(|status| api_ports::plan(&servers, &status.members)).unwrap_or_default();
    // Its own fault is reported, and must not be blamed on the others.
    if members::own_fault(registry.committer.storage()).await == Some(MemberFault::CannotConnect) {
        probes.clear();
    }
    futures::future::join_all(probes.iter_mut().map(connect)).await;
    threads::in_place(|| {
        let mut all = Vec::new();
        match &mut cluster {
            Ok(status) => super::add_cached(status, registry),
            Err(error) => all.push(findings::unreachable_store(error.message())),
        }
        let listed = list::list(manager);
        let certificates = Vec::from_iter(listed.certificates.into_iter().map(Certificate::from));
        let observed = Observed {
            cluster: cluster.as_ref().ok(),
            certificates: &certificates,
            api_ports: &probes,
            is_rotating_ca: listed.rotation.is_some(),
            client_time: None,
            is_unadvertised: servers.is_empty(),
        };
        all.extend(findings::evaluate(observed, registry.now()));
        Evaluation { findings: all, unreachable_servers: api_ports::unreachable(&probes) }
    })
}

async fn connect(probe: &mut api_ports::Probe) {
    let connection = tokio::time::timeout(api_ports::TIMEOUT, TcpStream::connect(probe.address.as_str())).await;
    probe.is_open = matches!(connection, Ok(Ok(_)));
}
