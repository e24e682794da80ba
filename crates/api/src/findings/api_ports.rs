//! The finding about a server that runs, but whose API port accepts no connections.
//!
//! Clients fail over silently, so only the files and logs on that server would show it.

use std::time::Duration;

use proto::raftsman_v1::{ApiServer, MemberHealth, ServerReport};

use super::{Finding, Kind, names};

/// How long a connection may take. One lost SYN fits in.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// One attempt to open a TCP connection. The observer makes it, and sets `is_open`.
#[derive(Clone, Debug)]
pub struct Probe {
    server: String,
    /// `HOST:PORT`
    pub address: String,
    pub is_open: bool,
}

/// The probes to make: none for a single server, or for one that is already known to be down.
pub fn plan(servers: &[ApiServer], members: &[MemberHealth]) -> Vec<Probe> {
    let is_down = |name: &str| members.iter().any(|member| member.name == name && !member.error.is_empty());
    let probe = |server: &ApiServer| {
        let url: http::Uri = server.url.parse().ok()?;
        let address = format!("{}:{}", url.host()?, url.port_u16().unwrap_or(443));
        Some(Probe { server: server.name.clone(), address, is_open: false })
    };
    let running = servers.iter().filter(|server| server.live && !is_down(&server.name));
    if servers.len() > 1 { running.filter_map(probe).collect() } else { Vec::new() }
}

/// The servers that these probes show to be unreachable.
pub fn unreachable(probes: &[Probe]) -> Vec<String> {
    // An observer that reaches none is behind a load balancer or NAT. A server's own port passes its firewall.
    let reaches_any = probes.iter().any(|probe| probe.is_open);
    probes.iter().filter(|probe| reaches_any && !probe.is_open).map(|probe| probe.server.clone()).collect()
}

/// A firewall may admit the observer, but not the servers that send `reports`.
pub(super) fn findings(probes: &[Probe], reports: &[ServerReport]) -> Vec<Finding> {
    let unreachable = unreachable(probes);
    let finding = |Probe { server, address, .. }: &Probe| {
        let blocked = reports.iter().filter(|report| report.unreachable_servers.contains(server));
        let blocked = Vec::from_iter(blocked.map(|report| report.name.clone()));
        let from = if unreachable.contains(server) {
            String::new()
        } else if blocked.is_empty() {
            return None;
        } else {
            format!(" from {}", names(blocked))
        };
        let message = format!(
            "server {server} runs, but its API at {address} cannot be reached{from}; check its firewall and its advertised \
             address"
        );
        Some(Finding::new(Kind::APIPortUnreachable, message).about_server(server))
    };
    probes.iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_server_is_blamed_and_only_if_another_is_reachable() {
        let server = |name: &str| ApiServer {
            name: name.into(),
            url: format!("https://{name}:6443"),
            live: true,
            ..ApiServer::default()
        };
        let down = MemberHealth { name: "c".into(), error: "refused".into(), ..MemberHealth::default() };
        let mut probes = plan(&["a", "b", "c"].map(server), &[down]);
        assert!(findings(&probes, &[]).is_empty());
        probes[0].is_open = true;
        let found = findings(&probes, &[]);
        assert!(found.len() == 1 && found[0].message.contains("b:6443"), "{found:?}");

        probes[1].is_open = true;
        let unreachable_servers = vec!["b".into(), "c".into()];
        let found = findings(&probes, &[ServerReport { name: "a".into(), unreachable_servers, ..Default::default() }]);
        assert!(found.len() == 1 && found[0].message.contains("b:6443 cannot be reached from a"), "{found:?}");
    }
}
