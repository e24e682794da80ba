//! Enforces NetworkPolicies for the local Pods.
//!
//! ```text
//!  ingress_pods --(Pod address)--> ingress_group_N: jump to each of its policies, then drop
//!                                    ingress_policy_N: accept what a rule allows
//! ```
//!
//! Egress is the same. Pods with the same policies share a group. Policies that select no local Pod add nothing.

mod node_services;
mod peers;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::kinds::network_policy::rules::Direction;
use api::selector::LabelSelector;
use proto::raftsman_v1::{ResolvedPolicy, ResolvedRule};

use super::inputs::{LocalPod, LocalPods, Settings};
use super::ruleset::{Ruleset, list};
use crate::cluster_view::View;
use peers::Peers;
use rules::Rules;

/// A policy and the local Pods that it selects.
struct Selection<'a> {
    policy: &'a ResolvedPolicy,
    pods: Vec<(Ipv4Addr, &'a LocalPod)>,
}

/// Whether any policy selects the Pod.
pub(super) fn selects(view: &View, pod: &LocalPod) -> bool {
    policies_in(view, &pod.namespace).any(|(_, selector)| selector.matches(&pod.labels))
}

/// Adds `ingress_pods`, `egress_pods`, `dns_denied`, `api_denied`, and what they refer to.
pub(super) fn add(
    ruleset: &mut Ruleset,
    warnings: &mut BTreeSet<String>,
    settings: &Settings,
    view: &View,
    pods: &LocalPods,
) {
    let mut namespaces: BTreeMap<&str, Vec<(Ipv4Addr, &LocalPod)>> = BTreeMap::new();
    for (address, pod) in pods {
        namespaces.entry(&pod.namespace).or_default().push((*address, pod));
    }
    let peers = std::cell::LazyCell::new(|| Peers::new(view, settings.pod_cidr, pods));
    // The chains of each isolated Pod, and the egress rules of those that are isolated for egress.
    let mut chains: BTreeMap<Direction, BTreeMap<Ipv4Addr, Vec<String>>> = BTreeMap::new();
    let mut egress: BTreeMap<Ipv4Addr, Vec<&ResolvedRule>> = BTreeMap::new();
    for (address, _) in namespaces.remove("").into_iter().flatten().filter(|_| !view.policies.is_empty()) {
        egress.insert(address, Vec::new());
        for direction in Direction::BOTH {
            chains.entry(direction).or_default().insert(address, Vec::new());
        }
    }
    let mut count = 0;
    let selected = namespaces.iter().map(|(namespace, pods)| (*namespace, selections(view, namespace, pods)));
    for (index, (namespace, selections)) in selected.filter(|(_, selections)| !selections.is_empty()).enumerate() {
        let mut writer = Rules::new(&peers, index);
        for (selection, direction) in
            selections.iter().flat_map(|one| Direction::BOTH.map(|direction| (one, direction)))
        {
            let Some(rules) = rules_of(selection.policy, direction) else { continue };
            let lines = writer.write(ruleset, direction, rules, &selection.pods);
            let chain = (!lines.is_empty()).then(|| format!("{}_policy_{count}", direction.field()));
            if let Some(chain) = &chain {
                ruleset.chain(chain, lines);
                count += 1;
            }
            for (address, _) in &selection.pods {
                chains.entry(direction).or_default().entry(*address).or_default().extend(chain.clone());
                if direction == Direction::Egress {
                    egress.entry(*address).or_default().extend(rules);
                }
            }
        }
        warnings.extend(writer.warning(namespace));
    }
    for direction in Direction::BOTH {
        add_groups(ruleset, direction, chains.remove(&direction).unwrap_or_default());
    }
    node_services::add(ruleset, settings, view, &egress);
}

/// A selector that cannot be read selects every Pod, so that none is left unprotected.
fn policies_in<'a>(
    view: &'a View,
    namespace: &str,
) -> impl Iterator<Item = (&'a ResolvedPolicy, LabelSelector)> + use<'a> {
    // `0` follows `/`.
    view.policies.range(format!("{namespace}/")..format!("{namespace}0")).map(|(_, policy)| {
        let selector = policy.pod_selector.as_ref().and_then(|selector| LabelSelector::from_meta(Some(selector)).ok());
        (&**policy, selector.unwrap_or_default())
    })
}

fn selections<'a>(view: &'a View, namespace: &str, pods: &[(Ipv4Addr, &'a LocalPod)]) -> Vec<Selection<'a>> {
    let select = |(policy, selector): (&'a ResolvedPolicy, LabelSelector)| Selection {
        policy,
        pods: pods.iter().filter(|(_, pod)| selector.matches(&pod.labels)).copied().collect(),
    };
    policies_in(view, namespace).map(select).filter(|selection| !selection.pods.is_empty()).collect()
}

/// `None` if the policy does not isolate this direction.
fn rules_of(policy: &ResolvedPolicy, direction: Direction) -> Option<&[ResolvedRule]> {
    match direction {
        Direction::Ingress => policy.isolates_ingress.then_some(policy.ingress.as_slice()),
        Direction::Egress => policy.isolates_egress.then_some(policy.egress.as_slice()),
    }
}

/// Uses rules and not a verdict map: a map that is being replaced can miss for a moment, and a miss would allow the packet.
fn add_groups(ruleset: &mut Ruleset, direction: Direction, pods: BTreeMap<Ipv4Addr, Vec<String>>) {
    let mut groups: BTreeMap<Vec<String>, Vec<Ipv4Addr>> = BTreeMap::new();
    for (address, chains) in pods {
        groups.entry(chains).or_default().push(address);
    }
    let own_address = if direction == Direction::Ingress { "ip daddr" } else { "ip saddr" };
    let mut dispatch = Vec::new();
    for (index, (chains, addresses)) in groups.into_iter().enumerate() {
        let group = format!("{}_group_{index}", direction.field());
        ruleset.chain(&group, chains.iter().map(|chain| format!("jump {chain}")).chain(["drop".to_owned()]));
        dispatch.push(format!("{own_address} {{ {} }} goto {group}", list(addresses)));
    }
    ruleset.chain(&format!("{}_pods", direction.field()), dispatch);
}
