//! `CertificateService.List`

use pki::{KEYRING_KEY, Phase};
use proto::raftsman_v1::{CaRotation, CertificateListResponse, CertificateStatus};

use super::Manager;
use super::overview::{self, NodeState, ServerState};
use super::records::Held;
use super::{readmission, rotation};

pub(crate) fn list(manager: &Manager) -> CertificateListResponse {
    let (servers, nodes) = (overview::servers(manager), overview::nodes(manager));
    let managed = manager.registry.caches.side.get(KEYRING_KEY).is_some() || manager.state.keyring().is_some();
    let mut response = CertificateListResponse {
        managed,
        certificates: statuses(manager, &servers, &nodes),
        readmit_until: readmission::current(manager).map_or(0, |readmission| readmission.until),
        ..CertificateListResponse::default()
    };
    let keyring = manager.state.keyring();
    if managed {
        let generation = keyring.as_ref().map_or(1, |keyring| keyring.generation());
        let pending = servers.iter().filter(|server| !server.has_installed(generation));
        response.pending_servers = pending.map(|server| server.name.clone()).collect();
    }
    let Some(keyring) = keyring else { return response };
    let signer = keyring.api.signer().info().common_name;
    let pending = nodes.iter().filter(|node| node.issued_by(&signer).is_none());
    response.pending_nodes = pending.map(|node| node.node.name().to_owned()).collect();
    response.lifetime_seconds = keyring.settings().lifetime.as_secs() as i64;
    response.names.clone_from(&keyring.settings().names);
    response.rotation = keyring.rotation().map(|current| {
        let (phase, retire_at) = match current.phase {
            Phase::Trusting => ("Trusting", 0),
            Phase::Signing { until } => ("Signing", until),
        };
        let waiting_for = rotation::waiting_for(manager, &keyring);
        CaRotation { phase: phase.to_owned(), since: current.since, retire_at, waiting_for }
    });
    response
}

/// A certificate in use, and who has it.
pub(super) struct Entry<'a> {
    pub kind: &'static str,
    pub owner: &'a str,
    pub held: &'a Held,
    pub renews: bool,
}

/// The CAs that this server trusts, then the certificates of the servers and of the nodes.
pub(super) fn entries<'a>(manager: &Manager, servers: &'a [ServerState], nodes: &'a [NodeState]) -> Vec<Entry<'a>> {
    let own = servers.iter().filter(|server| server.name == manager.state.local.name);
    let authorities = own.flat_map(|server| &server.record).flat_map(|record| &record.authorities);
    let mut entries: Vec<Entry<'a>> =
        authorities.map(|held| Entry { kind: "CA", owner: &held.subject, held, renews: false }).collect();
    for server in servers {
        let Some(record) = &server.record else { continue };
        let entry = |held| Entry { kind: "Server", owner: &server.name, held, renews: record.renews };
        entries.extend(record.certificates.iter().map(entry));
    }
    let renews = manager.state.keyring().is_some();
    for node in nodes {
        let held = node.record.as_ref().map(|record| &record.certificate);
        entries.extend(held.map(|held| Entry { kind: "Node", owner: node.node.name(), held, renews }));
    }
    entries
}

fn statuses(manager: &Manager, servers: &[ServerState], nodes: &[NodeState]) -> Vec<CertificateStatus> {
    let now = manager.registry.now();
    let status = |entry: Entry<'_>| CertificateStatus {
        kind: entry.kind.to_owned(),
        owner: entry.owner.to_owned(),
        name: entry.held.name.clone(),
        issuer: entry.held.issuer.clone(),
        not_after: entry.held.validity.not_after,
        expiring: entry.held.validity.is_expiring(now),
        renews: entry.renews,
    };
    entries(manager, servers, nodes).into_iter().map(status).collect()
}
