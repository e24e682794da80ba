//! Keeps a host on which the agent turned IP forwarding on from becoming a router.
//!
//! Docker and libvirt find `ip_forward` already on, so nothing tells us that they need it too. Their traffic is recognized
//! instead: it passes a bridge that the host did not have before, or a published port.

use std::collections::BTreeSet;

use api::network::POD_LINK_PREFIX;
use serde::{Deserialize, Serialize};

use super::ruleset::Ruleset;

/// The chain for forwarded packets that have no Pod at either end. Release 0.2.0 does not have it.
pub(super) const CHAIN: &str = "forward_other";

/// The host just before the agent turned `ip_forward` on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Baseline {
    /// The links whose own `forwarding` was on. Changing `ip_forward` overwrites that setting.
    pub forwarding_links: BTreeSet<String>,
    /// `conf/all/accept_redirects`, which it overwrites too.
    pub accept_redirects: u32,
    /// The bridges of the host's own networks, such as `br0` on its uplink.
    pub bridges: BTreeSet<String>,
}

/// Whether Docker or libvirt names its bridges like this. They may create one before they turn forwarding on.
pub(super) fn is_guest_bridge(name: &str) -> bool {
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.starts_with("docker") || name.starts_with("virbr") || name.strip_prefix("br-").is_some_and(is_id)
}

/// Without a baseline, the host was forwarding already, and the chain is empty.
pub(super) fn add(ruleset: &mut Ruleset, baseline: Option<&Baseline>) {
    let Some(Baseline { forwarding_links, bridges, .. }) = baseline else { return ruleset.chain(CHAIN, [""; 0]) };
    ruleset.set("host_bridges", "type ifname", quoted(bridges));
    let mut rules: Vec<String> = quoted(forwarding_links).map(|link| format!("iifname {link} accept")).collect();
    // With br_netfilter, frames between the ports of one bridge pass this hook too.
    rules.extend(quoted(bridges).map(|bridge| format!("iifname {bridge} oifname {bridge} accept")));
    let fixed = [
        "meta nfproto != ipv4 accept",
        "ct status dnat accept",
        "meta iifkind \"bridge\" iifname != @host_bridges accept",
        // Before version 28, Docker closes unpublished ports only if it turned forwarding on itself.
        "oifname \"docker0\" ct state new counter drop",
        "oifname \"br-*\" ct state new counter drop",
        "meta oifkind \"bridge\" oifname != @host_bridges accept",
        "counter drop comment \"raftsman turned ip_forward on for Pods only\"",
    ];
    ruleset.chain(CHAIN, rules.iter().map(String::as_str).chain(fixed));
}

/// Leaves out the names that `nft` cannot express, and the agent's own links, which may have existed before the baseline.
fn quoted(links: &BTreeSet<String>) -> impl Iterator<Item = String> {
    let of_host = links.iter().filter(|name| !name.starts_with(POD_LINK_PREFIX));
    of_host.filter(|name| !name.contains(['"', '*', '\\'])).map(|name| format!("\"{name}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridges_of_docker_and_libvirt_are_known_by_name() {
        assert_eq!(["docker0", "virbr1", "br-0123456789ab"].map(is_guest_bridge), [true; 3]);
        assert_eq!(["br0", "br-lan", "vmbr0"].map(is_guest_bridge), [false; 3]);
    }

    #[test]
    fn the_probe_link_is_not_taken_for_one_of_the_host() {
        let links = ["eth0", "rmpodprobe"].map(String::from).into();
        assert_eq!(quoted(&links).collect::<Vec<_>>(), ["\"eth0\""]);
    }

    #[test]
    fn a_link_name_cannot_break_the_script() {
        let links = ["0.uplink", "a\";b", "eth*"].map(String::from).into();
        assert_eq!(quoted(&links).collect::<Vec<_>>(), ["\"0.uplink\""]);
    }
}
