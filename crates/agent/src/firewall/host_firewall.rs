//! Works with the host's other firewalls. A packet must pass every table, so ours cannot accept what another drops.
//!
//! Docker and ufw set the policy of iptables' chains to DROP. There we append rules for the Pod network, which come after
//! all rules of the administrator. We never open a port to other machines, and never change another nftables table: for
//! those cases there is a warning with the commands. Everything here blocks.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use api::cluster_dns::{API_PROXY_PORT, DNS_PORT};
use api::network::{POD_LINK_PREFIX, Settings, VXLAN_DEVICE};

use super::kernel::{self, Chain, FAMILY_INET, FAMILY_IPV4, HOOK_FORWARD, HOOK_INPUT};
use super::ruleset::is_identifier;

/// The end of each of our iptables rules.
const ACCEPT: &str = "-m comment --comment raftsman -j ACCEPT";

/// Adds the iptables rules that are missing. Returns what the administrator has to do.
pub(super) fn reconcile(settings: &Settings, has_other_nodes: bool) -> BTreeSet<String> {
    let chains = kernel::chains().unwrap_or_default();
    let mut warnings = BTreeSet::new();
    if uses_iptables(&chains) {
        let listing = output("iptables", "-w 5 -S").unwrap_or_default();
        warnings.extend(reconcile_iptables(&listing, settings, has_other_nodes));
    }
    let blocking = chains.iter().filter(|chain| {
        let filters =
            matches!(chain.family, FAMILY_INET | FAMILY_IPV4) && matches!(chain.hook, Some(HOOK_INPUT | HOOK_FORWARD));
        filters && (chain.drops || chain.table == "firewalld") && !is_iptables(chain) && !chain.is_ours()
    });
    warnings.extend(blocking.filter_map(|chain| advise(chain, settings)));
    warnings
}

/// Deletes the iptables rules that [`reconcile`] added.
pub(super) fn remove() {
    if uses_iptables(&kernel::chains().unwrap_or_default()) {
        let listing = output("iptables", "-w 5 -S").unwrap_or_default();
        for rule in listing.lines().filter(|line| line.ends_with(ACCEPT)).filter_map(|line| line.strip_prefix("-A ")) {
            if output("iptables", &format!("-w 5 -D {rule}")).is_none() {
                tracing::warn!(rule, "cannot delete an iptables rule");
            }
        }
    }
}

fn is_iptables(chain: &Chain) -> bool {
    chain.family == FAMILY_IPV4 && chain.table == "filter" && matches!(chain.name.as_str(), "INPUT" | "FORWARD")
}

fn uses_iptables(chains: &[Chain]) -> bool {
    let legacy = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default();
    chains.iter().any(is_iptables) || legacy.lines().any(|table| table == "filter")
}

/// The matches of our rules in a chain of iptables.
fn rules(chain: &str, settings: &Settings) -> Vec<String> {
    let pods = format!("{POD_LINK_PREFIX}+");
    if chain == "FORWARD" {
        return vec![
            format!("-i {pods}"),
            format!("-i {VXLAN_DEVICE} -o {pods}"),
            format!("-o {pods} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT"),
        ];
    }
    let port =
        |(protocol, port): (&str, u16)| format!("-d {} -i {pods} -p {protocol} --dport {port}", settings.pod_cidr);
    [("udp", DNS_PORT), ("tcp", DNS_PORT), ("tcp", API_PROXY_PORT)].map(port).into()
}

fn reconcile_iptables(listing: &str, settings: &Settings, has_other_nodes: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for chain in ["FORWARD", "INPUT"] {
        let has_line = |start: &str| listing.lines().any(|line| line.starts_with(start));
        let ends_early = has_line(&format!("-A {chain} -j DROP")) || has_line(&format!("-A {chain} -j REJECT"));
        if !ends_early && !has_line(&format!("-P {chain} DROP")) {
            continue;
        }
        let run =
            |verb: &str, rule: &str| output("iptables", &format!("-w 5 {verb} {chain} {rule} {ACCEPT}")).is_some();
        let mut missing = rules(chain, settings);
        // A rule after an unconditional DROP or REJECT has no effect, and one before it would overrule the administrator.
        missing.retain(|rule| !run("-C", rule) && (ends_early || !run("-A", rule)));
        if !missing.is_empty() {
            let commands: Vec<String> =
                missing.iter().map(|rule| format!("iptables -I {chain} {rule} {ACCEPT}")).collect();
            warnings.push(format!("the iptables chain {chain} drops Pod traffic; run `{}`", commands.join("; ")));
        }
        let port = settings.vxlan_port;
        let mentions_port = || listing.split([' ', ',', '\n']).any(|word| word == port.to_string());
        if chain == "INPUT" && has_other_nodes && !mentions_port() {
            warnings.push(format!(
                "the iptables chain INPUT may drop Pod traffic from other nodes; run `ufw allow {port}/udp`, or without ufw \
                 `iptables -I INPUT -p udp --dport {port} -j ACCEPT`"
            ));
        }
    }
    warnings
}

/// `None` if the chain's table already mentions the Pod network.
fn advise(chain: &Chain, settings: &Settings) -> Option<String> {
    let (Chain { table, name, .. }, Settings { pod_cidr, vxlan_port, .. }) = (chain, settings);
    let family = if chain.family == FAMILY_INET { "inet" } else { "ip" };
    if !is_identifier(table) {
        return None;
    }
    let listing = output("nft", &format!("list table {family} {table}"))?;
    if listing.contains(POD_LINK_PREFIX) || listing.contains(&pod_cidr.to_string()) {
        return None;
    }
    if table == "firewalld" {
        return Some(format!(
            "firewalld drops Pod traffic; run `firewall-cmd --permanent --zone=trusted --add-source={pod_cidr}; \
             firewall-cmd --permanent --add-port={vxlan_port}/udp; firewall-cmd --reload`"
        ));
    }
    let other = if chain.hook == Some(HOOK_FORWARD) {
        format!("ip daddr {pod_cidr}")
    } else {
        format!("udp dport {vxlan_port}")
    };
    Some(format!(
        "the nftables chain {family} {table} {name} drops Pod traffic; add the rules `ip saddr {pod_cidr} accept` and \
         `{other} accept` to it"
    ))
}

/// The output of a command that succeeded. No argument contains a space.
fn output(program: &str, arguments: &str) -> Option<String> {
    let output = Command::new(program).args(arguments.split(' ')).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
