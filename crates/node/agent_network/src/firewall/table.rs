//! Computes the node's table from the network view and the local Pods. It does no I/O.
//!
//! ```text
//!  prerouting   raw: forged sources         nat: Services (from Pods only), hostPorts
//!  forward      egress policy, ingress policy, then what may be forwarded at all
//!  input        VXLAN, DNS and the API proxy, egress policy
//!  output       nat: Services, hostPorts    filter: Services without endpoints
//!  postrouting  nat: hairpin, masquerade
//! ```
//!
//! An `accept` ends only its own base chain, so a packet must pass each of the three chains on the forward hook.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::cluster_dns::{API_PROXY_PORT, DNS_PORT};
use api::network::{POD_LINK_PREFIX, VXLAN_DEVICE};

use super::flows::UdpTargets;
use super::forwarding::{self, Baseline};
use super::inputs::{LocalPods, Settings};
use super::ruleset::Ruleset;
use super::{host_ports, policy, services};
use crate::cluster_view::View;
use crate::types::VNI;

/// The state that the kernel should have.
#[derive(Debug)]
pub(super) struct Table {
    pub ruleset: Ruleset,
    pub udp: UdpTargets,
    /// What was left out because a namespace exceeds a limit.
    pub warnings: BTreeSet<String>,
    pub services: Arc<services::Part>,
}

/// `last` is an earlier table for the same `settings`. Its Service rules are reused if no Service has changed.
pub(super) fn compute(
    settings: &Settings,
    view: &View,
    pods: &LocalPods,
    baseline: Option<&Baseline>,
    last: Option<&Table>,
) -> Table {
    let reused = last.map(|table| table.services.clone()).filter(|part| part.is_for(view));
    let services = reused.unwrap_or_else(|| Arc::new(services::Part::new(settings, view)));
    let services::Part { mut ruleset, mut udp, mut warnings, mut hairpin, .. } = services::Part::clone(&services);
    hairpin.extend(host_ports::add(&mut ruleset, &mut udp, pods, view.settings.vxlan_port));
    ruleset.set("hairpin", "type ipv4_addr . ipv4_addr", hairpin.iter().map(|pod| format!("{pod} . {pod}")));
    policy::add(&mut ruleset, &mut warnings, settings, view, pods);
    forwarding::add(&mut ruleset, baseline);
    ruleset.set("nodes", "type ipv4_addr", view.nodes.values().map(|node| node.address).collect::<BTreeSet<_>>());

    let variables = [
        ("$POD_LINK", format!("\"{POD_LINK_PREFIX}*\"")),
        ("$VXLAN_LINK", format!("\"{VXLAN_DEVICE}\"")),
        ("$VXLAN_PORT", view.settings.vxlan_port.to_string()),
        // After the UDP header and four bytes of flags. `vxlan vni` would need Linux 6.2.
        ("$VNI_FIELD", "@th,96,24".to_owned()),
        ("$OWN_VNI", VNI.to_string()),
        ("$POD_RANGE", view.settings.pod_cidr.to_string()),
        ("$NODE_SUBNET", settings.pod_cidr.to_string()),
        ("$SERVICE_RANGE", view.settings.service_cidr.to_string()),
        ("$GATEWAY", settings.gateway.to_string()),
        ("$DNS_ADDRESS", view.settings.dns_address().to_string()),
        ("$API_ADDRESS", view.settings.api_address().to_string()),
        ("$PROBE_ADDRESS", api::network::probe_address(settings.pod_cidr).to_string()),
        ("$PROBE_PORT", api::network::PROBE_PORT.to_string()),
        ("$DNS_PORT", DNS_PORT.to_string()),
        ("$API_PORT", API_PROXY_PORT.to_string()),
    ];
    for chain in include_str!("chains.nft").split("\nchain ").skip(1) {
        let mut lines = chain.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let name = lines.next().unwrap_or_default().trim_end_matches(" {");
        let fill = |line: &str| {
            let used = variables.iter().filter(|(name, _)| line.contains(name));
            used.fold(line.to_owned(), |line, (name, value)| line.replace(name, value))
        };
        ruleset.chain(name, lines.filter(|line| *line != "}").map(fill));
    }
    Table { ruleset, udp, warnings, services }
}
