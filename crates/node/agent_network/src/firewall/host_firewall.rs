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
use super::listing::Listing;
use super::ruleset::is_identifier;

/// The end of each of our iptables rules.
const ACCEPT: &str = "-m comment --comment raftsman -j ACCEPT";

/// The state of the host's other firewalls.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// What the administrator has to do.
    pub warnings: BTreeSet<String>,
    /// Our iptables rules that are in place, each with its chain.
    pub present: BTreeSet<(&'static str, String)>,
    /// Those that were missing and can be appended.
    pub missing: BTreeSet<(&'static str, String)>,
}

/// Changes nothing.
pub(super) fn inspect(settings: &Settings, has_other_nodes: bool) -> Findings {
    let chains = kernel::chains().unwrap_or_default();
    let iptables = uses_iptables(&chains).then(|| output("iptables", "-w 5 -S")).flatten();
    // iptables does not list a table that has its names but rules that only `nft` can express.
    let iptables = iptables.filter(|listing| listing.contains("-P INPUT"));
    let mut findings = inspect_iptables(iptables.as_deref().unwrap_or_default(), settings, has_other_nodes);
    let others = chains.iter().filter(|chain| {
        let filters =
            matches!(chain.family, FAMILY_INET | FAMILY_IPV4) && matches!(chain.hook, Some(HOOK_INPUT | HOOK_FORWARD));
        filters && !chain.is_ours() && (iptables.is_none() || !is_iptables(chain))
    });
    findings.warnings.extend(others.filter_map(|chain| advise(chain, settings)));
    findings
}

/// Appends the iptables rules that are missing, which are then both `missing` and `present`.
pub(super) fn reconcile(settings: &Settings, has_other_nodes: bool) -> Findings {
    let mut findings = inspect(settings, has_other_nodes);
    findings.missing.retain(|(chain, rule)| {
        let is_added = run_iptables("-A", chain, rule);
        findings.warnings.extend((!is_added).then(|| advise_iptables(chain, settings)));
        is_added
    });
    findings.present.extend(findings.missing.iter().cloned());
    findings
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

fn run_iptables(verb: &str, chain: &str, rule: &str) -> bool {
    output("iptables", &format!("-w 5 {verb} {chain} {rule} {ACCEPT}")).is_some()
}

fn advise_iptables(chain: &str, settings: &Settings) -> String {
    let commands: Vec<String> =
        rules(chain, settings).iter().map(|rule| format!("iptables -I {chain} {rule} {ACCEPT}")).collect();
    format!("the iptables chain {chain} drops Pod traffic; run `{}`", commands.join("; "))
}

fn mentions_pods(text: &str, settings: &Settings) -> bool {
    text.contains(POD_LINK_PREFIX) || text.contains(&settings.pod_cidr.to_string())
}

fn inspect_iptables(listing: &str, settings: &Settings, has_other_nodes: bool) -> Findings {
    let (mut findings, chains) = (Findings::default(), Listing::of_iptables(listing));
    for chain in ["FORWARD", "INPUT"] {
        let traversal = chains.traverse(chain);
        match traversal.drops {
            Some(true) if mentions_pods(&traversal.rules.join("\n"), settings) => {}
            // A rule after an unconditional DROP or REJECT has no effect, and one before it would overrule the administrator.
            Some(true) => {
                findings.warnings.insert(advise_iptables(chain, settings));
            }
            None if listing.contains(&format!("-P {chain} DROP")) => {
                for rule in rules(chain, settings) {
                    let set =
                        if run_iptables("-C", chain, &rule) { &mut findings.present } else { &mut findings.missing };
                    set.insert((chain, rule));
                }
            }
            _ => continue,
        }
        let port = settings.vxlan_port;
        let mentions_port = || listing.split([' ', ',', '\n']).any(|word| word == port.to_string());
        if chain == "INPUT" && has_other_nodes && !mentions_port() {
            findings.warnings.insert(format!(
                "the iptables chain INPUT may drop Pod traffic from other nodes; run `ufw allow {port}/udp`, or without ufw \
                 `iptables -I INPUT -p udp --dport {port} -j ACCEPT`"
            ));
        }
    }
    findings
}

/// `None` if the chain lets unknown traffic pass, or already has rules for the Pod network.
fn advise(chain: &Chain, settings: &Settings) -> Option<String> {
    let (Chain { table, name, .. }, Settings { pod_cidr, vxlan_port, .. }) = (chain, settings);
    let family = if chain.family == FAMILY_INET { "inet" } else { "ip" };
    if !is_identifier(table) {
        return None;
    }
    // Without the elements of sets, of which a blocklist has very many.
    let terse = output("nft", &format!("--stateless --terse list table {family} {table}"))?;
    let traversal = Listing::of_nft(&terse).traverse(name);
    let (rules, is_firewalld) = (traversal.rules.join("\n"), table == "firewalld");
    if !(is_firewalld || traversal.drops.unwrap_or(chain.drops)) || mentions_pods(&rules, settings) {
        return None;
    }
    if (is_firewalld || rules.contains('@'))
        && mentions_pods(&output("nft", &format!("list table {family} {table}"))?, settings)
    {
        return None;
    }
    if is_firewalld {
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
         `{other} accept` at its start"
    ))
}

/// The output of a command that succeeded. No argument contains a space.
fn output(program: &str, arguments: &str) -> Option<String> {
    let output = Command::new(program).args(arguments.split(' ')).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
